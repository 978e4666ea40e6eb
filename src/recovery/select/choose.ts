// This folder decides which stored snapshot a recovery uses, and reads it. Start with `withSnapshot` in this
// file. A snapshot can have a *copy* at each destination, and each copy that a recovery can try is a
// *candidate*. The first candidate that passes verification is used. It is kept in the *spool*, a temporary
// file. A *manifest* is the JSON file that the daemon stores with each snapshot to describe it.
//
// Two things must stay true. Newer snapshots are never skipped silently. And a snapshot that might be an old
// snapshot that an attacker has stored under a new name is only used after a confirmation.
//
// - `candidates.ts` lists the candidates, and `usable.ts` says which snapshots qualify and why others are
//   skipped.
// - `warning-signs.ts` detects a snapshot that might be forged, or from a clone of the cluster.
// - `proven-damage.ts` decides whether an unattended recovery can fall back to an older snapshot.
// - `newer-elsewhere.ts` and `unseen-leader.ts` detect that another node might have a more recent snapshot. They
//   use `live-canary.ts` and `on-schedule.ts`.
// - `missing-copies.ts` selects the snapshots that the `copy` command copies to a destination.

import { formatTime } from '../../base/units.ts';
import { hasCode, SnapshotError, toExpectedError } from '../../errors.ts';
import { type ArchiveSummary, verifyArchive } from '../../snapshot/archive/archive.ts';
import { type EmergencyKit, replaceKms } from '../../snapshot/barrier/emergency-kit.ts';
import type { SecretReader } from '../../snapshot/barrier/secret-reader.ts';
import { openArchive } from '../../snapshot/encryption.ts';
import type { Manifest } from '../../snapshot/manifest.ts';
import { requireContent } from '../../snapshot/receive.ts';
import type { Spool } from '../../snapshot/spool.ts';
import { verifySnapshot } from '../../snapshot/verify.ts';
import { isDamage } from '../../storage/snapshots/markers.ts';
import { confirmOrThrow, type Recovery } from '../recovery.ts';
import {
  type Candidate,
  type CandidateList,
  findCandidates,
  type Manifests,
  type SnapshotSelector,
} from './candidates.ts';
import { findNewerElsewhere } from './newer-elsewhere.ts';
import { requireProvenDamage } from './proven-damage.ts';
import { findSkipped, type SkippedSnapshot } from './usable.ts';
import { findForgedSums, findSignOfClone, findSignOfReplay } from './warning-signs.ts';

/**
 * Which snapshot a command wants, and how it deals with a snapshot that is damaged or doubtful. There are
 * three situations, and each has its own flags:
 *
 * | Situation                                  | By default        | Changed by                      |
 * | ------------------------------------------ | ----------------- | ------------------------------- |
 * | No copy of the latest snapshot is usable   | throws            | `orOlder`, `requiresDamage`     |
 * | The snapshot might be forged               | asks the operator | `isReadOnly`                    |
 * | It might be outdated, or come from a clone | prints a warning  | `mustConfirmOutdated`, `dryRun` |
 *
 * If the operator has to be asked but cannot be (without a terminal, or with `--yes`), the snapshot is
 * refused.
 */
export interface ChoiceRules extends SnapshotSelector {
  /** Whether to fall back to an older snapshot if no copy of the latest snapshot can be used. */
  readonly orOlder?: boolean;
  /**
   * Whether a snapshot is only used if every newer snapshot is proven damaged. It is not enough that a newer
   * snapshot is unreadable or untrusted. This restricts `orOlder` for a bootstrap that nobody supervises.
   */
  readonly requiresDamage?: boolean;

  /**
   * Whether the command is read-only. Such a command prints the signs of a forged snapshot, but does not ask
   * for a confirmation. Besides `drill`, the commands `diff`, `verify` and `recover --versions` set this.
   */
  readonly isReadOnly?: boolean;

  /**
   * Whether the operator has to confirm a snapshot that might not be the cluster's latest, or that might be
   * from a clone of the cluster.
   */
  readonly mustConfirmOutdated?: boolean;
  /** Turns off `mustConfirmOutdated`. A snapshot that might be forged still needs a confirmation. */
  readonly dryRun?: boolean;

