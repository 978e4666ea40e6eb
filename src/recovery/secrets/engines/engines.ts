// This folder recovers a secrets engine or an auth method that was disabled. Both are called *engines* here.
// KV and transit are filled through their own API. Any other engine has data that its API cannot write, so
// its *records*, the entries in Vault's storage, are copied with the sys/raw endpoint.
//
// This file finds disabled engines in snapshots, and decides whether they can come back.
//
// - `engine.ts` describes an engine, and enables an empty engine.
// - `engine-access.ts` checks the operator's permissions, and that sys/raw is enabled.
// - `write-engine.ts` fills a KV or transit engine, and `write-records.ts` fills any other engine.
// - `engine-trial.ts` rehearses the use of sys/raw in an isolated server first.
// - `engine-caveats.ts` says how the recovered engine differs from the engine that was disabled.

import { formatCount } from '../../../base/units.ts';
import { ignoreCodes, SnapshotError } from '../../../errors.ts';
import { writeAuditLog } from '../../host-log.ts';
import type { Recovery } from '../../recovery.ts';
import { type ChoiceRules, type Snapshot, withSnapshot } from '../../select/choose.ts';
import { findUnseenLeader } from '../../select/unseen-leader.ts';
import type { Caveat, Difference, RecoveryRequest } from '../difference.ts';
import { type LiveCluster, withNamespace } from '../live-cluster.ts';
import { decryptSnapshot } from '../read-secrets.ts';
import { toUnseenLeaderCaveat } from '../search/search.ts';
import type { SourceCheck } from '../search/source-check.ts';
import { type Engine, formatDisableCommand, parseEnginePath, readEnabledMounts } from './engine.ts';
import { requireRawAccess } from './engine-access.ts';
import { listEngineCaveats } from './engine-caveats.ts';
import { rehearseEngines } from './engine-trial.ts';
import { writeEngine } from './write-engine.ts';
import { INCOMPLETE_INFIX, splitRecords, writeRecords } from './write-records.ts';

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
  const refuse = (fact: string, advice: string) =>
    new SnapshotError('refused', fact, { subject: path, advice });
  if (BUILT_IN_PATHS.includes(path))
    throw refuse('is built in', 'to roll it back, run "vault-snapshotd restore"');

  const { name, prefix, isAuthMethod } = parseEnginePath(path);
  const mounts = await ignoreCodes(readEnabledMounts(live, path), 'vault_denied');
  if (mounts === undefined) return false;
  const mountPaths = Object.keys(mounts).map((mount) => `${prefix}${mount}`);

  const leftover = mountPaths.find((mountPath) =>
    mountPath.startsWith(`${prefix}${name}${INCOMPLETE_INFIX}`),
  );
  if (leftover) {
    const advice =
      `unless that recovery is still running, run "${formatDisableCommand(live, leftover)}", ` +
      'then run this again';
    throw refuse(`${leftover} is from another recovery`, advice);
  }

  // A mount at or below this path blocks the recovery. The exception is a KV or transit engine at exactly
  // this path, because single items can be recovered into it.
  const occupant = mountPaths.find((mountPath) => mountPath.startsWith(path));
  if (occupant && !TYPES_WITHOUT_RAW.includes(mounts[`${name}/`]?.type ?? '')) {
    const move =
      `first run "vault ${isAuthMethod ? 'auth' : 'secrets'} move ${occupant} NEW_PATH", ` +
      'which revokes its leases';
    throw refuse(
      occupant === path ? 'is in use' : `is in use by ${occupant}`,
      `to recover the old one, ${move}`,
    );
  }

  const isInEnabledEngine = mountPaths.some((mountPath) => path.startsWith(mountPath));
  if (isInEnabledEngine) return false;
  // An engine only comes back at its old path, because policies refer to that path.
  if (path !== targetPath)
    throw refuse('is not enabled', 'leave out --to. You can move the engine afterwards');
  return true;
}

/**
 * For each disabled engine, finds the latest snapshot that contains it, and runs all checks that are possible
 * without changing the cluster.
 */
export async function findEngines(
  recovery: Recovery,
  live: LiveCluster,
  selected: Snapshot,
  paths: readonly string[],
  rules: ChoiceRules,
  sources: SourceCheck,
): Promise<readonly Difference[]> {
  const engines = new Map<string, Engine>();
  const seenPaths = new Set<string>();
  for (const path of paths) {
    const engine = await searchForEngine(recovery, live, selected, path, rules, sources, seenPaths);
    if (engine) engines.set(path, engine);
  }

  const rawEngines = [...engines.values()].filter(needsSysRaw);
  for (const engine of rawEngines) await requireRawAccess(live, engine.path);
  if (rawEngines[0]) await rehearseEngines(recovery, live, rawEngines[0].snapshot, rawEngines);

  // An engine that was not found might be in a snapshot on the disk of another node.
  const unseen =
    engines.size < paths.length ? await findUnseenLeader(recovery, new Date(0), rules) : undefined;
  return paths.map((path): Difference => {
    const engine = engines.get(path);
    if (engine) return toDifference(recovery, live, engine);
    const caveat = unseen ? toUnseenLeaderCaveat(path, unseen) : describeNotFound(path, seenPaths);
    return { path, state: 'gone', caveats: [caveat] };
  });
}

