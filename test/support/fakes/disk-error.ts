import { type FileHandle, open, readlink, realpath } from 'node:fs/promises';
import { onTestFinished, vi } from 'vitest';

/** Returns the error with which Node reports that a disk could not write a file's data. */
export function diskError(): NodeJS.ErrnoException {
  return Object.assign(new Error('EIO: i/o error, fsync'), { code: 'EIO', errno: -5, syscall: 'fsync' });
}

/**
 * Until the end of the test, makes each sync of this directory fail, or each sync of a file in it. That includes
 * `writeFile` with `flush`. Do not use it in a concurrent test.
 */
export async function failSyncs(
  of: 'directory' | 'files',
  directory: string,
  error = diskError(),
): Promise<void> {
  const realDirectory = await realpath(directory);
  await using handle = await open(directory);
  // All open files share this method.
  const sync = vi.spyOn(Object.getPrototypeOf(handle), 'sync');
  onTestFinished(() => sync.mockRestore());
  sync.mockImplementation(async function (this: FileHandle) {
    const path = await readlink(`/proc/self/fd/${this.fd}`);
    const isFileInside = path.startsWith(`${realDirectory}/`) && (await this.stat()).isFile();
    if (of === 'files' ? isFileInside : path === realDirectory) throw error;
  });
}