  /**
   * Whether the command looks for a lost item, which an older snapshot might have. This has no effect on the
   * choice. It only adds advice to the error that says that another node might have a newer snapshot.
   */
  readonly isSearch?: boolean;

  /** Reports a copy of a snapshot that cannot be used. It is called before the next copy is read. */
  readonly onFault?: (candidate: Candidate, fault: SnapshotError) => void;
  /**
   * If this is set, the snapshot is not written to a temporary file. Instead, a reader receives its records
   * during the download. If the download from one destination fails, the next destination gets a new reader.
   * Commands do not set this themselves, but call `readRecords`.
   */
  readonly openReader?: (name: string) => RecordReader;
}

/**
 * Receives the records of a snapshot: the entries of Vault's storage. Its `finish` returns true if it needs
 * to see all records once more.
 */
type RecordReader = Pick<SecretReader, 'onRecord' | 'finish'>;

/** The snapshot that a recovery has chosen. Every byte of it was verified. */
export interface Snapshot extends Pick<Candidate, 'name' | 'destination'>, Manifests {
  readonly takenAt: Date;
  readonly summary: ArchiveSummary;
  /**
   * The type of the seal and its number of keys. They are read from the archive. If the archive only has them
   * in encrypted form, they come from the manifest.
   */
  readonly seal: ArchiveSummary['seal'];
  /**
   * The emergency kit with which the recovery keys open this auto-unseal snapshot without its KMS. If a kit
   * is used, `summary` already has the kit's seal records instead of the archive's.
   */
  readonly kit?: EmergencyKit;
  /** Yields the archive as Vault sent it, from the beginning each time. */
  read(signal: AbortSignal): AsyncIterable<Uint8Array>;
  /** The snapshots that are newer than this snapshot, and why they are not used. */
  readonly skipped: readonly SkippedSnapshot[];
  /** The evidence that this might be an old snapshot under a new name, if there is any. */
  readonly doubt?: SnapshotError | undefined;
}

/** A snapshot that is already downloaded, and the selector (`--snapshot`, `--before`) that has chosen it. */
interface PreparedSnapshot {
  readonly selector: SnapshotSelector;
  readonly snapshot: Snapshot;
}

/**
 * A recovery that can carry snapshots that were downloaded and verified before the operator typed the unseal
 * keys. Most functions pass it on as a plain `Recovery`, whose type does not show `prepared`. So to change a
 * recovery, always copy it with `{ ...recovery }`. If `prepared` gets lost, the snapshot is chosen and
 * downloaded again, and a newer snapshot than the checked one could be used.
 */
export interface PreparedRecovery extends Recovery {
  /**
   * The snapshots that `withSnapshot` reuses if it gets the same `--snapshot` and `--before` again. An entry
   * is only valid during the callback that has received its snapshot, because the temporary file is removed
   * afterwards.
   */
  readonly prepared?: readonly PreparedSnapshot[];
}

/**
 * Chooses and verifies a snapshot before the operator is prompted for unseal keys. `work` gets a copy of
 * `recovery` that remembers this snapshot. If `work` then asks `withSnapshot` for the same snapshot, it is
 * not downloaded again.
 */
export async function withPreparedSnapshot<Result>(
  recovery: PreparedRecovery,
  rules: ChoiceRules,
  work: (recovery: PreparedRecovery, snapshot: Snapshot) => Promise<Result>,
): Promise<Result> {
  let hasStarted = false;
  const startWork = (snapshot: Snapshot) => {
    hasStarted = true;
    const prepared = [...(recovery.prepared ?? []), { selector: rules, snapshot }];
    return work({ ...recovery, prepared }, snapshot);
  };
  // Choose the snapshot without unseal keys and without emergency kits. A kit can only be checked with its
  // recovery keys, which have not been typed yet.
  const withoutKeys = { ...recovery, unseal: { keys: [], kits: [] } };
  return await withSnapshot(withoutKeys, rules, startWork).catch(async (error: unknown) => {
    if (hasStarted || !hasCode(error, 'spool_failed')) throw error;
    // No temporary file can be written, but secrets can be read without such a file. So verify the snapshot
    // without keeping it. It is downloaded a second time when its secrets are read.
    return await withSnapshot(withoutKeys, { ...rules, openReader: () => IGNORE_RECORDS }, startWork);
  });
}

