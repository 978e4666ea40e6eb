// This folder implements the `recover` command, which brings single items from a snapshot back into the
// running cluster: KV secrets, transit keys, policies, and disabled secrets engines or auth methods. It
// decrypts the snapshot with the unseal keys, without a server, and writes with the operator's own token.
// Each item is compared with the running cluster, which the code calls `live`. The result is a `Difference`,
// whose `write` function recovers the item.
//
// This file has the steps, and `src/cli/recovery/commands/recover.ts` calls them in this order: `requireAccess`,
// `findScope`, the two steps in `search/plan.ts`, and then `writeAll` or `saveAndWrite`.
//
// - `leader-connection.ts` connects to the leader, and `live-cluster.ts` describes that connection.
// - `kv.ts` reads and writes the secrets, transit keys and policies of the running cluster.
// - `check-request.ts`, `preflight.ts` and `read-capabilities.ts` check paths and permissions before any key
//   is typed.
// - `read-secrets.ts` decrypts snapshots, and `threshold.ts` refuses a snapshot that a few key holders could
//   have forged.
// - `search/` finds the value of each item, in Vault or in the snapshots, and `write/` writes it.
// - `compare-with-live.ts` compares items with the cluster. `transit-key.ts` helps it with transit keys, and
//   `write/namespaces.ts` keeps each item in its namespace. `difference.ts` has the types of the request and the result.
// - `engines/` recovers a whole disabled engine.
// - `compare-snapshots.ts` compares two snapshots with each other, for the `diff` command. `other-entries.ts`
//   says which storage entries it counts.

import { basename } from 'node:path';
import { inParallel } from '../../base/async/parallel.ts';
import { NEVER_ABORTED } from '../../base/async/timeout.ts';
import { toShellWord } from '../../base/text/shell-word.ts';
import { formatCount } from '../../base/units.ts';
import { DENIED_LOOKUP, SNAPSHOT_API_PATH } from '../../core/vault/errors.ts';
import {
  advise,
  bareCommand,
  cli,
  ignoreCodes,
  quotedCommand,
  SnapshotError,
  toExpectedError,
  toSnapshotError,
} from '../../errors.ts';
import { listNames } from '../../monitoring/problems/problem.ts';
import type { Snapshot } from '../../selection/read-snapshot.ts';
import { lockRecovery, type Recovery } from '../recovery.ts';
import { type SafetySnapshotRequest, saveCurrentState } from '../restore/safety-snapshot.ts';
import { checkRequest } from './check-request.ts';
import type { Difference, RecoveryRequest } from './difference.ts';
import { formatDisableCommand } from './engines/engine.ts';
import { requireEngineAccess } from './engines/engine-access.ts';
import { mightBeDisabledEngine } from './engines/engines.ts';
import { findEngine } from './kv.ts';
import { isTokenValid } from './leader-connection.ts';
import type { LiveCluster } from './live-cluster.ts';

export async function requireAccess({ server, token, namespace, program }: LiveCluster): Promise<void> {
  const { server_version: version, product } = await server.describe(token);
  if (version.includes('+ent'))
    throw new SnapshotError('refused', 'cannot read snapshots from Vault Enterprise without a server', {
      advice: advise`run ${cli('shell')} and copy the secrets from there`,
    });
  if (namespace && product === 'vault')
    throw new SnapshotError('usage', `namespace ${namespace}: this edition of Vault has no namespaces`, {
      advice: 'leave out --namespace, and unset VAULT_NAMESPACE',
    });

  if (await isTokenValid({ server, token, namespace })) return;
  throw new SnapshotError('vault_denied', DENIED_LOOKUP, {
    subject: server.address,
    advice: advise`log in with ${quotedCommand(`${program} login`)}, or set VAULT_TOKEN`,
  });
}

/** The paths that the operator wants to recover, grouped by how they can be recovered. */
export interface RecoveryScope {
  /** The secrets, transit keys, policies and folders. */
  readonly items: readonly RecoveryRequest[];
  readonly engines: readonly string[];
}

/**
 * Asks the running cluster which paths are disabled engines, and checks the operator's permissions. This needs no
 * snapshot.
 */
export async function findScope(
  live: LiveCluster,
  requests: readonly RecoveryRequest[],
): Promise<RecoveryScope> {
  const isEngine = await Promise.all(requests.map((request) => mightBeDisabledEngine(live, request)));
  const engines = [...new Set(requests.filter((_, index) => isEngine[index]).map(({ path }) => path))];
  for (const path of engines) await requireEngineAccess(live, path);

  const itemRequests = requests.filter((_, index) => !isEngine[index]);
  const items = await Promise.all(itemRequests.map((request) => toKeyFolder(live, request)));
  await Promise.all(items.map((request) => checkRequest(request, live)));
  return { items, engines };
}

/** An enabled transit engine stands for its keys, so the same command works whether or not it was disabled. */
async function toKeyFolder(live: LiveCluster, request: RecoveryRequest): Promise<RecoveryRequest> {
  const { path, targetPath } = request;
  if (!path.endsWith('/') || path !== targetPath) return request;
  const engine = await ignoreCodes(findEngine(live, path), 'vault_denied');
  const folder = `${path}keys/`;
  return engine?.mount === folder ? { ...request, path: folder, targetPath: folder } : request;
}

/** Whether the plan has an engine, or replaces a value that Vault then has no version of. */
export function needsSavedState(planned: readonly Difference[]): boolean {
  return planned.some(({ engineSnapshot, losesCurrentValue }) => engineSnapshot || losesCurrentValue);
}

/**
 * Writes the planned items. Unlike `writeAll`, it takes a snapshot of the cluster's current state first. The
 * returned summary shows how to undo the recovery of an engine.
 */
