// Tests that small, important files only count as written once they are on the disk. A missing sync would
// otherwise only show after a power failure. Spools, downloads and destinations have such tests of their own.

import { readdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { replaceFile } from '../../../src/core/snapshot/leftover.ts';
import { writeTemporaryKeys } from '../../../src/recovery/bootstrap/progress-file.ts';
import { recordSentSnapshot } from '../../../src/recovery/bootstrap/sent-snapshot.ts';
import type { Snapshot } from '../../../src/selection/read-snapshot.ts';
import { failSyncs } from '../../support/fakes/disk-error.ts';
import { runCommand } from '../../support/fixtures/cli-fixture.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';

const SNAPSHOT = { name: 'vault.snap', summary: { sha256: 'ab'.repeat(32) } } as Snapshot;

async function createFailingDirectory() {
  const directory = await scratchDirectory();
  await failSyncs('files', directory);
  return { directory, path: join(directory, 'new') };
}

it.each(['keygen', 'init local --out'])('fails "%s" if its file cannot be synced', async (command) => {
  const { path } = await createFailingDirectory();
  expect(await runCommand([...command.split(' '), path])).toEqual({
    code: 5,
    stdout: '',
    stderr: expect.stringContaining('(EIO)'),
  });
});

it('keeps the old state file if the new one cannot be synced', async () => {
  const { directory, path } = await createFailingDirectory();
  await writeFile(path, 'old');
  const owner = { host: 'vault-0', pid: 1, startedMs: 1 };
  await expect(replaceFile(path, 'lost', owner)).rejects.toMatchObject({ code: 'EIO' });
  expect(await readFile(path, 'utf8')).toBe('old');
  expect(await readdir(directory)).toHaveLength(1);
});

it.each([
  ['temporary keys', (path: string) => writeTemporaryKeys(path, 'token', ['key'])],
  ['record of the snapshot', (path: string) => recordSentSnapshot(path, SNAPSHOT)],
])("fails if a bootstrap's %s cannot be synced", async (_, write) => {
  const { path } = await createFailingDirectory();
  await expect(write(path)).rejects.toMatchObject({ code: 'EIO' });
});