const IGNORE_RECORDS: RecordReader = { onRecord: () => undefined, finish: () => false };

/**
 * Chooses a snapshot, reads it from the first destination with an intact copy, and passes it to `work`.
 * Removes the snapshot's temporary file when `work` has finished.
 */
export async function withSnapshot<Result>(
  recovery: PreparedRecovery,
  rules: ChoiceRules,
  work: (snapshot: Snapshot) => Promise<Result>,
): Promise<Result> {
  const { print, spools } = recovery;
  // Reuse the snapshot if it was already chosen and verified before the operator typed the unseal keys.
  const prepared = recovery.prepared?.find(({ selector }) => isSameSelector(selector, rules));
  if (prepared) return await work(await finishPrepared(prepared.snapshot, recovery, rules));

  const survey = await surveyCandidates(recovery, rules);
  const faults: SnapshotError[] = [];
  for (const candidate of survey.candidates) {
    const isOlder = candidate.takenAt?.getTime() !== survey.latestTime?.getTime();
    if (isOlder && !canFallBack(faults, rules)) break;
    if (rules.requiresDamage) {
      const downloadError = faults.find((fault) => !isDamage(fault));
      if (isOlder && downloadError) throw downloadError;
      requireProvenDamage(candidate, survey, recovery.loaded.values.cluster.id);
    }

    const spool = rules.openReader ? undefined : await spools.open();
    try {
      const outcome = await tryCandidate(candidate, spool, recovery, rules);
      if (outcome instanceof SnapshotError) {
        faults.push(outcome);
        continue;
      }
      const doubt = await confirmIfDoubtful(outcome, survey, recovery, rules);
      return await work({ ...applyEmergencyKit(outcome, recovery), skipped: survey.skipped, doubt });
    } finally {
      // A failure to remove the temporary file is only printed, so that it does not hide the result of
      // `work`.
      await spool?.remove().catch((error: Error) => print(error.message));
    }
  }

  if (faults.length > 0 && survey.newerElsewhere) print(survey.newerElsewhere.message);
  // No copy could be used. If a copy is in an archive tier, such as S3 Glacier, report that error first: the
  // other copies might be damaged, so the operator needs to know how to retrieve the archived copy.
  throw faults.find(isInArchiveTier) ?? faults[0] ?? survey.newerElsewhere ?? notFoundError(rules);
}

/** What is known about the stored snapshots before any snapshot is downloaded. */
interface Survey extends CandidateList {
  /** When the latest candidate was taken. It is undefined without candidates, or if the time is unknown. */
  readonly latestTime: Date | undefined;
  /** The snapshots that are newer than the latest candidate, but cannot be used. */
  readonly skipped: readonly SkippedSnapshot[];
  /** The sign that another node or destination has a newer snapshot than any that this host can see. */
  readonly newerElsewhere: SnapshotError | undefined;
}

/** Lists the copies that can be tried, and prints a line for each newer snapshot that will not be used. */
async function surveyCandidates(recovery: Recovery, rules: ChoiceRules): Promise<Survey> {
  const candidateList = await findCandidates(recovery, rules);
  const { candidates, listed } = candidateList;
  refuseOtherCluster(recovery, candidates);

  const latestTime = candidates[0]?.takenAt;
  const skipped = latestTime ? findSkipped(listed, latestTime, recovery.host.clock.now()) : [];
  for (const { message } of skipped) recovery.print(`skipped ${message}`);

  const wantsLatest = !rules.before && !rules.snapshot;
  const newerElsewhere = wantsLatest ? await findNewerElsewhere(recovery, candidates[0], rules) : undefined;
  return { ...candidateList, latestTime, skipped, newerElsewhere };
}

/** Downloads and verifies one copy of a snapshot. If that fails, reports the error and returns it. */
async function tryCandidate(
  candidate: Candidate,
  spool: Spool | undefined,
  recovery: Recovery,
  { openReader, onFault }: ChoiceRules,
): Promise<Snapshot | SnapshotError> {
  const reader = openReader?.(candidate.name);
  try {
    return await fetchCandidate(candidate, recovery, { reader, spool });
  } catch (error) {
    const fault = explainFault(toExpectedError(error, recovery.signal), candidate);
    onFault?.(candidate, fault);
    recovery.print(`skipped ${fault.message}`);
    return fault;
  }
}

