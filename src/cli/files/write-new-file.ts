import { writeFile } from 'node:fs/promises';
import { type Advice, reasonOf, SnapshotError } from '../../errors.ts';

/** Creates a file that only its owner can read. Never overwrites an existing file. */
export async function writeNewFile(path: string, text: string): Promise<void> {
  const advice = 'choose a new file in a directory that exists';
  await writeFile(path, text, { flag: 'wx', mode: 0o600, flush: true }).catch(rethrowAsRefusal(path, advice));
}

export function rethrowAsRefusal(path: string, advice: Advice) {
  return (cause: unknown): never => {
    throw new SnapshotError('refused', `${path}: ${reasonOf(cause)}`, { cause, advice });
  };
}
