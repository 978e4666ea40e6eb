// Lists the snapshots in a restic repository. Each object of the daemon is one restic snapshot, which is
// marked with a tag, and has more tags for the object's key and size, and for the ID of its upload.

import * as v from 'valibot';
import { Semaphore } from '../../base/async/parallel.ts';
import { anySignal, withTimeout } from '../../base/async/timeout.ts';
import { fieldOf } from '../../base/fields.ts';
import type { ObjectKey } from '../../base/object-key.ts';
import { parse, parseJson } from '../../base/schema.ts';
import { SnapshotError } from '../../errors.ts';
import { type Dialect, type ResticProgram, runRestic } from './program.ts';

const OWNER_TAG = 'vault-snapshotd';
const KEY_TAG_PREFIX = 'key=';
const SIZE_TAG_PREFIX = 'size=';
const UPLOAD_TAG_PREFIX = 'upload=';

/** A listing is reused for this long, because restic takes up to a second for each listing. */
const MAX_CACHE_AGE_MS = 1_000;
/**
 * If a listing takes longer than this, the repository is either large or unreachable. A second command then
 * tests the connection.
 */
const SLOW_LISTING_MS = 10_000;
const OPEN_TIMEOUT_MS = 25_000;

export interface ResticSnapshot {
  readonly id: string;
  /** The key of the object. It is undefined if the snapshot belongs to another backup. */
  readonly name: string | undefined;
  readonly size: number;
  readonly modifiedAt: Date;
  readonly note: string;
  /** The random ID of the upload. It is undefined if the snapshot has no such tag. */
  readonly uploadId: string | undefined;
  readonly isByRustic: boolean;
}

/** A cached result of the list command. Its times are from `performance.now()`. */
interface Listing {
  readonly startedAtMs: number;
  readonly endedAtMs: number;
  readonly snapshots: readonly ResticSnapshot[];
}

export function tagsFor(key: ObjectKey, size: number, uploadId: string): readonly string[] {
  return [
    OWNER_TAG,
    `${KEY_TAG_PREFIX}${key}`,
    `${SIZE_TAG_PREFIX}${size}`,
    `${UPLOAD_TAG_PREFIX}${uploadId}`,
  ];
}

/** Runs one listing at a time, and briefly caches its result. */
export class ResticSnapshotList {
  readonly #dialect: Dialect;
  readonly #prepareProgram: () => Promise<ResticProgram>;
  readonly #listingLock = new Semaphore(1);
  #cached: Listing | undefined;
  #changedAtMs = 0;

  constructor(dialect: Dialect, prepareProgram: () => Promise<ResticProgram>) {
    this.#dialect = dialect;
    this.#prepareProgram = prepareProgram;
  }

  /** Returns all snapshots, including those of other backups, latest first. */
  all(signal: AbortSignal): Promise<readonly ResticSnapshot[]> {
    return this.#listingLock.run(signal, async () => {
      const startedAtMs = performance.now();
      if (this.#cached && this.#isFresh(this.#cached, startedAtMs)) return this.#cached.snapshots;

      const snapshots = parseSnapshots(await this.#runListCommand(signal));
      this.#cached = { startedAtMs, endedAtMs: performance.now(), snapshots };
      return snapshots;
    });
  }

  /**
   * Returns the snapshots of one object. There is usually at most one. While the object is being replaced,
   * there are two, and the first snapshot has the new content.
   */
  async withKey(key: ObjectKey, signal: AbortSignal): Promise<readonly ResticSnapshot[]> {
    return (await this.all(signal)).filter(({ name }) => name === key);
  }

  /** Call this after changing the repository, so that no listing that has started earlier is reused. */
  invalidate(): void {
    this.#changedAtMs = performance.now();
  }

  #isFresh({ startedAtMs, endedAtMs }: Listing, nowMs: number): boolean {
    return startedAtMs >= this.#changedAtMs && endedAtMs >= nowMs - MAX_CACHE_AGE_MS;
  }

  /**
   * Returns the output of the list command. restic waits for minutes if the repository is unreachable. So if
   * the listing is slow, a second command tries to open the repository, and its failure aborts the listing.
   */
  async #runListCommand(callerSignal: AbortSignal): Promise<string> {
    const { listArgs, openArgs } = this.#dialect;
    const program = await this.#prepareProgram();
    const stop = new AbortController();
    const signal = anySignal([callerSignal, stop.signal]);

    const timeoutError = () => new SnapshotError('storage_unavailable', 'the repository does not respond');
    const openRepository = (openSignal: AbortSignal) => runRestic(program, openArgs, openSignal);
    const checkConnection = () =>
      withTimeout(signal, OPEN_TIMEOUT_MS, timeoutError, openRepository).catch((error: unknown) =>
        stop.abort(error),
      );
    const checkTimer = setTimeout(checkConnection, SLOW_LISTING_MS);

    try {
      return await runRestic(program, listArgs, signal).catch((error: unknown) => {
        // rustic takes no locks, so another process can delete a snapshot during the listing. Retry once.
        if (fieldOf(error, 'code') !== 'RusticFileNotFound') throw error;
        return runRestic(program, listArgs, signal);
      });
    } finally {
      clearTimeout(checkTimer);
      stop.abort();
    }
  }
}

const SnapshotListSchema = v.array(
  v.object({
    id: v.pipe(v.string(), v.hexadecimal()),
    time: v.pipe(
      v.string(),
      v.transform((time) => new Date(time)),
      v.date(),
    ),
    tags: v.nullish(v.array(v.string()), []),
    /** restic has no field for a description, so the driver passes the note as an exclude pattern. */
    excludes: v.nullish(v.array(v.string()), []),
    /** With rustic, the driver passes the note as the snapshot's description. */
    description: v.nullish(v.string(), ''),
    /** restic only lists this since version 0.16. */
    program_version: v.nullish(v.string(), ''),
  }),
);

function parseSnapshots(output: string): readonly ResticSnapshot[] {
  const invalidListError = (reason: string) =>
    new SnapshotError('storage_failed', `invalid list of snapshots: ${reason}`);
  const snapshots = parse(SnapshotListSchema, parseJson(output), invalidListError).map((json) => {
    const { id, time, tags, excludes, description, program_version } = json;
    const tagValue = (tagPrefix: string) =>
      tags.find((tag) => tag.startsWith(tagPrefix))?.slice(tagPrefix.length);
    return {
      id,
      name: tags.includes(OWNER_TAG) && tagValue(SIZE_TAG_PREFIX) ? tagValue(KEY_TAG_PREFIX) : undefined,
      size: Number(tagValue(SIZE_TAG_PREFIX)),
      modifiedAt: time,
      note: excludes[0] ?? description,
      uploadId: tagValue(UPLOAD_TAG_PREFIX),
      isByRustic: program_version.startsWith('rustic'),
    };
  });
  return snapshots.sort((a, b) => b.modifiedAt.getTime() - a.modifiedAt.getTime());
}