export async function saveAndWrite(
  recovery: Recovery,
  target: LiveCluster & SafetySnapshotRequest['target'],
  planned: readonly Difference[],
  askDaemon: SafetySnapshotRequest['askDaemon'],
) {
  const engines = planned.filter(({ engineSnapshot }) => engineSnapshot);
  const sources = [
    ...new Set(
      [...engines, ...planned].flatMap(
        ({ engineSnapshot, folder, source }) => engineSnapshot ?? folder?.snapshot ?? source ?? [],
      ),
    ),
  ];
  const replaced = planned.filter(({ losesCurrentValue }) => losesCurrentValue);
  if (engines.length === 0 && !replaced.some(({ folder }) => folder)) {
    await saveBeforeWrite(recovery, sources, { target, askDaemon, isOptional: true }).catch(
      (thrown: unknown) => warnOfUnsavedValues(recovery, replaced, thrown),
    );
    return { results: await writeAll(planned, recovery), summary: [] };
  }

  const release = await lockRecovery(recovery, target.server.address, target.cluster.cluster_id);
  try {
    await saveBeforeWrite(recovery, sources, { target, askDaemon }).catch((thrown: unknown) =>
      confirmUnsaved(recovery, target, thrown),
    );
    const results = await writeAll(planned, recovery);
    const recovered = engines.filter(({ path }) => !(results.get(path) instanceof SnapshotError));
    const summary = recovered.map(
      ({ path }) =>
        advise`to undo this, and lose later writes to the engine:
        ${bareCommand(formatDisableCommand(target, path))}`,
    );
    return { results, summary };
  } finally {
    await release();
  }
}

async function saveBeforeWrite(
  recovery: Recovery,
  sources: readonly Snapshot[],
  { askDaemon, ...request }: Pick<SafetySnapshotRequest, 'target' | 'askDaemon' | 'isOptional'>,
): Promise<void> {
  const hasStaticName = sources.some(({ destination }) => destination?.staticName !== undefined);
  await saveCurrentState(recovery, {
    ...request,
    source: sources[0],
    reason: 'on request',
    // Pin the source snapshots. Otherwise, adding a snapshot could make retention delete
    // the last snapshot that contains the engine.
    sources: sources.map(({ name }) => basename(name)),
    // A destination with a static name stores every snapshot under the same name. There, a snapshot by the
    // daemon would overwrite the snapshot that contains the engine. So in that case, do not ask the daemon to
    // take the snapshot.
    askDaemon: hasStaticName ? async () => undefined : askDaemon,
  });
}

/**
 * Values that the operator has named are replaced even if they cannot be saved, because a token for those secrets
 * has to be enough. In a terminal, this throws unless they agree.
 */
async function warnOfUnsavedValues(
  { print, confirm, signal }: Recovery,
  replaced: readonly Difference[],
  thrown: unknown,
): Promise<void> {
  const advice = 'to keep it, copy it first, or add --to with an unused path';
  const names = listNames(replaced.map(({ path }) => path));
  print(`cannot save the current state: ${toExpectedError(thrown, signal).message}`);
  print(`${names}: the current value will be lost; ${advice}`);
  if (confirm && !(await confirm('Replace it anyway?')))
    throw new SnapshotError('refused', 'not confirmed', { advice });
}

/**
 * Handles a failure to take a snapshot of the current state: asks the operator to take the snapshot by hand,
 * and throws unless they confirm that. Such a failure can be harmless, for example if this host only has a
 * snapshot file, or read-only credentials for the destinations.
 */
async function confirmUnsaved(
  { print, confirm, signal }: Recovery,
  { server, program }: LiveCluster,
  thrown: unknown,
): Promise<void> {
  const error = toExpectedError(thrown, signal);
  const message = `cannot save the current state: ${error.message}`;
  // The suggested command has the leader's URL, because "snapshot save" fails on a standby.
  const byHand = advise`save it with
    ${quotedCommand(`${program} operator raft snapshot save -address=${toShellWord(server.address)} FILE`)}`;
  if (confirm) print(advise`${message}. To continue, ${byHand}`);
  if (await confirm?.('Have you saved it?')) return;
  const remedy =
    error.code === 'vault_denied'
      ? `use a token with "read" on ${SNAPSHOT_API_PATH}`
      : 'use a destination that you can write to';
  const advice = advise`${remedy}. Or ${byHand}, and run this in a terminal without --yes`;
  throw error.reworded({ message, advice });
}

/**
 * Writes the planned items, and returns the result for each path: `recovered`, `incomplete` or an error. An
 * item is only `recovered` if all of it was read back from Vault.
 */
export async function writeAll(
  planned: readonly Difference[],
  { progress }: Recovery,
): Promise<ReadonlyMap<string, string | SnapshotError>> {
  const writeItem = async ({ path, write, caveats = [] }: Difference) => {
    const describeSuccess = () => (caveats.some(({ code }) => code) ? 'incomplete' : 'recovered');
    // A write that was interrupted, for example with Ctrl-C, is reported as an error, but Vault might still
    // apply it.
    const result = await write!().then(describeSuccess, toSnapshotError);
    return [path, result] as const;
  };
  // Write engines one after the other, because that is how they were tested in the isolated server.
  const concurrency = planned.some(({ engineSnapshot }) => engineSnapshot) ? 1 : undefined;
  // Do not abort this loop on Ctrl-C, so that every item gets a result. The remaining writes then fail
  // immediately, and each is reported with its error.
  const write = () => inParallel(planned, writeItem, NEVER_ABORTED, concurrency);
  return new Map(await progress.track(`writing ${formatCount(planned.length, 'item')}`, write));
}
