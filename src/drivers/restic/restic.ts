// The driver for a restic repository. It runs either restic or rustic, and stores each object as one
// *restic snapshot* with a single file. Tags hold the object's key and size, and a random ID of the upload.
// Other backups in the same repository are neither listed nor deleted.
//
// Each restic snapshot also has a *note*, a string that the listing shows. For most objects, it is a random
// ID that identifies the upload. For a manifest, it is a copy of the content. So a single command lists all
// snapshots and reads all manifests, even if the data is in an archive tier.
//
// - `settings.ts` has the configuration keys, and builds the program's arguments and environment.
// - `program.ts` runs the program.
// - `snapshot-list.ts` lists the restic snapshots, and caches that list.
// - `rustic.ts` has what differs for rustic, and `rustic-archive.ts` names the files to restore from an
//   archive tier.

import { randomUUID } from 'node:crypto';
import type { FileHandle } from 'node:fs/promises';
import { Semaphore } from '../../base/async/parallel.ts';
import { NEVER_ABORTED, timedOut, withTimeout } from '../../base/async/timeout.ts';
import { fieldOf } from '../../base/fields.ts';
import { measureDisk } from '../../base/file-system.ts';
import { keyPrefix, type ObjectKey } from '../../base/object-key.ts';
import { DAY_MS, WEEK_MS } from '../../base/units.ts';
import { manifestFolder } from '../../core/snapshot/name.ts';
import { type Spool, SpoolDirectory } from '../../core/snapshot/spool.ts';
import type { Driver, DriverDefinition, DriverDeps, PutOptions } from '../../core/storage/contract.ts';
import { existsError } from '../../core/storage/errors.ts';
import { SnapshotError } from '../../errors.ts';
import { RESTIC_ERRORS } from './errors.ts';
import { changeRestic, EXTRA_FILE, type ResticProgram, readRestic } from './program.ts';
import { explainArchived } from './rustic-archive.ts';
import { dialectOf, localDirectoryOf, prepareProgram, RESTIC_KEYS, type ResticSettings } from './settings.ts';
import { type ResticSnapshot, ResticSnapshotList, tagsFor } from './snapshot-list.ts';

export const restic: DriverDefinition<typeof RESTIC_KEYS> = {
  kind: 'restic',
  block: 'restic_storage',
  keys: RESTIC_KEYS,
  usesHostClock: true,
  location: ({ repository, host }) => [repository, host],
  prefix: ({ host }) => keyPrefix(host),
  errors: RESTIC_ERRORS,
  open: openRestic,
};

const CLEANUP_TIMEOUT_MS = 10_000;
/**
 * A note with this prefix has the content of its object. Snapshot data is never stored like that, because
 * restic gets the note as an argument, which other users can see.
 */
const CONTENT_NOTE_PREFIX = 'content=';
/** The note for a manifest of this size still fits into an argument, which Linux limits to 128 KiB. */
const MAX_INLINE_MANIFEST_BYTES = 64 * 1024;