/** Whether an older snapshot can be tried, after the newer snapshots have failed with these faults. */
function canFallBack(faults: readonly SnapshotError[], { orOlder }: ChoiceRules): boolean {
  if (!orOlder) return false;
  // Falling back loses recent data. So do not fall back if a newer snapshot only lacks the right key, or has
  // to be retrieved from an archive tier first.
  const lacksKey = faults.some((fault) => hasCode(fault, 'no_identity', 'not_opened', 'wrong_unseal_keys'));
  return !lacksKey && !faults.some(isInArchiveTier);
}

function isSameSelector(a: SnapshotSelector, b: SnapshotSelector): boolean {
  return a.snapshot === b.snapshot && a.before?.getTime() === b.before?.getTime();
}

/**
 * Finishes a snapshot that was downloaded before the operator typed the unseal keys. Now that there are keys,
 * this reads the snapshot's records, checks for a forgery, and applies an emergency kit.
 */
async function finishPrepared(snapshot: Snapshot, recovery: Recovery, rules: ChoiceRules): Promise<Snapshot> {
  const { signal, unseal, print } = recovery;
  const reader = rules.openReader?.(snapshot.name);
  const readAll = async () => {
    // `finish` returns true if the reader needs another pass.
    while (reader?.finish(await verifyArchive(snapshot.read(signal), reader)));
  };
  await readAll().catch((error: unknown) => {
    throw explainFault(toExpectedError(error, signal), snapshot);
  });

  const forgerySign = isTrusted(snapshot, rules) ? undefined : findForgedSums(snapshot, unseal.keys);
  if (forgerySign && rules.isReadOnly) print(forgerySign.message);
  else if (forgerySign) await confirmOrThrow(recovery, forgerySign, `Use ${snapshot.name}?`);
  return { ...applyEmergencyKit(snapshot, recovery), doubt: snapshot.doubt ?? forgerySign };
}

/**
 * Whether the checks for a forgery are skipped. They are skipped if the operator has named the snapshot, or
 * if the snapshot's destination requires signatures.
 */
function isTrusted({ destination }: Snapshot, selector: SnapshotSelector): boolean {
  return selector.snapshot !== undefined || destination?.signatures !== undefined;
}

function isInArchiveTier(fault: SnapshotError): boolean {
  return fault.code === 'object_cold';
}

/**
 * Passes all records of the selected snapshot to a reader, and returns the snapshot and the reader. If a copy
 * of the snapshot is unusable, `createReader` is called again for the next copy.
 */
export async function readRecords<Reader extends RecordReader>(
  recovery: PreparedRecovery,
  rules: ChoiceRules,
  createReader: (name: string) => Reader,
): Promise<{ readonly snapshot: Snapshot; readonly reader: Reader }> {
  let reader: Reader;
  const openReader = (name: string) => {
    reader = createReader(name);
    return reader;
  };
  return await withSnapshot(recovery, { ...rules, openReader }, async (snapshot) => ({ snapshot, reader }));
}

function notFoundError({ snapshot, before }: SnapshotSelector): SnapshotError {
  const when = before ? ` before ${formatTime(before)}` : '';
  const fact = snapshot ? 'no destination has this snapshot' : `no snapshot found${when}`;
  return new SnapshotError('not_found', fact, {
    advice: 'run "vault-snapshotd list" to see which snapshots exist. For a file, write ./FILE',
  });
}

/**
 * Throws unless all candidates are from the configured cluster. If the configuration has no `cluster.id`,
 * they must all be from the same cluster.
 */
function refuseOtherCluster({ loaded }: Recovery, candidates: readonly Candidate[]): void {
  const clusterIds = candidates.flatMap(({ clusterId }) => clusterId ?? []);
  const expectedId = loaded.values.cluster.id ?? clusterIds[0];
  const otherId = clusterIds.find((id) => id !== expectedId);
  if (otherId)
    throw new SnapshotError('refused', `found a snapshot from cluster ${otherId}, not from ${expectedId}`, {
      advice: 'set "cluster.id" to the cluster that you want to recover, and check "addr"',
    });
}

/**
 * Downloads a candidate, and verifies every byte on its way to the temporary file (`spool`) or to `reader`.
 */
