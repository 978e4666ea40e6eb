import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { SnapshotError } from '../../../src/errors.ts';
import { startIsolatedServer } from '../../../src/recovery/sandbox/isolated-server.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';

it('makes an isolated server the first process that the kernel kills for lack of memory', async () => {
  const binary = join(await scratchDirectory(), 'vault');
  await writeFile(binary, '#!/bin/sh\ncat /proc/self/oom_score_adj\n', { mode: 0o755 });
  const options = { directory: await scratchDirectory(), ownCommand: ['true'] };
  await mkdir(join(options.directory, 'data'));
  const exit = Promise.withResolvers<SnapshotError>();
  const { stop } = await startIsolatedServer(binary, { text: '', targets: [] }, options, exit.resolve);
  onTestFinished(stop);
  expect(await exit.promise).toMatchObject({ message: 'isolated server: 1000' });
});