async function openRestic(settings: ResticSettings, deps: DriverDeps): Promise<Driver> {
  const { repository, hot_repository: hotRepository, host } = settings;
  const dialect = dialectOf(settings);
  const directory = localDirectoryOf(repository);
  const spools = new SpoolDirectory(() => deps.stateDirectory(), deps.processes);
  /**
   * Lets only one upload, deletion or prune run at a time. restic cannot refuse a key that exists, so two
   * concurrent uploads could both find the same key free, and both store it.
   */
  const changeLock = new Semaphore(1);
  const snapshotList = new ResticSnapshotList(dialect, () => prepareProgram(settings, deps));
  let nextPruneAtMs = 0;

  async function runChange(
    args: readonly string[],
    signal: AbortSignal,
    { stdin, extraFile, idleTimeoutMs }: ChangeOptions = {},
  ): Promise<void> {
    const program = { ...(await prepareProgram(settings, deps)), extraFile: extraFile?.fd, idleTimeoutMs };
    // The program opens the extra file by its path, so its user needs permission to read it.
    if (program.user) await extraFile?.chown(program.user.uid, program.user.gid);
    // restic buffers its uploads in the state directory, because /tmp might be small or read-only.
    const tmpdirEnv = program.user ? {} : { TMPDIR: await deps.stateDirectory() };
    try {
      await changeRestic({ ...program, env: { ...program.env, ...tmpdirEnv } }, args, signal, stdin);
    } finally {
      // Drop the cached listing even if the command has failed, because it might still have changed the
      // repository.
      snapshotList.invalidate();
    }
  }

  async function backUp(
    { key, size, uploadId, note }: Backup,
    stdin: number | undefined,
    signal: AbortSignal,
  ): Promise<void> {
    const tags = tagsFor(key, size, uploadId).flatMap((tag) => ['--tag', tag]);
    const args = [...dialect.backupArgs(fileNameOf(key)), '--host', host, ...tags];
    if ('flag' in dialect.note) return await runChange([...args, dialect.note.flag, note], signal, { stdin });

    // rustic reads the note from a file.
    const spool = await spools.open();
    try {
      await spool.append(Buffer.from(note));
      await using extraFile = await spool.reopen();
      await runChange([...args, dialect.note.fileFlag, EXTRA_FILE], signal, { stdin, extraFile });
    } finally {
      await spool.remove();
    }
  }

  /**
   * Returns the size up to which an object is also copied into the note of its restic snapshot. The listing
   * shows the notes, so reading such an object needs no download. Usually, only manifests are copied. If
   * rustic has a hot repository, all files in `manifests/` are copied, such as the catalog, because the
   * daemon must be able to read them while the repository's data is in an archive tier.
   */
  function maxInlineBytes(key: ObjectKey, role: PutOptions['role']): number {
    const isMetadata = key.startsWith(manifestFolder(keyPrefix(host)));
    if (hotRepository !== undefined && isMetadata) return Number.POSITIVE_INFINITY;
    return role === 'manifest' ? MAX_INLINE_MANIFEST_BYTES : 0;
  }

  /** Removes restic snapshots. Their data stays in the repository until it is pruned. */
  const forget = async (snapshots: readonly ResticSnapshot[], signal: AbortSignal) => {
    if (snapshots.length > 0) await runChange(['forget', ...snapshots.map(({ id }) => id)], signal);
  };

  /**
   * Removes the restic snapshot of a failed upload, because restic might have stored it in spite of an error
   * or an interruption. This also runs during a shutdown, and never rejects. It finds the restic snapshot by
   * the upload's ID, so that it never removes an identical object from another upload.
   */
  async function tryToUndoUpload(key: ObjectKey, uploadId: string): Promise<void> {
    const timeoutError = () => timedOut('cannot remove the failed upload');
    const undo = async (signal: AbortSignal) => {
      const snapshots = await snapshotList.withKey(key, signal);
      await forget(
        snapshots.filter((snapshot) => snapshot.uploadId === uploadId),
        signal,
      );
    };
    await withTimeout(NEVER_ABORTED, CLEANUP_TIMEOUT_MS, timeoutError, undo).catch(() => undefined);
  }

  async function* dump(id: string, key: ObjectKey, signal: AbortSignal): AsyncIterable<Uint8Array> {
    // Read without restic's local cache, because cached data would hide damage in the repository.
    const program = await prepareProgram(settings, deps, { useCache: false });
    try {
      yield* readRestic(program, dialect.dumpArgs(id, fileNameOf(key)), signal);
    } catch (error) {
      const isArchived = ARCHIVED_ERROR_NAMES.includes(fieldOf(error, 'code'));
      if (isArchived && dialect.name === 'rustic')
        throw await explainArchived(program, repository, id, signal);
      throw error;
    }
  }

  /**
   * Whether rustic has stored a snapshot in the last week, and so might be running on another node. rustic
   * takes no locks, so `restic prune` would delete the data that it is uploading.
   */
  function mightRusticBeUploading(snapshots: readonly ResticSnapshot[]): boolean {
    const sinceMs = deps.processes.now().getTime() - WEEK_MS;
    return snapshots.some(({ isByRustic, modifiedAt }) => isByRustic && modifiedAt.getTime() > sinceMs);
  }

  return {
    // `Storage` need not time out calls, because `readRestic` already stops a program that is silent for too
    // long. Besides, an upload can continue long after restic has read the last byte.
    idleTimeoutMs: Number.POSITIVE_INFINITY,
    locate: (key) => `${repository}#${key}`,

    /**
     * Uploads an object. restic reads it from a complete local file, not from a pipe. If the daemon were
     * killed, the pipe would end early, and restic would store the truncated data as a snapshot.
     */
    async put(key, source, { role, replaces = false, sent, file }, signal) {
      const copy = file ? undefined : await spools.open();
      let input: FileHandle | undefined;
      let releaseLock: (() => void) | undefined;
      try {
        const content = await consumeSource(source, copy, maxInlineBytes(key, role));
        await file?.complete(signal);
        input = await (file?.open() ?? copy?.reopen());

        releaseLock = await changeLock.take(signal);
        const previous = await snapshotList.withKey(key, signal);
        if (previous.length > 0 && !replaces) throw existsError();

        const uploadId = randomUUID();
        const note = content
          ? `${CONTENT_NOTE_PREFIX}${content.toString('base64url')}`
          : `upload=${uploadId}`;
        try {
          await backUp({ key, size: sent.size, uploadId, note }, input?.fd, signal);
          // Another process might have stored the same key in the meantime.
          const hasOtherUpload = (await snapshotList.withKey(key, signal)).some(
            (snapshot) => snapshot.note !== note,
          );
          if (hasOtherUpload && !replaces) throw existsError();
        } catch (error) {
          await tryToUndoUpload(key, uploadId);
          throw error;
        }

        // Remove the replaced restic snapshots. An append-only repository refuses that, which does not
        // matter, because reads use the latest restic snapshot with this key.
        if (replaces) await forget(previous, signal).catch(() => undefined);
      } finally {
        releaseLock?.();
        await input?.close();
        await copy?.remove();
      }
    },

    async *list(_prefix, signal) {
      const seenKeys = new Set<string>();
      for (const { name, size, modifiedAt } of await snapshotList.all(signal)) {
        if (name === undefined || seenKeys.has(name)) continue;
        seenKeys.add(name);
        yield { name, size, modifiedAt };
      }
    },

    async *read(key, signal) {
      const [snapshot] = await snapshotList.withKey(key, signal);
      if (!snapshot) throw new SnapshotError('not_found', 'does not exist');
      if (snapshot.note.startsWith(CONTENT_NOTE_PREFIX))
        yield Buffer.from(snapshot.note.slice(CONTENT_NOTE_PREFIX.length), 'base64url');
      else yield* dump(snapshot.id, key, signal);
    },

    async stat(key, signal) {
      const [snapshot] = await snapshotList.withKey(key, signal);
      return snapshot && { size: snapshot.size, modifiedAt: snapshot.modifiedAt };
    },

    delete: (key, signal) =>
      changeLock.run(signal, async () => forget(await snapshotList.withKey(key, signal), signal)),

    /**
     * Prunes the repository, unless that has succeeded in the last day. restic locks the whole repository
     * while it prunes. rustic only marks unused data, and deletes it a day later. With a hot repository,
     * rustic also reads no archived data. If other backups share the repository, this does nothing, and the
     * operator has to prune it.
     */
    async reclaim(signal) {
      if (performance.now() < nextPruneAtMs) return;
      const snapshots = await snapshotList.all(signal);
      // A restic snapshot without a name lacks our tags, so other backups share this repository.
      if (snapshots.some(({ name }) => name === undefined)) return;
      if (dialect.name === 'restic' && mightRusticBeUploading(snapshots)) return;
      await changeLock.run(signal, () =>
        runChange(['prune'], signal, { idleTimeoutMs: dialect.pruneIdleTimeoutMs }),
      );
      nextPruneAtMs = performance.now() + DAY_MS;
    },

    ...(directory && { measureDisk: () => measureDisk(directory) }),
  };
}