export async function fetchCandidate(
  { name, destination, takenAt, readManifests, read }: Candidate,
  { loaded, signal }: Recovery,
  { spool, reader }: { readonly spool?: Spool | undefined; readonly reader?: RecordReader | undefined },
): Promise<Snapshot> {
  const { identity } = loaded.values;
  const { onRecord } = reader ?? {};
  const { manifest, claim } = await readManifests(signal);
  const keep = spool && ((chunk: Uint8Array) => spool.append(chunk));
  const summary = await verifySnapshot(read(signal), { manifest, identity, keep, onRecord });
  spool?.end();
  if (summary === undefined) throw new SnapshotError('no_identity', 'is encrypted');

  const readAgain = (reading: AbortSignal) => spool?.tail(reading) ?? openArchive(read(reading), identity);
  // `finish` returns true if the reader needs another pass.
  while (reader?.finish(summary)) {
    const { sha256 } = await verifyArchive(readAgain(signal), reader);
    if (sha256 !== summary.sha256) throw new SnapshotError('storage_mismatch', 'changed while it was read');
  }

  return {
    name,
    destination,
    takenAt: takenAt ?? summary.meta.writtenAt,
    manifest,
    claim,
    summary,
    seal: summary.seal ?? (manifest && toSeal(manifest)),
    skipped: [],
    read: (reading) => requireContent(readAgain(reading), summary),
  };
}

function toSeal({ seal_type: type, seal_shares: shares, seal_threshold: threshold }: Manifest) {
  return { type, shares, threshold };
}

/**
 * Adds the destination and the snapshot's name to a fault. If the snapshot is damaged, this also replaces the
 * error's advice. The default advice is about taking a new snapshot from Vault, and does not fit a stored
 * snapshot.
 */
function explainFault(
  fault: SnapshotError,
  { name, destination }: Pick<Candidate, 'name' | 'destination'>,
): SnapshotError {
  const prefix = destination ? `${destination.storage.name}: ` : '';
  const message = `${prefix}${name}: ${fault.message.replace(prefix, '')}`;
  if (!isDamage(fault)) return fault.reworded({ message });
  return fault.reworded({ message, advice: 'use another copy, or an older snapshot with --before TIME' });
}

/**
 * Warns if the snapshot might be forged, or from a clone of the cluster. Then asks the operator if `rules`
 * require that (see the table at `ChoiceRules`), and throws unless the operator agrees. Returns the sign of a
 * forgery, if there is such a sign.
 */
async function confirmIfDoubtful(
  snapshot: Snapshot,
  { listed, newerElsewhere }: Survey,
  recovery: Recovery,
  rules: ChoiceRules,
): Promise<SnapshotError | undefined> {
  const { print, unseal } = recovery;
  const { name, manifest, destination } = snapshot;
  if (destination?.signatures && !manifest) print(`${name}: is not signed, so it might have been replaced`);

  const forgerySign = isTrusted(snapshot, rules)
    ? undefined
    : (findSignOfReplay(snapshot, listed) ?? findForgedSums(snapshot, unseal.keys));
  const cloneSign =
    rules.snapshot === undefined && !forgerySign ? findSignOfClone(snapshot, listed) : undefined;

  let objection: SnapshotError | undefined;
  if (forgerySign && !rules.isReadOnly) objection = forgerySign;
  else if (rules.mustConfirmOutdated && !rules.dryRun) objection = cloneSign ?? newerElsewhere;

  for (const sign of [newerElsewhere, forgerySign, cloneSign])
    if (sign && sign !== objection) print(sign.message);
  if (objection) await confirmOrThrow(recovery, objection, `Use ${name}?`);
  return forgerySign;
}

/**
 * Applies an emergency kit, so that the recovery keys open this auto-unseal snapshot without its KMS. Returns
 * the snapshot unchanged if no kit applies.
 */
function applyEmergencyKit(snapshot: Snapshot, { unseal, print }: Recovery): Snapshot {
  const { kit, seal, sealedRecords } = replaceKms(snapshot.summary, unseal);
  if (kit === undefined) return snapshot;
  print(`replacing the KMS with the emergency kit from ${kit.made_at.slice(0, 10)}`);
  const summary = { ...snapshot.summary, seal, sealedRecords, sealFingerprint: undefined };
  return { ...snapshot, summary, seal, kit };
}
