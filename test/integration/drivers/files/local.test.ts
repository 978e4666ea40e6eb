import { mkdtemp, readdir, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describeStorage } from '../../../support/storage/contract.ts';

describeStorage('a directory', async () => {
  const path = await mkdtemp(join(tmpdir(), 'snap-'));
  return {
    destination: { kind: 'local', block: { path } },
    leftovers: async () => (await readdir(path, { recursive: true })).filter((name) => name.includes('/.')),
    cleanUp: () => rm(path, { recursive: true }),
  };
});
