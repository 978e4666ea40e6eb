// This folder recovers a secrets engine or an auth method that was disabled. Both are called *engines* here.
// KV and transit are filled through their own API. Any other engine has data that its API cannot write, so
// its *records*, the entries in Vault's storage, are copied with the sys/raw endpoint.
//
// This file decides whether a disabled engine can come back. `../search/disabled-engine.ts` finds it in a snapshot.
//
// - `engine.ts` describes an engine, and enables an empty engine.
// - `engine-settings.ts` reads its settings back.
// - `engine-access.ts` checks the operator's permissions, and that sys/raw is enabled.
// - `write-engine.ts` fills a KV or transit engine, and `write-records.ts` fills any other engine.
// - `engine-trial.ts` rehearses the use of sys/raw in an isolated server first.
// - `engine-caveats.ts` says how the recovered engine differs from the engine that was disabled.

import { guideLink } from '../../../base/guide.ts';
import { writeAuditLog } from '../../../base/host-log.ts';
import { type Advice, advise, cli, ignoreCodes, quotedCommand, SnapshotError } from '../../../errors.ts';
import type { Recovery } from '../../recovery.ts';
import type { Difference, RecoveryRequest } from '../difference.ts';
import { COPY_ENTRY_ADVICE } from '../kv.ts';
import { type LiveCluster, withNamespace } from '../live-cluster.ts';
import { findNamespaceMismatch, refuseNamespacePrefix } from '../write/namespaces.ts';
import { type Engine, formatDisableCommand, parseEnginePath, readEnabledMounts } from './engine.ts';
import { requireRawAccess } from './engine-access.ts';
import { listEngineCaveats } from './engine-caveats.ts';
import { checkEngineSettings } from './engine-settings.ts';
import { rehearseEngines } from './engine-trial.ts';
import { writeEngine } from './write-engine.ts';
import { INCOMPLETE_INFIX, writeRecords } from './write-records.ts';

/** These types of engines need no sys/raw: their own API can write everything that they contain. */
const TYPES_WITHOUT_RAW = ['kv', 'generic', 'transit'];
const BUILT_IN_PATHS = ['sys/', 'cubbyhole/', 'identity/', 'auth/token/'];

/**
 * Whether the request is for a folder where nothing is mounted, so that it might be a disabled engine. Throws
 * if another mount is in the way.
 */
export async function mightBeDisabledEngine(
  live: LiveCluster,
  { path, targetPath }: RecoveryRequest,
): Promise<boolean> {
  if (!path.endsWith('/')) return false;
  const refuse = (fact: string, advice: Advice) =>
    new SnapshotError('refused', fact, { subject: path, advice });
  if (BUILT_IN_PATHS.includes(path))
    throw refuse('is built in', advise`to roll it back, run ${cli('restore')}`);

  const { name, prefix } = parseEnginePath(path);
  const mounts = await ignoreCodes(readEnabledMounts(live, path), 'vault_denied');
  if (mounts === undefined) return false;
  const mountPaths = Object.keys(mounts).map((mount) => `${prefix}${mount}`);

  const leftover = mountPaths.find((mountPath) =>
    mountPath.startsWith(`${prefix}${name}${INCOMPLETE_INFIX}`),
  );
  if (leftover) {
    const advice = advise`unless that recovery is still running, run
        ${quotedCommand(formatDisableCommand(live, leftover))}, then run this again`;
    throw refuse(`${leftover} is from another recovery`, advice);
  }

  // A mount at or below this path blocks the recovery. The exception is a KV or transit engine at exactly
  // this path, because single items can be recovered into it.
  const occupant = mountPaths.find((mountPath) => mountPath.startsWith(path));
  if (occupant && !TYPES_WITHOUT_RAW.includes(mounts[`${name}/`]?.type ?? '')) {
    // Moving the mount would make room, but it revokes its leases and tokens. It might be the very mount
    // that the snapshots have, so the advice leads to a guide that compares their UUIDs first.
    const replaced = advise`If an earlier ${path} was disabled, see
      ${guideLink('docs/troubleshooting.md#a-new-engine-is-in-the-way')}`;
    if (occupant === path) throw refuse('is in use', advise`${COPY_ENTRY_ADVICE}. ${replaced}`);
    throw refuse(`is in use by ${occupant}`, advise`name each engine, such as ${occupant}. ${replaced}`);
  }

  const isInEnabledEngine = mountPaths.some((mountPath) => path.startsWith(mountPath));
  if (isInEnabledEngine) return false;
  await refuseNamespacePrefix(live, path);
  // An engine only comes back at its old path, because policies refer to that path.
  if (path !== targetPath)
    throw refuse('is not enabled', 'leave out --to. You can move the engine afterwards');
  return true;
}

/** Runs all checks of these engines that are possible without changing the cluster. */
export async function checkEngines(
  recovery: Recovery,
  live: LiveCluster,
  engines: readonly Engine[],
): Promise<void> {
  const rawEngines = engines.filter(
    (engine) => needsSysRaw(engine) && !findNamespaceMismatch(live, engine.path, engine.mount.namespace),
  );
  for (const engine of rawEngines) await requireRawAccess(live, engine.path);
  if (rawEngines[0]) await rehearseEngines(recovery, live, rawEngines[0].snapshot, rawEngines);
}

function needsSysRaw({ mount }: Pick<Engine, 'mount'>): boolean {
  return !TYPES_WITHOUT_RAW.includes(mount.type);
}

/** Returns the difference whose `write` enables the engine again, and fills it. */
export function planEngine(recovery: Recovery, live: LiveCluster, engine: Engine): Difference {
  const { path, snapshot } = engine;
  const otherNamespace = findNamespaceMismatch(live, path, engine.mount.namespace);
  if (otherNamespace) return { path, state: otherNamespace, takenAt: snapshot.takenAt };

  const caveats = [...listEngineCaveats(engine, live.program)];
  const needsRaw = needsSysRaw(engine);
  const write = async () => {
    if (needsRaw) {
      const action = `writes ${withNamespace(live, path)} from ${snapshot.name} to ${live.server.address}`;
      writeAuditLog(`${action} with sys/raw`, recovery.host);
    }
    const writeCaveats = needsRaw
      ? await writeRecords(live, engine)
      : await writeEngine(recovery, live, engine);
    for (const caveat of writeCaveats) caveats.push(caveat);
    caveats.push(...(await checkEngineSettings(live, engine)));
  };
  return {
    path,
    state: 'missing',
    takenAt: snapshot.takenAt,
    engineSnapshot: snapshot,
    needsRaw,
    caveats,
    write,
  };
}
