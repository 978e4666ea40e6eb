// This folder tests that one transient failure of a download, a `stat`, a listing or a deletion is invisible.
// `rules.test.ts` tests when to retry, and the other files cause the real errors of each driver's library.

import { randomBytes } from 'node:crypto';
import { expect } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { objectKey } from '../../../../src/base/object-key.ts';
import type { Storage } from '../../../../src/core/storage/storage.ts';
import { sha256Hex } from '../../../support/helpers/sha256.ts';
import { contentOf, KEY, keysOf, put } from '../../../support/storage/operations.ts';

/** Half of this is more than a chunk, so a reader has received bytes when a download fails in the middle. */
export const CONTENT = randomBytes(1_500_000);
const OTHER_KEYS = ['snapshots/x.snap', 'snapshots/y.snap'].map((key) => objectKey(key));

/** Stores the objects that `CALLS` expect. */
export async function fill(storage: Storage): Promise<void> {
  await put(storage, CONTENT);
  for (const key of OTHER_KEYS) await put(storage, 'other', { key });
}

/** Each function makes a call at `faulty`, and checks its result. `direct` is the same destination. */
export const CALLS = {
  async read(faulty: Storage) {
    expect(sha256Hex(await contentOf(faulty))).toBe(sha256Hex(CONTENT));
  },
  async stat(faulty: Storage) {
    expect(await faulty.stat(KEY, NEVER_ABORTED)).toMatchObject({ size: CONTENT.length });
  },
  async list(faulty: Storage) {
    expect(await keysOf(faulty)).toEqual([KEY, ...OTHER_KEYS]);
  },
  async delete(faulty: Storage, direct: Storage) {
    const key = objectKey(`old/${randomBytes(8).toString('hex')}.snap`);
    await put(direct, 'old', { key });
    await faulty.delete(key, NEVER_ABORTED);
    expect(await direct.stat(key, NEVER_ABORTED)).toBeUndefined();
  },
};

export type CallName = keyof typeof CALLS;
export const CALL_NAMES: readonly CallName[] = ['read', 'stat', 'list', 'delete'];
