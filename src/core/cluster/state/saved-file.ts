import { hash } from 'node:crypto';
import { lstat, readFile } from 'node:fs/promises';
import { dirname } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import type * as v from 'valibot';
import { ignoreMissing, isFileSystemError, unlessFileSystemHangs } from '../../../base/file-system.ts';
import type { Log } from '../../../base/log.ts';
import { JsonObject, parse, parseJson } from '../../../base/schema.ts';
import { SnapshotError, toSnapshotError } from '../../../errors.ts';
import { type LeftoverOwner, replaceFile } from '../../snapshot/leftover.ts';
import { toSpoolError } from '../../snapshot/spool.ts';

interface SavedFileDeps {
  path(): Promise<string>;
  readonly owner: LeftoverOwner;
  readonly log: Log;
  readonly isReadOnly?: () => Promise<boolean>;
}

const checksumOf = (content: object) => hash('sha256', JSON.stringify(content));

/**
 * A JSON file with a checksum, in which this process saves something for the next process. Taking snapshots
 * must not depend on this file, so no method rejects: failures are only logged.
 */
export class SavedFile {
  readonly #deps: SavedFileDeps;
  #latestContent: object | undefined;
  /** Resolves when all writes so far have ended. Each write waits for the previous write. */
  #writeQueue = Promise.resolve();
  /** The path and the content of the last write, so that an unchanged file is not written again. */
  #lastWritten: unknown;
  /** Whether the last write failed. Only the first failure in a row is logged. */
  #hasFailed = false;

  constructor(deps: SavedFileDeps) {
    this.#deps = deps;
  }

  /**
   * Returns the saved content. If the file is missing, unreadable or does not fit the schema, returns
   * undefined.
   */
  async load<Schema extends v.GenericSchema>(schema: Schema): Promise<v.InferOutput<Schema> | undefined> {
    const { path, log } = this.#deps;
    let file = '';
    try {
      file = await path();
      return parseSavedFile(schema, await unlessFileSystemHangs(file, () => readFile(file, 'utf8')), file);
    } catch (thrown) {
      if (!file || isFileSystemError(thrown, 'ENOENT')) return undefined;
      const error = isFileSystemError(thrown) ? toSpoolError(thrown, dirname(file)) : toSnapshotError(thrown);
      const fields = { event: 'state_not_loaded', err: error };
      log.warn(fields, 'cannot load the state; missing snapshots might go unnoticed');
      return undefined;
    }
  }

  async save(content: object): Promise<void> {
    this.#latestContent = content;
    this.#writeQueue = this.#writeQueue.then(() => this.#write(content));
    await this.#writeQueue;
  }

  async isReadOnly(): Promise<boolean> {
    return (await this.#deps.isReadOnly?.()) ?? false;
  }

  async #write(content: object): Promise<void> {
    // Skip this write if newer content is already waiting in the queue.
    if (content !== this.#latestContent) return;
    const { path, owner, log } = this.#deps;
    let file = '';
    try {
      file = await path();
      // Comparing the objects is much faster than comparing their JSON, because most parts are the same
      // objects as before.
      if (isDeepStrictEqual({ file, content }, this.#lastWritten) && (await exists(file))) return;
      if (await this.isReadOnly()) return;
      await replaceFile(file, JSON.stringify({ ...content, sum: checksumOf(content) }), owner);
      this.#lastWritten = { file, content };
      this.#hasFailed = false;
    } catch (thrown) {
      const fields = { event: 'state_not_saved', err: toSpoolError(thrown, dirname(file)) };
      if (!this.#hasFailed) log.warn(fields, 'cannot save the state; alerts might repeat after a restart');
      this.#hasFailed = true;
    }
  }
}

/** Returns the content of a saved file. Throws if its checksum is wrong, or if it does not fit the schema. */
export function parseSavedFile<Schema extends v.GenericSchema>(
  schema: Schema,
  text: string,
  path: string,
): v.InferOutput<Schema> {
  const damagedError = (reason: string) =>
    new SnapshotError('spool_failed', `${path}: is damaged: ${reason}`, { advice: 'do not edit it' });
  const { sum, ...saved } = parse(JsonObject, parseJson(text), damagedError);
  if (sum !== checksumOf(saved)) throw damagedError('wrong checksum');
  return parse(schema, saved, damagedError);
}

async function exists(path: string): Promise<boolean> {
  return (await unlessFileSystemHangs(path, () => ignoreMissing(lstat(path)))) !== undefined;
}
