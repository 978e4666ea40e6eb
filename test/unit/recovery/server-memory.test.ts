import { mkdir, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { expect, it } from 'vitest';
import {
  readCgroupMemory,
  readHostMemory,
  requireServerMemory,
} from '../../../src/recovery/sandbox/server-memory.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';

async function writeTree(files: Readonly<Record<string, string>>): Promise<string> {
  const root = await scratchDirectory();
  for (const [path, text] of Object.entries(files)) {
    await mkdir(dirname(join(root, path)), { recursive: true });
    await writeFile(join(root, path), `${text.replace('ROOT', root)}\n`);
  }
  return root;
}

it('refuses a server if the host lacks the memory, even below a generous limit', async () => {
  const host = await readHostMemory(await writeTree({ meminfo: 'MemFree: 1 kB\nMemAvailable:   500000 kB' }));
  const limits = [{ cgroup: '/large', bytes: 10e9 }, ...host];
  expect(() => requireServerMemory(250e6, limits)).toThrow('but 512 MB is available on this host');
  expect(() => requireServerMemory(100e6, limits)).not.toThrow();
});

it('finds the limit of an ancestor in cgroup v2, and counts the page cache as available, but not tmpfs', async () => {
  const root = await writeTree({
    'self/cgroup': '0::/slice/unit',
    'self/mountinfo': '46 36 0:42 / ROOT/v2 rw shared:9 - cgroup2 cgroup2 rw',
    'v2/slice/unit/memory.max': 'max',
    'v2/slice/memory.max': '1000',
    'v2/slice/memory.current': '990',
    'v2/slice/memory.stat': 'file 800\nshmem 100\ninactive_file 400\nactive_file 300',
  });
  expect(await readCgroupMemory(root)).toEqual([{ cgroup: `${root}/v2/slice`, bytes: 710 }]);
});

it('finds the limit of a container that only mounts its own part of cgroup v1', async () => {
  const root = await writeTree({
    'self/cgroup': '5:cpu:/\n4:memory:/docker/abc\n0::/',
    'self/mountinfo': '40 36 0:36 /docker/abc ROOT/v1 ro - cgroup cgroup rw,memory',
    'v1/memory.limit_in_bytes': '9223372036854771712',
    'v1/memory.usage_in_bytes': '900',
    'v1/memory.stat': 'hierarchical_memory_limit 1000\ntotal_inactive_file 400\ntotal_active_file 100',
  });
  expect(await readCgroupMemory(root)).toEqual([{ cgroup: `${root}/v1`, bytes: 600 }]);
});

it('allows a server if the system does not show its memory', async () => {
  const root = await writeTree({});
  const limits = [...(await readHostMemory(root)), ...(await readCgroupMemory(root))];
  expect(() => requireServerMemory(10e9, limits)).not.toThrow();
});
