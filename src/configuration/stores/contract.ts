// `stores/` reads secrets from a *secret store*, which is a service such as AWS Secrets Manager. The
// configuration points to such a secret with a *reference*, such as
// `{"aws_secretsmanager": {"id": "backup"}}`.
//
// This file says what a store must implement. Each store is one file that only knows how to fetch a secret,
// and is listed in `secret-stores.ts`. The rest is the same for all stores: `store-references.ts` turns a
// reference into a source of secrets, `cached-secret.ts` caches the value, `fetch-secret.ts` adds the
// timeout, and `request-store.ts` sends HTTP requests.

import type { Environment, Secret } from '../../base/secret.ts';
import type { Advice } from '../../errors.ts';

export interface SecretStore<Required extends string = string, Optional extends string = string> {
  /** The key that selects this store in a reference, such as `aws_secretsmanager`. */
  readonly name: string;
  readonly required: readonly Required[];
  readonly optional: readonly Optional[];
  readonly credentialVariables: readonly string[];
  /** Returns the secret that a reference points to. It must not connect or load a library yet. */
  open(reference: ReferenceFields<Required, Optional>, context: StoreContext): RemoteSecret;
}

/** The fields of a reference, such as `{"id": "backup"}`. */
export type ReferenceFields<Required extends string, Optional extends string> = Readonly<
  Record<Required, string> & Partial<Record<Optional, string>>
>;

export interface StoreContext {
  /** The variables that this reference can use, including those from `snapshot.env`. */
  readonly env: Environment;
  /** The environment variables that select the proxy, such as HTTPS_PROXY. */
  readonly proxyEnv: Environment;
  /** The path of a file with additional trusted CAs. */
  readonly caCert: string | undefined;
}

export interface RemoteSecret {
  /** The name of the secret in messages. */
  readonly name: string;
  /**
   * The values that identify the secret, including its server and account. References with the same location
   * share a cached value.
   */
  readonly location: readonly (string | undefined)[];
  /** If set, the secret is a JSON object, and the reference means the value of this key. */
  readonly jsonKey?: string | undefined;
  /** Fetches the current value. It rejects if the connection fails, which counts as an outage. */
  fetch(signal: AbortSignal): Promise<FetchResult>;
}

export type FetchResult = { readonly kind: 'found'; readonly value: Secret } | FetchFailure;

export interface FetchFailure {
  /**
   * `refused` means that the secret does not exist or access is denied, so a cached value must no longer be
   * used. Any other failure is an `outage`, during which a cached value stays in use.
   */
  readonly kind: 'refused' | 'outage';
  /** What went wrong. It must not quote a response, which can contain a secret or parts of the request. */
  readonly reason: string;
  readonly advice: Advice;
}

export function refused(reason: string, advice: Advice): FetchFailure {
  return { kind: 'refused', reason, advice };
}

const OUTAGE_ADVICE = 'check that the secret store is running, and that this host can reach it';

export function outage(reason: string, advice: Advice = OUTAGE_ADVICE): FetchFailure {
  return { kind: 'outage', reason, advice };
}
