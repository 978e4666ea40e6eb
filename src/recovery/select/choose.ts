// This folder decides which stored snapshot a recovery uses, and reads it. Start with `withSnapshot` in this
// file. A snapshot can have a *copy* at each destination, and each copy that a recovery can try is a
// *candidate*. The first candidate that passes verification is used. It is kept in the spool.
//
// Two things must stay true. Newer snapshots are never skipped silently. And a snapshot that might be an old
// snapshot that an attacker has stored under a new name is only used after a confirmation.
//
// - `candidates.ts` lists the candidates, and `usable.ts` says which snapshots qualify and why others are
//   skipped.
// - `warning-signs.ts` detects a snapshot that might be forged, or from a clone of the cluster.
// - `deletion-warning.ts` detects that the latest snapshot is from after a mass deletion.
// - `proven-damage.ts` decides whether an unattended recovery can fall back to an older snapshot.
// - `newer-elsewhere.ts` and `unseen-leader.ts` detect that another node might have a more recent snapshot.
//   They use `live-canary.ts` and `on-schedule.ts`.
// - `missing-copies.ts` selects the snapshots that the `copy` command copies to a destination.

import { formatTime } from '../../base/units.ts';
import { formatMessage, hasCode, ignoreCodes, SnapshotError, toExpectedError } from '../../errors.ts';
import { type ArchiveSummary, verifyArchive } from '../../snapshot/archive/archive.ts';
import { requireKnownContents } from '../../snapshot/archive/unknown-contents.ts';
import type { EmergencyKit } from '../../snapshot/barrier/emergency-kit.ts';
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
import { findSignOfClone, findSignOfReplay } from './warning-signs.ts';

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
  readonly orOlder?: boolean;
  /**
   * Whether a snapshot is only used if every newer snapshot is proven damaged. It is not enough that a newer
   * snapshot is unreadable or untrusted. This restricts `orOlder` for a bootstrap that nobody supervises.
   */
  readonly requiresDamage?: boolean;

  /**
   * Whether the command is read-only. Such a command prints the signs of a forged snapshot, but does not ask
   * for a confirmation.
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
  /** Whether the command also works without a temporary file. Each `read` then downloads the snapshot. */
  readonly isSpoolOptional?: boolean;
}

/** `finish` returns true if it needs to see all records once more. */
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
  readonly skipped: readonly SkippedSnapshot[];
  /** What a sign of a forgery leads to. Some signs only show once there are keys. */
  readonly forgeryCheck: 'skip' | 'warn' | 'ask';
  /** The evidence that this might be an old snapshot under a new name, if there is any. */
  readonly doubt?: SnapshotError | undefined;
}

/**
 * Chooses a snapshot, reads it from the first destination with an intact copy, and passes it to `work`.
 * The snapshot can only be read until `work` has finished. This uses no unseal keys: see `../unlock.ts`.
 */