interface Backup {
  readonly key: ObjectKey;
  readonly size: number;
  readonly uploadId: string;
  readonly note: string;
}

interface ChangeOptions extends Pick<ResticProgram, 'idleTimeoutMs'> {
  readonly stdin?: number | undefined;
  readonly extraFile?: FileHandle;
}

/** S3 and Azure respond with these error names if an object is in an archive tier. */
const ARCHIVED_ERROR_NAMES: readonly unknown[] = ['InvalidObjectState', 'BlobArchived'];

/**
 * Returns the name of the file in a restic snapshot. All Vault snapshots with the same extension get the same
 * name. restic groups its snapshots by host and path, so with different names, each would be in a group of
 * its own.
 */
function fileNameOf(key: ObjectKey): string {
  const [extension = ''] = /\.snap[^/]*$/.exec(key) ?? [];
  return `vault${extension}`;
}

/**
 * Reads the source to its end, and copies it to `spool`, if there is one. Returns the data if it has at most
 * `maxBytes`. Returns undefined if the data is larger, and always if `maxBytes` is 0.
 */
async function consumeSource(
  source: AsyncIterable<Buffer>,
  spool: Spool | undefined,
  maxBytes: number,
): Promise<Buffer | undefined> {
  const chunks: Buffer[] = [];
  let size = 0;
  for await (const chunk of source) {
    await spool?.append(chunk);
    size += chunk.length;
    if (size <= maxBytes) chunks.push(Buffer.from(chunk));
  }
  return size <= maxBytes && maxBytes > 0 ? Buffer.concat(chunks) : undefined;
}
