// Runs `restic key`. Apart from its password, a key only has two free fields: a user name and a host name.
// The plugin has no storage of its own, so it keeps everything that it needs to know about a key in these two
// fields.

import { randomInt } from 'node:crypto';
import * as v from 'valibot';
import { retry, retryFor } from '../../src/base/async/retry.ts';
import { type Parsed, parse, parseJson } from '../../src/base/schema.ts';
import type { Environment } from '../../src/base/secret.ts';
import { systemClock } from '../../src/base/time/clock.ts';
import { toStorageError } from '../../src/core/storage/errors.ts';
import { RESTIC_ERRORS } from '../../src/drivers/restic/errors.ts';
import { changeRestic } from '../../src/drivers/restic/program.ts';
import { SnapshotError } from '../../src/errors.ts';

/** A key of a restic repository. Each has its own password. */
const ResticKeySchema = v.object({
  /** The ID of the key. Old versions of restic only print its first eight digits. */
  id: v.string(),
  userName: v.string(),
  hostName: v.string(),
  /** Whether this key was used to open the repository. */
  current: v.boolean(),
});
export type ResticKey = Parsed<typeof ResticKeySchema>;

type NewResticKey = Pick<ResticKey, 'userName' | 'hostName'> & { readonly password: string };

/**
 * How long a command is retried while the repository is locked. Most locks only last for seconds, and waiting
 * for a whole backup would block Vault for too long.
 */
const LOCK_WAIT_MS = 10_000;

export class ResticKeys {
  readonly #env: Environment;

  /** `env` has restic's variables for the repository and its password. */
  constructor(env: Environment) {
    this.#env = env;
  }

  /** Lists the keys. Old versions of restic lock the repository for this, in spite of `--no-lock`. */
  async list(signal: AbortSignal): Promise<readonly ResticKey[]> {
    const output = await this.#run(['list', '--json', '--no-lock'], signal);
    const invalidListError = (reason: string) =>
      new SnapshotError('storage_failed', `invalid list of keys: ${reason}`);
    return parse(v.array(ResticKeySchema), parseJson(output), invalidListError);
  }

  /** Adds a key. restic tests that the new key opens the repository before it reports success. */
  async add({ userName, hostName, password }: NewResticKey, signal: AbortSignal): Promise<void> {
    await this.#run(['add', '--user', userName, '--host', hostName], signal, `${password}\n`);
  }

  /** Removes a key. This needs an exclusive lock, so it fails while a backup is running. */
  async remove(id: string, signal: AbortSignal, lockWaitMs = LOCK_WAIT_MS): Promise<void> {
    await this.#run(['remove', id], signal, '', lockWaitMs);
  }

  async #run(args: readonly string[], signal: AbortSignal, stdin = '', lockWaitMs = LOCK_WAIT_MS) {
    const { RESTIC_PASSWORD: password = '' } = this.#env;
    const program = { binary: 'restic', args: ['--no-cache'], env: this.#env, secrets: [password] };
    const run = () =>
      changeRestic(program, ['key', ...args], signal, stdin).catch((error: unknown) => {
        throw toStorageError(error, RESTIC_ERRORS).about('restic');
      });
    return await retry(run, retryFor(lockWaitMs, systemClock), signal);
  }
}

/** This host name marks the keys that were issued for a lease. */
const ISSUED_KEY_HOST_NAME = 'vault-database-plugin-restic';
/**
 * After `rotate-root`, the host name of Vault's own key is this prefix, followed by the ID of the key that it
 * replaces.
 */
export const REPLACES_PREFIX = 'replaces-';
const LETTERS = 'abcdefghijklmnopqrstuvwxyz';

/**
 * Returns the names for the key of a new lease. The user name is `v-DISPLAY_NAME-ROLE-RANDOM-EXPIRY`, with
 * the end of the lease in Unix seconds.
 */
export function nameIssuedKey(
  displayName: string,
  role: string,
  expiresAt: Date,
): Pick<ResticKey, 'userName' | 'hostName'> {
  const words = [displayName, role].map((word) => word.replaceAll(/[^A-Za-z0-9]+/g, '_').slice(0, 20));
  const random = Array.from({ length: 8 }, () => LETTERS[randomInt(LETTERS.length)]).join('');
  return {
    userName: ['v', ...words, random, Math.floor(expiresAt.getTime() / 1000)].join('-'),
    hostName: ISSUED_KEY_HOST_NAME,
  };
}

export function isIssued({ userName, hostName }: ResticKey): boolean {
  return hostName === ISSUED_KEY_HOST_NAME && parseExpiryMs(userName) !== undefined;
}

/**
 * Returns the end of the lease in a user name, in milliseconds since 1970. Returns undefined if the name is
 * not that of an issued key.
 */
export function parseExpiryMs(userName: string): number | undefined {
  const [, seconds] = /^v-\w*-\w*-[a-z]{8}-(\d+)(\.[0-9a-f]{8})?$/.exec(userName) ?? [];
  return seconds === undefined ? undefined : Number(seconds) * 1000;
}
