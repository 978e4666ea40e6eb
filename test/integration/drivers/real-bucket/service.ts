import type { Environment } from '../../../../src/base/secret.ts';

/** A bucket or container that someone else has created, and that can contain other data. */
export interface RealBucket {
  readonly name: string;
  /** The URL of the service, or undefined for the provider's public cloud. */
  readonly endpoint: string | undefined;
}

/** What the test of a real bucket needs to know about S3, Google Cloud Storage or Azure. */
export interface Service {
  /** The driver of the destination, such as `aws`. */
  readonly kind: string;
  /** Returns the environment variables that must be set. */
  requiredVariables(bucket: RealBucket): readonly string[];
  /** Returns the texts that the output must never contain. */
  secrets(env: Environment): readonly (string | undefined)[];
  /** Returns the settings of the destination. */
  block(bucket: RealBucket, env: Environment): Readonly<Record<string, unknown>>;
  connect(bucket: RealBucket, env: Environment): Promise<Inventory>;
}

/**
 * Direct access to a bucket. The driver cannot clean up, because it sees neither old versions nor nested
 * prefixes.
 */
export interface Inventory {
  /** Lists what is below the prefix, at any depth. If there is a lot, it can return only the first page. */
  list(prefix: string): Promise<readonly Item[]>;
  /** Lists the keys of partial uploads. A service omits this method if its driver cannot abort them. */
  listUploads?(prefix: string): Promise<readonly string[]>;
  close(): void;
}

/** An object, a version, or a partial upload. */
export interface Item {
  readonly key: string;
  delete(): Promise<unknown>;
}

/** A request of an `Inventory` times out if it transfers nothing for this long. */
export const IDLE_MS = 30_000;
