import { inParallel } from '../../base/async/parallel.ts';
import type { Clock } from '../../base/time/clock.ts';
import { MINUTE_MS } from '../../base/units.ts';
import { hasCode, ignoreCodes } from '../../errors.ts';
import type { MountedEngine } from '../snapshot/manifest.ts';
import * as api from './api.ts';
import type { RunCommand } from './http/server.ts';

/**
 * At most this many namespaces are read. Each namespace costs one request per snapshot, and the secrets
 * engines of more namespaces would not fit into a manifest.
 */
const MAX_NAMESPACES = 250;
/**
 * A denied request is not repeated for this long. Otherwise, frequent snapshots would fill Vault's audit log
 * with denials.
 */
const RETRY_DENIED_MS = 30 * MINUTE_MS;

/** Reads the paths and types of secrets engines. Whatever the token cannot read is left out. */
export class MountReader {
  readonly #clock: Clock;
  /** When each denied path can be requested again, on the monotonic clock. */
  readonly #retryAtMsByPath = new Map<string, number>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Lets the next read request the denied paths again, because the policy might have changed. */
  forgetDenials(): void {
    this.#retryAtMsByPath.clear();
  }

  /** Returns the secrets engines of one namespace, such as `team/`. The root namespace is an empty string. */
  async read(run: RunCommand, namespace: string): Promise<readonly MountedEngine[]> {
    const response = await this.#readIfAllowed(`${namespace}sys/mounts`, () => run(api.mounts(namespace)));
    const mounts = Object.entries(response?.data ?? {});
    return mounts.map(([path, { uuid, type }]) => ({ uuid, path: `${namespace}${path}`, namespace, type }));
  }

  async readNamespaces(run: RunCommand, signal: AbortSignal): Promise<readonly MountedEngine[]> {
    const response = await this.#readIfAllowed('sys/namespaces', () => run(api.namespaces()));
    const namespaces = response?.data.keys.slice(0, MAX_NAMESPACES) ?? [];
    // Skip a namespace that is sealed, locked, being deleted or has an unsafe name, so that the other
    // namespaces are still read.
    const read = async (namespace: string) =>
      (await ignoreCodes(this.read(run, namespace), 'vault_sealed', 'vault_error', 'refused')) ?? [];
    return (await inParallel(namespaces, read, signal)).flat();
  }

  async #readIfAllowed<Response>(path: string, read: () => Promise<Response>): Promise<Response | undefined> {
    const retryAtMs = this.#retryAtMsByPath.get(path);
    if (retryAtMs !== undefined && this.#clock.monotonicMs() < retryAtMs) return undefined;
    try {
      return await read();
    } catch (error) {
      // Do not rethrow a denial. It would make `Session.withToken` log in again, and the new token would lack
      // the permission, too.
      if (!hasCode(error, 'vault_denied')) throw error;
      this.#retryAtMsByPath.set(path, this.#clock.monotonicMs() + RETRY_DENIED_MS);
      return undefined;
    }
  }
}
