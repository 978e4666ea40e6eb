import * as v from 'valibot';
import { writeAuditLog } from '../../../base/host-log.ts';
import { formatBytes, formatCount } from '../../../base/units.ts';
import { getParsed } from '../../../core/vault/kv-access.ts';
import { ignoreCodes, ignoreFailure } from '../../../errors.ts';
import type { Candidate } from '../../../selection/candidates.ts';
import { fetchCandidate, type Snapshot } from '../../../selection/read-snapshot.ts';
import { readTimeline, readTimelineSince } from '../../../selection/read-timeline.ts';
import type { TimelineEntry } from '../../../selection/timeline.ts';
import type { TimelineWalk } from '../../../selection/timeline-walk.ts';
import type { MountHistory } from '../../barrier/mount-table.ts';
import { SecretReader } from '../../barrier/secret-reader.ts';
import type { Recovery } from '../../recovery.ts';
import { type LiveCluster, withNamespace } from '../live-cluster.ts';
import { decryptSnapshot, type SnapshotSecrets } from '../read-secrets.ts';
import type { SourceCheck } from './source-check.ts';

/** What a verified snapshot has at the wanted paths. */
export interface DecryptedSnapshot extends SnapshotSecrets {
  readonly snapshot: Snapshot;
  readonly reader: SecretReader;
}

/** The paths to read, with their namespace. Those of disabled engines are in both lists. */
export interface WantedPaths {
  readonly paths: readonly string[];
  readonly engines: readonly string[];
  /** With this, a secret has the value of its last version before this time. */
  readonly before?: Date | undefined;
}

/** What the steps of a search share. */
export interface SearchContext {
  readonly recovery: Recovery;
  readonly live: LiveCluster;
  readonly sources: SourceCheck;
  readonly history: HistoryReader;
}

/** Limits how much is read only to show more changes. */
export const READ_AHEAD = { snapshots: 24, bytes: 200_000_000 };

const MountUuids = v.nullish(v.record(v.string(), v.object({ uuid: v.optional(v.string()) })), {});
/** Vault shows every token the mounts in which it has some permission. */
const VisibleMountsResponse = v.object({ secret: MountUuids, auth: MountUuids });

/**
 * Decrypts the wanted paths in one snapshot after the other, latest first. It follows each engine by its UUID,
 * so that after `vault secrets move`, older snapshots show its secrets under the new path, too.
 */
export class HistoryReader implements MountHistory {
  /** The latest known path of each mount, by its UUID: from Vault, or from the snapshots that were read so far. */
  readonly laterPaths = new Map<string, string>();
  readonly replacedMounts = new Set<string>();
  /** The new path of each mount that was moved after one of those snapshots, by its old path. */
  readonly moves = new Map<string, string>();
  readonly #recovery: Recovery;
  readonly #walk: TimelineWalk;
  readonly #wanted: WantedPaths;

  private constructor(recovery: Recovery, walk: TimelineWalk, wanted: WantedPaths) {
    this.#recovery = recovery;
    this.#walk = walk;
    this.#wanted = wanted;
  }

  static async open(
    recovery: Recovery,
    live: LiveCluster,
    walk: TimelineWalk,
    wanted: WantedPaths,
  ): Promise<HistoryReader> {
    const history = new HistoryReader(recovery, walk, wanted);
    const mounts = await ignoreCodes(
      getParsed(live, 'sys/internal/ui/mounts', VisibleMountsResponse),
      'vault_denied',
    );
    const authMethods = Object.entries(mounts?.auth ?? {}).map(
      ([path, mount]) => [`auth/${path}`, mount] as const,
    );
    for (const [path, { uuid }] of [...Object.entries(mounts?.secret ?? {}), ...authMethods]) {
      const fullPath = withNamespace(live, path);
      // In a snapshot that the operator has named, an engine that was moved away keeps its old path.
      const isFollowed =
        !walk.request.snapshot || wanted.paths.some((wantedPath) => wantedPath.startsWith(fullPath));
      if (uuid && isFollowed) history.laterPaths.set(uuid, fullPath);
    }
    return history;
  }

