import { expect, it } from 'vitest';
import { SpoolDirectory } from '../../../src/core/snapshot/spool.ts';
import { smallDisk } from '../../support/helpers/scratch.ts';

const CHUNK = Buffer.alloc(524_288);
const PROCESSES = {
  owner: { host: 'vault-0', pid: 1, startedMs: 1 },
  isAlive: () => false,
  now: () => new Date(),
};

it('never fills the disk, because Vault might have its data there', async () => {
  const path = await smallDisk(4 * CHUNK.length);
  const spool = await new SpoolDirectory(async () => path, PROCESSES).open();
  for (let chunk = 0; chunk < 3; chunk++) await spool.append(CHUNK);
  await expect(spool.append(CHUNK)).rejects.toMatchObject({
    code: 'spool_failed',
    message: expect.stringContaining('almost full'),
  });
  await spool.remove();
});
