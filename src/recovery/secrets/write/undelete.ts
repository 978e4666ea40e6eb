import { isDeepStrictEqual } from 'node:util';
import { toShellWord } from '../../../base/text/shell-word.ts';
import { type Advice, advise, bareCommand, SnapshotError } from '../../../errors.ts';
import type { SecretVersion } from '../../barrier/kv-records.ts';
import type { Difference } from '../difference.ts';
import * as kv from '../kv.ts';
import type { LiveCluster } from '../live-cluster.ts';
import { readCapabilities } from '../read-capabilities.ts';
import { describeExpired, readBack } from './write-item.ts';

/** Plans to undelete a version in KV version 2. If the recovery must not do that, the result shows the command. */
export async function planUndelete(
  live: LiveCluster,
  store: kv.SecretsEngine,
  path: string,
  version: SecretVersion,
  current: kv.LiveValue,
): Promise<Difference> {
  const item = { path, version, liveVersion: current.versions.at(-1) };
  if (version.isSetToExpire) {
    const fix = adviseUndeletingExpired(live, store, path, version.number);
    const caveat = describeExpired(live, store, path, version.deletedAt!);
    return { ...item, state: 'expired', caveats: [{ ...caveat, fix, code: 'refused' }] };
  }

  const state = current.value ? 'changed' : current.isDestroyed ? 'destroyed' : 'deleted';
  const obstacle = await findObstacle(live, store, path, current);
  if (obstacle) {
    const fact = `version ${version.number} is deleted, and Vault can undelete it, but ${obstacle}`;
    const advice = advise`run: ${bareCommand(formatUndeleteCommand(live, store, path, version.number))}`;
    return { ...item, state, refusal: new SnapshotError('refused', fact, { advice }) };
  }

  const write = async () => {
    await undelete(store, path, version, current);
    const isServed = async () => {
      const served = await kv.readWithVersion(store, path);
      return served.value !== undefined && served.version?.number === version.number;
    };
    await readBack(path, isServed, live.server.signal);
  };
  return { ...item, state, write };
}

export function adviseUndeletingExpired(
  live: LiveCluster,
  store: kv.SecretsEngine,
  path: string,
  versionNumber: number,
): Advice {
  return advise`if you still need an expired secret, check delete_version_after, which starts again, and undelete
    it: ${bareCommand(formatUndeleteCommand(live, store, path, versionNumber))}`;
}

/** Undeletes a version, unless the secret has changed since `expected` was read. */
export async function undelete(
  store: kv.SecretsEngine,
  path: string,
  version: SecretVersion,
  expected: kv.LiveValue,
): Promise<void> {
  if (!isDeepStrictEqual(await kv.readVersions(store, path), expected.versions)) throw kv.changedError(path);
  await kv.undeleteVersion(store, path, version.number);
}

async function findObstacle(
  live: LiveCluster,
  store: kv.SecretsEngine,
  path: string,
  { settings }: kv.LiveValue,
): Promise<string | undefined> {
  // A deletion overwrites the time of the expiry, so it is unknown whether such a version has expired since.
  const hasLifetime =
    settings.delete_version_after || typeof (await kv.readEngineConfig(store)).lifetime === 'object';
  if (hasLifetime) return 'that starts its delete_version_after again';
  const apiPath = decodeURIComponent(kv.undeletePath(store, path));
  const canUndelete = (await readCapabilities(live, apiPath))?.has('update') ?? true;
  return canUndelete ? undefined : `your token lacks "update" on ${apiPath}`;
}

function formatUndeleteCommand(
  { program }: LiveCluster,
  { mount, namespace }: kv.SecretsEngine,
  path: string,
  versionNumber: number,
): string {
  const pathInMount = path.slice(mount.length);
  const namespaceFlag = namespace ? `-namespace=${toShellWord(namespace)} ` : '';
  const name = `${pathInMount.startsWith('-') ? '-- ' : ''}${toShellWord(pathInMount)}`;
  const mountFlag = `-mount=${toShellWord(mount.slice(0, -1))}`;
  return `${program} kv undelete ${namespaceFlag}${mountFlag} -versions=${versionNumber} ${name}`;
}
