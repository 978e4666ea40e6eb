import type { Environment } from '../../../base/secret.ts';
import type { TrustedUsers } from '../../../base/users/trusted-file.ts';
import type { Advice } from '../../../errors.ts';
import type { SealSettings } from './seal-stanzas.ts';

/** How long this process waits for credentials. */
export const LOGIN_TIMEOUT_MS = 30_000;

export interface SealContext {
  /** The variables of the process, and those of the cluster's environment files. */
  readonly env: Environment;
  readonly trustedUsers: TrustedUsers;
  readonly signal: AbortSignal;
}

export interface SealDefinition {
  /** Maps each setting of the `seal` stanza to the environment variables that can supply it, best first. */
  readonly variables: Readonly<Record<string, readonly string[]>>;
  prepare(settings: SealSettings, context: SealContext): Promise<PreparedSeal>;
}

export interface PreparedSeal {
  /** The settings that the server gets. They lack those that only `identity` needs. */
  readonly settings: SealSettings;
  /** The URL of the KMS, or undefined if the stanza does not show it. */
  readonly url: string | undefined;
  /** Supplies the server's credentials for the KMS. There is none if the `seal` stanza contains them. */
  readonly identity?: CloudIdentity;
  /** The environment variables that the settings refer to. They can contain secrets. */
  readonly serverVariables?: Readonly<Record<string, string>>;
}

/** A source of short-lived credentials, and the way in which the server's SDK asks for them. */
export interface CloudIdentity {
  /** The name of the KMS in messages. */
  readonly kmsName: string;
  /** What to do if the login fails. */
  readonly advice: Advice;
  /** The settings that select the identity, without secrets. Two stanzas with the same ones can share it. */
  readonly selectors: readonly (string | undefined)[];
  /** The path that the server's SDK requests. */
  readonly path: string;
  /** Returns the environment variables that make the server's SDK send its request to this URL. */
  serverVariables(url: URL): Readonly<Record<string, string>>;
  logIn(signal: AbortSignal): Promise<TemporaryCredentials>;
}

export interface TemporaryCredentials {
  /** When the credentials expire. That is unknown if they come from environment variables. */
  readonly expiresAt: Date | undefined;
  /** Returns the JSON that the server's SDK expects. It contains the secret. */
  reveal(): object;
}
