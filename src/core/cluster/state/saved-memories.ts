// Reads what the daemons, watchers and `--once` runs of this host remember about their destinations, for a recovery.
//
// All state files are read, because each is named after Vault's URL, and a recovery often uses another URL, such as
// that of an empty server. Root also reads the files of the daemon's user. That is safe, because a memory can only
// make a recovery expect more snapshots, never trust one.

import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { isFileSystemError, unlessFileSystemHangs } from '../../../base/file-system.ts';
import { readRegularFile } from '../../../base/users/trusted-file.ts';
import { reasonOf, SnapshotError } from '../../../errors.ts';
import type { CatalogMemory } from '../../catalog/memory.ts';
import { parseSavedFile } from './saved-file.ts';
import { StateFileSchema } from './state-file.ts';

/** What the state file at `path` remembers about the destination at `location`. */
export interface SavedMemory {
  readonly path: string;
  readonly location: string | undefined;
  readonly memory: CatalogMemory;
}

export interface SavedMemories {
  readonly memories: readonly SavedMemory[];
  /** The path of each state file or directory that cannot be read, with the reason. */
  readonly failures: readonly string[];
}

const STATE_FILE_NAME = /^state-[0-9a-f]{16}\.json$/;
const MAX_STATE_BYTES = 256 * 1024 * 1024;

/** A state that belongs to another user is no failure, because it is normal that only they and root can read it. */
export async function readSavedMemories(
  directories: readonly string[],
  onDenied: (path: string) => void,
): Promise<SavedMemories> {
  const memories: SavedMemory[] = [];
  const failures: string[] = [];
  const tryRead = async <Item>(path: string, read: () => Promise<readonly Item[]>) => {
    try {
      return await unlessFileSystemHangs(path, read);
    } catch (error) {
      if (isFileSystemError(error, 'EACCES')) onDenied(path);
      else if (error instanceof SnapshotError) failures.push(error.message);
      else if (!isFileSystemError(error, 'ENOENT', 'ENOTDIR')) failures.push(`${path}: ${reasonOf(error)}`);
      return [];
    }
  };
  for (const directory of directories) {
    const names = await tryRead(directory, () => readdir(directory));
    const paths = names.filter((name) => STATE_FILE_NAME.test(name)).map((name) => join(directory, name));
    for (const path of paths) memories.push(...(await tryRead(path, () => readMemories(path))));
  }
  return { memories, failures };
}

async function readMemories(path: string): Promise<readonly SavedMemory[]> {
  const content = await readRegularFile(path, MAX_STATE_BYTES);
  const saved = parseSavedFile(StateFileSchema, content.toString(), path);
  if (!('state' in saved)) return [];
  return saved.state.destinations.map(({ name, catalog, seen }) => ({
    path,
    location: saved.at[name],
    memory: { catalog, seen },
  }));
}