export async function withSnapshot<Result>(
  recovery: Recovery,
  rules: ChoiceRules,
  work: (snapshot: Snapshot) => Promise<Result>,
): Promise<Result> {
  const { print, spools } = recovery;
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

    const spool = await (rules.isSpoolOptional ? ignoreCodes(spools.open(), 'spool_failed') : spools.open());
    try {
      const outcome = await tryCandidate(candidate, spool, recovery, rules);
      if (outcome instanceof SnapshotError) {
        faults.push(outcome);
        continue;
      }
      const snapshot = { ...outcome, skipped: survey.skipped, forgeryCheck: forgeryCheckOf(outcome, rules) };
      return await work({ ...snapshot, doubt: await confirmIfDoubtful(snapshot, survey, recovery, rules) });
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

interface Survey extends CandidateList {
  readonly latestTime: Date | undefined;
  readonly skipped: readonly SkippedSnapshot[];
  /** The sign that another node or destination has a newer snapshot than any that this host can see. */
  readonly newerElsewhere: SnapshotError | undefined;
}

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

async function tryCandidate(
  candidate: Candidate,
  spool: Spool | undefined,
  recovery: Recovery,
  { isSpoolOptional, onFault }: ChoiceRules,
): Promise<Snapshot | SnapshotError> {
  const fetchInto = (target: Spool | undefined) =>
    recovery.progress.track(`reading ${candidate.name}`, (onProgress) =>
      fetchCandidate(candidate, recovery, {
        spool: target,
        onBytes: (bytes) => onProgress(bytes, candidate.size),
      }),
    );
  try {
    return await fetchInto(spool).catch(async (error: unknown) => {
      if (!isSpoolOptional || !hasCode(error, 'spool_failed')) throw error;
      if (spool) await ignoreCodes(spool.remove(), 'spool_failed');
      return await fetchInto(undefined);
    });
  } catch (error) {
    const fault = explainFault(toExpectedError(error, recovery.signal), candidate);
    onFault?.(candidate, fault);
    recovery.print(`skipped ${fault.message}`);
    return fault;
  }
}

function canFallBack(faults: readonly SnapshotError[], { orOlder }: ChoiceRules): boolean {
  if (!orOlder) return false;
  // Falling back loses recent data. So do not fall back if a newer snapshot only lacks the right key, or has
  // to be retrieved from an archive tier first.
  return !faults.some((fault) => hasCode(fault, 'no_identity') || isInArchiveTier(fault));
}

/** A snapshot is trusted if the operator has named it, or if its destination requires signatures. */
function forgeryCheckOf({ destination }: Snapshot, rules: ChoiceRules): Snapshot['forgeryCheck'] {
  if (rules.snapshot !== undefined || destination?.signatures !== undefined) return 'skip';
  return rules.isReadOnly ? 'warn' : 'ask';
}

function isInArchiveTier(fault: SnapshotError): boolean {
  return fault.code === 'object_cold';
}

export async function readRecords(recovery: Recovery, snapshot: Snapshot, reader: RecordReader) {
  requireKnownContents(snapshot.name, snapshot.summary.unknownContents);
  try {
    await passRecords(recovery, snapshot, reader);
  } catch (error) {
    throw explainFault(toExpectedError(error, recovery.signal), snapshot);
  }
}

/** Passes all records to the reader, as often as it needs them. Unlike `readRecords`, this explains no errors. */
export async function passRecords({ signal, progress }: Recovery, snapshot: Snapshot, reader: RecordReader) {
  const { onRecord } = reader;
  await progress.track(`searching ${snapshot.name}`, async (onProgress) => {
    while (reader.finish(await verifyArchive(snapshot.read(signal), { onRecord, onProgress })));
  });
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

interface FetchOptions {
  readonly spool?: Spool | undefined;
  readonly reader?: RecordReader | undefined;
  onBytes(bytes: number): void;
}

/** Downloads a candidate, and verifies every byte on its way to the spool or to `reader`. */
export async function fetchCandidate(
  { name, destination, takenAt, readManifests, read }: Candidate,
  { loaded, signal }: Recovery,
  { spool, reader, onBytes }: FetchOptions,
): Promise<Snapshot> {
  const { identity } = loaded.values;
  const { onRecord } = reader ?? {};
  const { manifest, claim } = await readManifests(signal);
  // A reader can stop early, before the archive itself shows that it has unknown contents.
  if (reader) requireKnownContents(name, manifest?.unknown_contents);
  const keep = spool && ((chunk: Uint8Array) => spool.append(chunk));
  const summary = await verifySnapshot(read(signal), { manifest, identity, keep, onRecord, onBytes });
  spool?.end();
  if (summary === undefined) throw new SnapshotError('no_identity', 'is encrypted');

  const readAgain = (reading: AbortSignal) => spool?.tail(reading) ?? openArchive(read(reading), identity);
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
    forgeryCheck: 'ask',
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
  const location = destination ? { subject: destination.storage.name, path: name } : { subject: name };
  const located = fault.reworded({ ...location, message: formatMessage(fault, location.subject) });
  if (!isDamage(fault)) return located;
  return located.reworded({ advice: 'use another copy, or an older snapshot with --before TIME' });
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
  const { print } = recovery;
  const { name, manifest, destination, forgeryCheck } = snapshot;
  if (destination?.signatures && !manifest) print(`${name}: is not signed, so it might have been replaced`);

  const forgerySign = forgeryCheck === 'skip' ? undefined : findSignOfReplay(snapshot, listed);
  const cloneSign =
    rules.snapshot === undefined && !forgerySign ? findSignOfClone(snapshot, listed) : undefined;

  let objection: SnapshotError | undefined;
  if (forgerySign && forgeryCheck === 'ask') objection = forgerySign;
  else if (rules.mustConfirmOutdated && !rules.dryRun) objection = cloneSign ?? newerElsewhere;

  for (const sign of [newerElsewhere, forgerySign, cloneSign])
    if (sign && sign !== objection) print(sign.message);
  if (objection) await confirmOrThrow(recovery, objection, `Use ${name}?`);
  return forgerySign;
}
