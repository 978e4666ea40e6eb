// Each configuration key has one `KeyDefinition`, with its format, default and documentation. The validation,
// the TypeScript type of its value, its environment variable, the reference page, the JSON Schema and the
// examples of `init` are all derived from that definition.

import type { InferOutput } from 'valibot';
import type { Fields } from '../../base/fields.ts';
import type { Advice } from '../../errors.ts';
import type { FormatDefinition, FormatName, ValueOf } from './formats.ts';
import type { ObjectSchema } from './objects.ts';

export interface KeyDefinition<Format extends FormatDefinition = FormatDefinition, Default = unknown> {
  readonly format: Format;
  /** The description for operators, in Markdown. */
  readonly doc: string;
  readonly default: Default;
  readonly required?: boolean;
  /**
   * The variables of other tools that apply if neither the file nor the key's own variable sets the key. The
   * first one that is set wins. `BAO_ADDR` works like `VAULT_ADDR`.
   */
  readonly env?: string | readonly string[];
  /** An example value for `init` and the documentation. */
  readonly example?: unknown;
  /**
   * Marks a key that protects the snapshots, such as `encrypt`. A typo in its name is an error, not just a
   * warning, because the protection would otherwise be turned off.
   */
  readonly protects?: true;
  /**
   * Marks a secret that must not be cached. If it comes from a secret store, it is fetched for each use, and
   * never in the background.
   */
  readonly isNeverCached?: true;
}

/** Key definitions by name. A nested object is a group of keys, such as `tls`. */
export type KeyDefinitions = { readonly [key: string]: KeyDefinition | KeyDefinitions };

type ValueIn<Format> = Format extends FormatName
  ? ValueOf<Format>
  : Format extends ObjectSchema
    ? Readonly<InferOutput<Format>>
    : Format extends readonly (infer Choice)[]
      ? Choice
      : never;

/** The type of the validated values for these key definitions. A key without a default can be undefined. */
export type Values<Keys> = {
  readonly [K in keyof Keys]: Keys[K] extends KeyDefinition<infer Format, infer Default>
    ? ValueIn<Format> | (Default extends null ? undefined : never)
    : Values<Keys[K]>;
};

type KeyOptions = Partial<Omit<KeyDefinition, 'format' | 'doc'>>;
/**
 * Computes the type parameter `Default` of a `KeyDefinition`. `Values` treats null as "the value can be
 * undefined". A required key always has a value, so it gets the arbitrary type `true` instead of null.
 */
type DefaultOf<Options> = Options extends { readonly required: true }
  ? true
  : Options extends { readonly default: infer D }
    ? D
    : null;

/** Describes a key. If it is required or has a default, its value is never undefined. */
export function defineKey<const Format extends FormatDefinition, const Options extends KeyOptions = object>(
  format: Format,
  doc: string,
  options?: Options,
): KeyDefinition<Format, DefaultOf<Options>> {
  return { format, doc, ...options, default: (options?.default ?? null) as DefaultOf<Options> };
}

/** Returns all key definitions as a flat list, each with its dotted name such as `tls.ca_cert`. */
export function flattenKeys(
  definitions: KeyDefinitions,
  prefix = '',
): readonly (readonly [string, KeyDefinition])[] {
  return Object.entries(definitions).flatMap(([name, definition]) =>
    isKeyDefinition(definition)
      ? [[`${prefix}${name}`, definition] as const]
      : flattenKeys(definition, `${prefix}${name}.`),
  );
}

/** Returns an object that is nested like the definitions, with the result of `transform` for each key. */
export function mapKeys(
  definitions: KeyDefinitions,
  transform: (definition: KeyDefinition, key: string) => unknown,
  prefix = '',
): object {
  const transformed = Object.entries(definitions).map(([name, definition]) => [
    name,
    isKeyDefinition(definition)
      ? transform(definition, `${prefix}${name}`)
      : mapKeys(definition, transform, `${prefix}${name}.`),
  ]);
  return Object.fromEntries(transformed);
}

export function isKeyDefinition(definition: KeyDefinition | KeyDefinitions): definition is KeyDefinition {
  return 'doc' in definition;
}

/**
 * How to translate a key of another snapshot agent:
 * - A string is our name for the same key.
 * - A function gets the value and the whole block, and returns our equivalent keys with their values. A name
 *   such as `s3_options.ACL` sets one field of an object.
 * - `refused` makes the key an error, because ignoring it would put the snapshots at risk. The text of
 *   `refused` tells the operator what to do instead.
 * - Null means that the key is skipped without a warning.
 */
type AgentKey = string | ((value: unknown, block: Fields) => Fields) | { readonly refused: string } | null;

export type AgentKeys = Readonly<Record<string, AgentKey>>;

/**
 * What the configuration needs to know about a kind of destination. Each driver in `drivers/`
 * provides it.
 */
export interface DestinationKind<Keys extends KeyDefinitions = KeyDefinitions> {
  /**
   * The default name of such a destination, such as `local`, `aws`, `gcp` or `azure`. Log lines use it, too,
   * as in the Lucretius agent.
   */
  readonly kind: string;
  /** The better-known name that the command `init` uses, such as `s3`, if it differs from `kind`. */
  readonly name?: string;
  /** The name of its block in the configuration, such as `aws_storage`. */
  readonly block: string;
  /**
   * The configuration keys of this kind of destination. If the first key, such as `s3_bucket`, is set to null
   * or an empty string, the destination is disabled.
   */
  readonly keys: Keys;
  readonly agentKeys?: AgentKeys;
  /** Only a destination in a cloud has this. Without credentials of its own, it uses this host's identity. */
  readonly cloud?: {
    /** The key that gives the destination its own credentials. */
    readonly credentialsKey: string;
    /** The SDK only reads these variables from the environment of the process, not from `snapshot.env`. */
    readonly variables: RegExp;
    /** This is set if the destination's keys read those variables, so that they need no reference. */
    readonly ownVariables?: { areUsed(settings: Values<Keys>): boolean; readonly fix: string };
    /** Whether these settings name another provider's service with the same API. */
    isOtherProvider?(settings: Values<Keys>): boolean;
  };
  /**
   * Returns the values that together identify where the snapshots are stored. Two destinations with the same
   * location would delete each other's snapshots.
   */
  location(settings: Values<Keys>): readonly unknown[];
  /**
   * Returns the keys whose values conflict with other settings of this destination. A conflict makes the
   * command `check` fail, but the daemon still starts.
   */
  findConflicts?(settings: Values<Keys>): Iterable<KeyConflict>;
}

export interface KeyConflict {
  readonly key: string;
  readonly fact: string;
  readonly fix: Advice;
}