  /** Lets the next snapshot show each mount under the path that it had then. */
  forgetMoves(): void {
    this.laterPaths.clear();
    this.replacedMounts.clear();
  }

  /** Decrypts the snapshot with which the search begins, and throws unless it is authentic. */
  async readFirst(verified: Snapshot) {
    const options = { ...this.#wanted, mountHistory: this };
    const { snapshot, reader, clusterId } = await decryptSnapshot(this.#recovery, verified, options);
    return { snapshot, reader, clusterId, takenAt: snapshot.takenAt, secrets: await this.#collect(reader) };
  }

  /** Yields this snapshot, and then each intact one before it. */
  async *readFrom(first: DecryptedSnapshot): AsyncGenerator<DecryptedSnapshot> {
    yield first;
    yield* this.#readEach(first.takenAt, (candidate, onBytes) => this.#readWhole(candidate, onBytes));
  }

  /** Reads the first intact snapshot from this time on, if there is any. */
  async readNext(time: Date): Promise<DecryptedSnapshot | undefined> {
    const next = await this.#walk.readNext(this.#recovery, time, (candidate) => this.#readSingle(candidate));
    return next && { ...next, secrets: await this.#collect(next.reader) };
  }

  /** Yields the readable snapshots after `chosen` up to `READ_AHEAD`, then `chosen`, and then the one before it. */
  async *readAround(chosen: DecryptedSnapshot): AsyncGenerator<DecryptedSnapshot> {
    const recovery = this.#recovery;
    const { takenAt: time, snapshot } = chosen;
    // If the chosen snapshot is a file, no others are listed, because the destinations might be unreachable.
    const since = snapshot.destination && (await readTimelineSince(recovery, time));
    const later = since?.entries.filter(({ takenAt }) => takenAt > time) ?? [];
    let readCount = 0;
    let bytes = 0;
    for (const entry of later.slice(0, READ_AHEAD.snapshots)) {
      const contents = bytes < READ_AHEAD.bytes && (await this.#tryToRead(entry));
      if (!contents) continue;
      readCount += 1;
      bytes += contents.snapshot.summary.meta.stateBytes;
      yield contents;
    }
    if (!since || readCount < later.length)
      recovery.print('not all later snapshots were read, so the plan might not show every change');
    yield chosen;

    const [entry] = since ? (await readTimeline(recovery, { before: time })).entries : [];
    const previous = entry && (await this.#tryToRead(entry));
    if (previous) yield previous;
  }

  /** Returns the UUID of the engine with this path in a snapshot, or without one, in Vault. */
  findEngineUuid(fullPath: string, contents?: DecryptedSnapshot): string | undefined {
    const uuids = contents ? [...contents.reader.mounts.keys()] : [...this.laterPaths.keys()];
    return uuids.find((uuid) => fullPath.startsWith(this.laterPaths.get(uuid)!));
  }

  async #tryToRead({ candidates }: TimelineEntry): Promise<DecryptedSnapshot | undefined> {
    for (const candidate of candidates) {
      const contents = await ignoreFailure(this.#readSingle(candidate), this.#recovery.signal);
      if (contents) return { ...contents, secrets: await this.#collect(contents.reader) };
    }
    return undefined;
  }

  #readSingle(candidate: Candidate) {
    const { host, progress } = this.#recovery;
    writeAuditLog(`reads ${this.#wanted.paths.join(', ')} from ${candidate.name}`, host);
    return progress.track(`reading ${candidate.name}`, (onProgress) =>
      this.#readWhole(candidate, (bytes) => onProgress(bytes, candidate.size)),
    );
  }

  async #readWhole(candidate: Candidate, onBytes: (bytes: number) => void) {
    const reader = this.#createReader({ stopsEarly: false });
    const snapshot = await fetchCandidate(candidate, this.#recovery, { reader, onBytes });
    return { snapshot, reader, takenAt: snapshot.takenAt };
  }

  /**
   * Yields the items in each snapshot, but stops reading a snapshot when all paths are found. So it is not
   * verified, and its values must not be written to Vault.
   */
  skim(before?: Date): AsyncIterable<SnapshotSecrets & { readonly name: string }> {
    return this.#readEach(before, async (candidate, onBytes) => {
      const reader = this.#createReader({ stopsEarly: true });
      await fetchCandidate(candidate, this.#recovery, { reader, onBytes }).catch((error: unknown) => {
        // The reader throws on purpose, to end the download.
        if (!reader.isComplete()) throw error;
      });
      return { name: candidate.name, reader, takenAt: candidate.takenAt ?? this.#recovery.host.clock.now() };
    });
  }

  #createReader({ stopsEarly }: { readonly stopsEarly: boolean }): SecretReader {
    return new SecretReader({
      ...this.#wanted,
      unseal: this.#recovery.unseal,
      mountHistory: this,
      stopsEarly,
    });
  }

  async *#readEach<Result extends { readonly reader: SecretReader }>(
    before: Date | undefined,
    read: (candidate: Candidate, onBytes: (bytes: number) => void) => Promise<Result>,
  ) {
    const recovery = this.#recovery;
    await this.#walk.extend(recovery);
    const entries = this.#walk.timeline.entries.filter(
      ({ takenAt, candidates }) => candidates.length > 0 && (!before || takenAt < before),
    );
    if (entries.length > 0) {
      const range = `${entries.at(-1)!.takenAt.toISOString()} to ${entries[0]!.takenAt.toISOString()}`;
      const paths = this.#wanted.paths.join(', ');
      writeAuditLog(
        `reads ${paths} from ${formatCount(entries.length, 'snapshot')}, ${range}`,
        recovery.host,
      );
    }

    const totalBytes = entries.reduce((sum, { candidates }) => sum + candidates[0]!.size, 0);
    if (entries.length > 0) {
      const amount = `${formatCount(entries.length, before ? 'older snapshot' : 'snapshot')} (${formatBytes(totalBytes)})`;
      recovery.print(`searching up to ${amount} for ${this.#wanted.paths.join(', ')}`);
    }
    let doneBytes = 0;
    // The caller can start a step of its own in between, which is then shown instead.
    const { onProgress, end } = recovery.progress.start('searching older snapshots', 'background');
    const readCopy = async (candidate: Candidate) => {
      const result = await read(candidate, (bytes) => onProgress(doneBytes + bytes, totalBytes));
      doneBytes += candidate.size;
      return result;
    };
    try {
      for await (const result of this.#walk.readEach(recovery, readCopy, before))
        yield { ...result, secrets: await this.#collect(result.reader) };
    } finally {
      end();
    }
  }

  /**
   * Notes the paths of a snapshot's mounts, and returns its items. Policies also protect names, so an item is left
   * out if the operator cannot list its folder in Vault, unless they have named the item or its disabled engine.
   */
  async #collect(reader: SecretReader): Promise<SnapshotSecrets['secrets']> {
    reader.requireReadable();
    for (const [uuid, path] of reader.mounts) {
      const laterPath = this.laterPaths.get(uuid) ?? path;
      this.laterPaths.set(uuid, laterPath);
      if (laterPath !== path && !this.moves.has(path)) this.moves.set(path, laterPath);
    }

    const { paths, engines } = this.#wanted;
    const visible = new Map(reader.found);
    for (const path of reader.found.keys()) {
      const isNamed = paths.includes(path) || engines.some((engine) => path.startsWith(engine));
      if (!isNamed && (await this.#recovery.canList?.(path)) === false) visible.delete(path);
    }
    return visible;
  }
}
