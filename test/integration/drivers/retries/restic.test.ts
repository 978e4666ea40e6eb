// A script takes the place of restic and rustic, because `npm test` has neither.

import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { tagsFor } from '../../../../src/drivers/restic/snapshot-list.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';
import { contentOf, KEY, keysOf } from '../../../support/storage/operations.ts';
import { storageForTest } from '../../../support/storage/storage-for-test.ts';
import { resticAt } from '../restic/restic.ts';

const SNAPSHOT = { id: 'a'.repeat(64), time: '2026-01-01T00:00:00Z', tags: tagsFor(KEY, 8, 'upload') };

describe.each([
  ['restic', 'dial tcp 127.0.0.1:1: connect: connection refused'],
  ['rustic', '[ERROR] tcp connect error: Connection refused (os error 111)'],
])('%s', (name, refusal) => {
  async function openScript(script: string) {
    const directory = await scratchDirectory();
    const binary = join(directory, name);
    await writeFile(binary, `#!/bin/sh\ncd ${directory}\nprintf x >>starts\n${script}\n`, { mode: 0o700 });
    const storage = storageForTest(resticAt(directory, { binary, repository: 'rest:http://127.0.0.1:1/' }));
    return { storage, countStarts: async () => (await readFile(join(directory, 'starts'))).length };
  }

  it('reads a snapshot although its listing and its download each fail once', async () => {
    const { storage } = await openScript(`
      fail_once() { if mkdir $1 2>/dev/null; then echo 'connection reset by peer' >&2; exit 1; fi; }
      case "$*" in
        *dump*) printf snap; fail_once dumped; printf shot;;
        *) fail_once listed; echo '${JSON.stringify([SNAPSHOT])}';;
      esac`);
    expect(await keysOf(storage)).toEqual([KEY]);
    expect(String(await contentOf(storage))).toBe('snapshot');
  });

  it('is not started again if the server is unreachable', async () => {
    const { storage, countStarts } = await openScript(`echo '${refusal}' >&2; exit 1`);
    await expect(keysOf(storage)).rejects.toMatchObject({ code: 'storage_unavailable' });
    expect(await countStarts()).toBe(1);
  });
});
