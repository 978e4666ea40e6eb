// Chooses a snapshot, checks it, and restores it into the node that creates the new cluster. `bootstrap` does
// this with and without `--sidecar`, once it has decided that this node creates the cluster.

import { existsSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { toShellWord } from '../../base/text/shell-word.ts';
import {
  isLegacyShamir,
  SEAL_CONFIG_KEY,
  WRAPPED_ROOT_KEY,
} from '../../core/snapshot/archive/archive-contents.ts';
import { hasUnknownSeal } from '../../core/snapshot/archive/unknown-contents.ts';
import { locateFolder } from '../../core/storage/snapshots/folder.ts';
import { type Advice, advise, cli, hasCode, SnapshotError, toExpectedError } from '../../errors.ts';
import type { SnapshotSelector } from '../../selection/candidates.ts';
import { withSnapshot } from '../../selection/choose.ts';
import { confirmOrThrow } from '../../selection/context.ts';
import type { Purpose } from '../../selection/decide.ts';
import { findDeletionWarning } from '../../selection/deletion-warning.ts';
import type { Snapshot } from '../../selection/read-snapshot.ts';
import { readTimeline } from '../../selection/read-timeline.ts';
import { openBarrier } from '../barrier/barrier.ts';
import type { Recovery } from '../recovery.ts';
import { REKEY_ADVICE, type RecoveryServer } from '../recovery-server.ts';
import { splitHostPort } from '../sandbox/isolation.ts';
import { tryConnect } from '../sandbox/require-isolation.ts';
import { getKeys, unlockSnapshot } from '../unlock.ts';
import {
  bootstrapServer,
  checkServer,
  describeBootstrapProgress,
  findDowngrade,
  isBootstrapComplete,
  type SoftwareCheck,
  START_OVER_ADVICE,
  staysEmpty,
} from './bootstrap-server.ts';
import { describeServerData, readSentSnapshot } from './sent-snapshot.ts';

export interface BootstrapOptions extends SnapshotSelector {
  /** The URLs of all new nodes, from `--peers`. Only the first node creates the cluster. */
  readonly peerUrls: readonly string[] | undefined;
  /** The product that the new server is expected to run, if that is not the snapshot's product. */
  readonly product?: string;
  /** The values of `--keys`. */
  readonly keys?: readonly string[];
  readonly dryRun?: boolean;
  readonly sidecar?: boolean;
  /** Whether to wait for the nodes to start, and for the operator to unseal the server. */
  readonly wait?: boolean;
}

export interface BootstrapJob {
  readonly recovery: Recovery;
  readonly server: RecoveryServer;
  readonly peers: readonly RecoveryServer[];
  readonly progressPath: string;
  readonly options: BootstrapOptions;
  /**
   * A last check, which runs after the snapshot is downloaded and any unseal keys are typed. It throws if the
   * server must not be changed.
   */
  beforeRestore?(snapshot: Snapshot): Promise<void>;
}

/** Whether the server will unseal, as far as we know before the restore. Only the server can test its KMS. */
export type KeyCheck = 'keys are valid' | 'too few keys' | 'unknown format' | 'needs its KMS';

export type BootstrapResult =
  | { readonly state: 'nothing to do'; readonly reason: string }
  | { readonly state: 'would be restored'; readonly snapshot: Snapshot; readonly keyCheck: KeyCheck }
  | { readonly state: 'restored'; readonly snapshot: Snapshot; readonly seconds: number };

/**
 * Restores the selected snapshot, or by default the latest usable snapshot. Returns undefined if there are no
 * snapshots yet, as in a new installation.
 */
export async function restoreSelected(job: BootstrapJob): Promise<BootstrapResult | undefined> {
  const { recovery, server, progressPath, options } = job;
  const wantsLatest = !options.snapshot && !options.before;
  if (wantsLatest && (await readTimeline(recovery, {})).entries.length === 0) return undefined;

  const startedMs = performance.now();
  let onlyNeedsUnsealing = false;
  const restore = async (verified: Snapshot): Promise<BootstrapResult> => {
    const reason = await checkEarlierRun(job, verified);
    if (reason) return { state: 'nothing to do', reason };

    const checkSoftware = makeSoftwareCheck(job, verified);
    await checkServer(server, verified, { hasKit: recovery.unseal.kits.length > 0, checkSoftware });
    if (!existsSync(progressPath)) await checkSourceCluster(job, verified);
    const warning = await findDeletionWarning(verified, options, recovery.signal);
    if (warning) await warnAndConfirm(job, warning.message, warning.fix);

    const withKeys = await getKeys(recovery, verified);
    const snapshot = await unlockSnapshot(withKeys, verified);
    const keyCheck = tryKeys(withKeys, snapshot);
    if (options.dryRun) return { state: 'would be restored', snapshot, keyCheck };

    await job.beforeRestore?.(snapshot);
    try {
      await restoreAndUnseal({ ...job, recovery: withKeys }, snapshot, checkSoftware);
    } catch (error) {
      onlyNeedsUnsealing = hasCode(error, 'not_opened', 'wrong_unseal_keys');
      throw error;
    }
    return { state: 'restored', snapshot, seconds: Math.round((performance.now() - startedMs) / 1000) };
  };

  try {
    return await withSnapshot(recovery, { ...options, purpose: purposeOf(options) }, restore);
  } catch (thrown) {
    // Add the server's current state to every error, so that the operator knows whether it has the snapshot.
    const error = toExpectedError(thrown, recovery.signal);
    const progress = onlyNeedsUnsealing
      ? 'the server has the snapshot'
      : await describeBootstrapProgress(server, progressPath);
    throw error.reworded({ message: `${error.message}; ${progress}` });
  }
}

function purposeOf({ dryRun, sidecar }: BootstrapOptions): Purpose {
  if (dryRun) return 'dry run';
  return sidecar ? 'pod bootstrap' : 'use data';
}

/**
 * Throws if the keys are wrong, which would otherwise only be noticed after the restore. Too few keys are no
 * error: the operator can unseal the server afterwards.
 */
function tryKeys({ unseal: { keys } }: Recovery, { summary, seal }: Snapshot): KeyCheck {
  if (seal?.type !== 'shamir') return 'needs its KMS';
  if (keys.length < seal.threshold) return 'too few keys';
  if (hasUnknownSeal(summary)) return 'unknown format';
  openBarrier(summary, keys);
  return 'keys are valid';
}

/** Says where a bootstrap has looked for snapshots, so that the operator can spot a mistyped location. */
export function describeNoSnapshots({ destinations }: Recovery): string {
  const locations = destinations.map(locateFolder);
  return `no snapshots found in ${locations.join(', ')}`;
}

/**
 * Keeps a run from continuing a bootstrap that has begun with another snapshot. The server would keep that
 * snapshot, because the temporary token cannot upload a second one. Returns undefined if this run can
 * continue, or the reason why there is nothing to do. Otherwise, it throws.
 */
async function checkEarlierRun(job: BootstrapJob, { name, summary }: Snapshot): Promise<string | undefined> {
  const { recovery, server, peers, progressPath, options } = job;
  if (!existsSync(progressPath)) return undefined;
  const sent = await readSentSnapshot(progressPath);
  if (sent?.sha256 === summary.sha256) return undefined;
  if ((await server.status())?.initialized === false) return undefined;

  if (await isBootstrapComplete(server, peers, progressPath)) {
    const fact = describeServerData(sent, name);
    if (options.snapshot || options.before) throw server.makeError('refused', fact, REPLACE_DATA_ADVICE);
    // The cluster is in use, so the latest snapshot might be its own.
    if (!options.dryRun) await rm(progressPath);
    return `${server.address} ${fact}`;
  }

  if (sent === undefined) return undefined;
  const step = `checking whether the server has applied ${sent.name}`;
  if (await recovery.progress.track(step, () => staysEmpty(job, progressPath))) return undefined;
  const fact = `cannot switch to ${name}, because an earlier run has sent another snapshot`;
  const advice = `to keep the earlier snapshot, unseal the server, or run this with --snapshot ${toShellWord(sent.name)} instead`;
  throw server.makeError('refused', fact, `${advice}. ${START_OVER_ADVICE}`);
}

export const REPLACE_DATA_ADVICE = advise`to roll this cluster back, use ${cli('restore')}.
  ${START_OVER_ADVICE}`;

/** Refuses another product, and asks about an older version. The check can run twice, but only asks once. */
function makeSoftwareCheck({ recovery, server, options }: BootstrapJob, snapshot: Snapshot): SoftwareCheck {
  let isDowngradeConfirmed = false;
  return async (software) => {
    requireProduct(snapshot, software.product, options);
    if (software.product === 'openbao') requireKeysForOpenBao(snapshot);
    const downgrade = findDowngrade(server, snapshot, software);
    if (downgrade === undefined || isDowngradeConfirmed) return;

    const advice = advise`upgrade it first. To continue with this version, run ${cli('bootstrap')} in a
        terminal and confirm`;
    if (options.dryRun) return recovery.print(advise`${downgrade.message}: ${advice}`);
    const question = 'An older version might not understand all of the data. Bootstrap it anyway?';
    await confirmOrThrow(recovery, downgrade.reworded({ advice }), question);
    isDowngradeConfirmed = true;
  };
}

function requireProduct({ claim }: Snapshot, product: string, options: BootstrapOptions): void {
  const sourceProduct = claim?.product;
  if (sourceProduct === undefined || product === (options.product ?? sourceProduct)) return;
  throw new SnapshotError('refused', `the snapshot is from ${sourceProduct}, not from ${product}`, {
    advice: advise`to switch products, test it with ${cli('drill --rehearse BINARY')}, then add --product ${product}`,
  });
}

function requireKeysForOpenBao({ summary: { product, sealedRecords } }: Snapshot): void {
  const hasLegacyKeys =
    isLegacyShamir(sealedRecords.get(SEAL_CONFIG_KEY)) && !sealedRecords.has(WRAPPED_ROOT_KEY);
  if (product !== 'vault' || !hasLegacyKeys) return;
  throw new SnapshotError('refused', 'OpenBao cannot use unseal keys from before Vault 1.3', {
    advice: advise`${REKEY_ADVICE}. If the cluster is lost, bootstrap a Vault server first`,
  });
}

/** This timeout is short, because lost nodes never respond, and a recovery should not wait for them. */
const CONNECT_TIMEOUT_MS = 2_000;

/**
 * Warns if the cluster that the snapshot came from still runs. The new server would be a clone of that
 * cluster. Right after it is unsealed, a clone forwards its clients' requests, even writes, to the original
 * cluster's leader. With `--sidecar`, this throws instead of warning.
 */
async function checkSourceCluster(job: BootstrapJob, { summary }: Snapshot): Promise<void> {
  const addresses = summary.meta.servers.flatMap(({ address = [] }) => address);
  const outcomes = await Promise.all(
    addresses.map((address) => tryConnect(splitHostPort(address), CONNECT_TIMEOUT_MS)),
  );
  const runningNodes = addresses.filter((_, index) => outcomes[index] === 'open').join(', ');
  if (!runningNodes) return;

  const fact = `the source cluster still runs at ${runningNodes}`;
  if (job.options.sidecar)
    throw new SnapshotError('refused', fact, {
      advice: "let this node join that cluster. If you want a clone, block this node's connections to it",
    });
  const advice = "block the new server's connections to the source cluster, and keep clients away from it";
  await warnAndConfirm(job, `${fact}, and could get writes to the clone`, advice);
}

/** Prints a warning. If there is an operator to ask, the bootstrap only continues with their confirmation. */
async function warnAndConfirm(
  { recovery, options }: BootstrapJob,
  warning: string,
  advice: Advice,
): Promise<void> {
  recovery.print(advise`${warning}: ${advice}`);
  if (options.dryRun || recovery.confirm === undefined) return;
  if (!(await recovery.confirm('Continue?'))) throw new SnapshotError('refused', 'not confirmed', { advice });
}

const KMS_ADVICE =
  "check that the server can decrypt with the source cluster's KMS key, then run this again. " +
  'If you change its "seal" stanza, also empty its data directory. ' +
  'If the key is lost, remove the stanza, and add --keys FILE with the emergency kit';

async function restoreAndUnseal(
  { recovery, server, peers, progressPath, options }: BootstrapJob,
  snapshot: Snapshot,
  checkSoftware: SoftwareCheck,
): Promise<void> {
  const settings = {
    keys: recovery.unseal.keys,
    progressPath,
    peers,
    checkSoftware,
    kmsAdvice: KMS_ADVICE,
    progress: recovery.progress,
    print: recovery.print,
  };
  try {
    await bootstrapServer(server, snapshot, settings);
  } catch (error) {
    if (!hasCode(error, 'not_opened')) throw error;
    const sealedError = error.reworded({
      advice: "unseal the server with the old cluster's keys, then run this again",
    });
    if (!options.wait) throw sealedError;

    recovery.print(`${error.message}: waiting for you to unseal it`);
    await server.awaitActive(Number.MAX_SAFE_INTEGER, () => sealedError);
    // The second call skips the steps that are done. It checks the cluster ID and removes the progress file.
    await bootstrapServer(server, snapshot, settings);
  }
}
