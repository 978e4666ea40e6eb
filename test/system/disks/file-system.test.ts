// Tests `measureDisk` on small disks of a known size.

import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { measureDisk } from '../../../src/base/file-system.ts';
import { smallDisk } from '../../support/helpers/scratch.ts';

it('uses the nearest parent of a missing directory', async () => {
  const path = join(await smallDisk(65_536), 'not', 'yet', 'made');
  expect((await measureDisk(path)).freeBytes).toBe(65_536);
});

it('returns the free space, not the total', async () => {
  const path = await smallDisk(1_048_576);
  await writeFile(join(path, 'file'), Buffer.alloc(262_144));
  expect((await measureDisk(path)).freeBytes).toBe(786_432);
});
