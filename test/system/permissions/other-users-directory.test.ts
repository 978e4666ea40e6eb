// Root accesses another user's directory through a process of that user. It must keep all guarantees.

import { execFile } from 'node:child_process';
import { chown, mkdtemp, readdir, rm, stat } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { NOBODY } from '../../support/helpers/child.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { until } from '../../support/helpers/wait.ts';
import { BUNDLE_COMMAND } from '../../support/program/program.ts';
import { describeStorage } from '../../support/storage/contract.ts';
import { openStorage } from '../../support/storage/open-storage.ts';
import { contentOf, KEY, put } from '../../support/storage/operations.ts';

async function createDirectory() {
  const path = await mkdtemp(join(tmpdir(), 'snap-'));
  await chown(path, NOBODY, NOBODY);
  return {
    path,
    destination: { kind: 'local', block: { path }, rootCommand: BUNDLE_COMMAND },
    leftovers: async () => (await readdir(path, { recursive: true })).filter((name) => name.includes('/.')),
    cleanUp: () => rm(path, { recursive: true }),
  };
}

describeStorage("another user's directory", createDirectory);

it('stores files as that user, and continues after that user has killed the process', async () => {
  const { path, destination, cleanUp } = await createDirectory();
  const storage = openStorage(destination);
  onTestFinished(async () => {
    storage.close();
    await cleanUp();
  });
  await put(storage, 'snapshot');
  expect(await stat(join(path, KEY))).toMatchObject({ uid: NOBODY, gid: NOBODY });

  await promisify(execFile)('pkill', ['-KILL', '--full', `serve-disk ${path}$`], { uid: NOBODY });
  await until('a new process', async () => String(await contentOf(storage)) === 'snapshot');
});