function needsSysRaw({ mount }: Engine): boolean {
  return !TYPES_WITHOUT_RAW.includes(mount.type);
}

function toDifference({ host }: Recovery, live: LiveCluster, engine: Engine): Difference {
  const { path, snapshot } = engine;
  const caveats = [...listEngineCaveats(engine)];
  const needsRaw = needsSysRaw(engine);
  const write = async () => {
    if (needsRaw) {
      const action = `writes ${withNamespace(live, path)} from ${snapshot.name} to ${live.server.address}`;
      writeAuditLog(`${action} with sys/raw`, host);
    }
    const writeCaveats = needsRaw ? await writeRecords(live, engine) : await writeEngine(live, engine);
    for (const caveat of writeCaveats) caveats.push(caveat);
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

/**
 * Reads the selected snapshot and then older snapshots, until a snapshot contains the engine. Returns
 * undefined if no snapshot contains it. The paths of all other engines that the search sees are added to
 * `seenPaths`, so that the caller can suggest them if the path was misspelled.
 */
async function searchForEngine(
  recovery: Recovery,
  live: LiveCluster,
  selected: Snapshot,
  path: string,
  rules: ChoiceRules,
  sources: SourceCheck,
  seenPaths: Set<string>,
): Promise<Engine | undefined> {
  const { print } = recovery;
  const namespacePrefix = withNamespace(live, '');
  const fullPath = withNamespace(live, path);
  const decrypt = (snapshot: Snapshot) =>
    decryptSnapshot(recovery, snapshot, { paths: [fullPath], engine: fullPath });
  const enabledMounts = Object.entries(await readEnabledMounts(live, path));

  let current = await decrypt(selected);
  for (;;) {
    const { snapshot, reader, clusterId } = current;
    await sources.confirmOrigin(recovery, live, snapshot, clusterId);
    reader.requireReadable();

    const mount = reader.findEngine();
    // The engine in this snapshot might still be enabled at another path. Then the operator has moved it
    // away, to recover an older engine that had the same path. So continue with older snapshots, unless the
    // operator has named this snapshot.
    const [movedTo] = enabledMounts.find(([, { uuid }]) => mount && uuid === mount.entry.uuid) ?? [];
    if (mount && (!movedTo || rules.snapshot)) {
      const { found: secrets, records } = reader;
      const unit = { kv: 'secret', transit: 'key' }[mount.type] ?? 'record';
      print(`${snapshot.name}: contains ${path} with ${formatCount(secrets.size + records.size, unit)}`);
      await sources.confirmRecent(recovery, snapshot);
      const { product } = await live.server.describe();
      return { path, mount, snapshot, secrets, ...splitRecords(records, product) };
    }

    const mountPaths = [...reader.mounts.values()];
    const enclosing = mountPaths.find(
      (mountPath) => mountPath !== fullPath && fullPath.startsWith(mountPath),
    );
    if (enclosing) throw insideEngineError(path, enclosing.slice(namespacePrefix.length));
    const fact = movedTo ? `its ${path} is still enabled, as ${movedTo}` : `does not contain ${path}`;
    print(`${snapshot.name}: ${fact}`);
    for (const mountPath of mountPaths)
      if (mountPath.startsWith(namespacePrefix)) seenPaths.add(mountPath.slice(namespacePrefix.length));

    if (rules.snapshot) return undefined;
    const olderRules = { before: snapshot.takenAt, isSpoolOptional: true };
    const older = await ignoreCodes(withSnapshot(recovery, olderRules, decrypt), 'not_found');
    if (older === undefined) return undefined;
    current = older;
  }
}

function insideEngineError(path: string, engine: string): SnapshotError {
  const advice = `recover all of it with "vault-snapshotd recover ${engine}"`;
  return new SnapshotError('refused', `is inside the disabled engine ${engine}`, { subject: path, advice });
}

function describeNotFound(subject: string, seenPaths: ReadonlySet<string>): Caveat {
  const name = subject.replace(/\/+$/, '').toLowerCase();
  const similar = [...seenPaths].filter((path) => path !== subject && path.toLowerCase().includes(name));
  const hint = similar.length > 0 ? `Snapshots have ${similar.join(', ')}` : 'Auth methods are below auth/';
  return { subject, message: 'no disabled engine found with this path', fix: `check the path. ${hint}` };
}
