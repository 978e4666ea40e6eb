import { parseExample } from './examples.ts';

/** A managed resource of Crossplane's providers for AWS. */
export interface ManagedResource {
  readonly kind: string;
  readonly metadata: { readonly name: string; readonly namespace: string };
  readonly spec: {
    readonly managementPolicies?: readonly string[];
    readonly forProvider: Readonly<Record<string, unknown>>;
  };
}

export interface PolicyStatement {
  readonly Sid?: string;
  readonly Action: string | readonly string[];
}

export const MANAGED_RESOURCES = ['bucket', 'key', 'role', 'drill-role'].flatMap((name) =>
  parseExample<ManagedResource>(`crossplane/${name}.yaml`),
);

/** Returns the statements of all policies of a role in the Crossplane example. */
export function statementsOfRole(role: string): readonly PolicyStatement[] {
  return MANAGED_RESOURCES.filter(({ kind }) => kind === 'RolePolicy')
    .map(({ spec }) => spec.forProvider as { readonly roleRef: { readonly name: string }; policy: string })
    .filter(({ roleRef }) => roleRef.name === role)
    .flatMap(({ policy }) => JSON.parse(policy).Statement);
}
