// Decides whether there is enough memory for an isolated server. It often runs beside the live Vault, which must
// not lose its memory to a test. Swap does not count, because swapping would slow down Vault, too.

import { readFile } from 'node:fs/promises';
import { dirname, join, relative } from 'node:path';
import { guideLink } from '../../base/guide.ts';
import { formatBytes } from '../../base/units.ts';
import { advise, SnapshotError } from '../../errors.ts';

/** The private memory of an empty server and its relay. docs/sizing.md explains the check. */
const EMPTY_SERVER_BYTES = 150_000_000;
/** A server keeps the records of a batch, the database pages for them, and some garbage. */
const COPIES_IN_MEMORY = 2.5;

interface AvailableMemory {
  readonly bytes: number;
  /** The directory of the cgroup whose limit leaves this much. It is undefined for the host's memory. */
  readonly cgroup?: string;
}

/** Throws unless each of `limits` leaves room for a server that restores `batchBytes` in one transaction. */
export function requireServerMemory(batchBytes: number, limits: readonly AvailableMemory[]): void {
  const neededBytes = EMPTY_SERVER_BYTES + COPIES_IN_MEMORY * batchBytes;
  const [tightest] = limits.toSorted((a, b) => a.bytes - b.bytes);
  if (!tightest || tightest.bytes >= neededBytes) return;

  const { bytes, cgroup } = tightest;
  const fact =
    `not enough memory for an isolated server: it needs about ${formatBytes(neededBytes)}, ` +
    `but ${formatBytes(bytes)} is available ${cgroup ? `in the cgroup ${cgroup}` : 'on this host'}`;
  const advice = cgroup
    ? 'raise the memory limit of the container, or MemoryMax= of the systemd unit or slice'
    : advise`run this on a host with more free memory (${guideLink('docs/sizing.md')}). If no Vault runs
      here, you can set "drill.skip_memory_check"`;
  throw new SnapshotError('failed', fact, { advice });
}

/** Returns the available memory of the host, or an empty list if the system does not show it. */
export async function readHostMemory(proc = '/proc'): Promise<readonly AvailableMemory[]> {
  const kibibytes = findCounter(await readOrEmpty(proc, 'meminfo'), 'MemAvailable:');
  return kibibytes === undefined ? [] : [{ bytes: kibibytes * 1024 }];
}

const CGROUP_VERSIONS = [
  {
    membership: /^\d+:(?:\w+,)*memory(?:,\w+)*:(.+)$/m,
    mount: /^(?:\S+ ){3}(\S+) (\S+) .* - cgroup \S+ \S*\bmemory\b/gm,
    limitFile: 'memory.limit_in_bytes',
    usageFile: 'memory.usage_in_bytes',
    reclaimable: ['total_active_file', 'total_inactive_file'],
  },
  {
    membership: /^0::(.+)$/m,
    mount: /^(?:\S+ ){3}(\S+) (\S+) .* - cgroup2 /gm,
    limitFile: 'memory.max',
    usageFile: 'memory.current',
    reclaimable: ['active_file', 'inactive_file', 'slab_reclaimable'],
  },
] as const;
type CgroupVersion = (typeof CGROUP_VERSIONS)[number];

/**
 * Returns the available memory in this process's cgroup and in each ancestor, if they have a limit. The page cache
 * counts as available: the download of the snapshot has just filled it, and the kernel can reclaim it.
 */
export async function readCgroupMemory(proc = '/proc'): Promise<readonly AvailableMemory[]> {
  const limits: AvailableMemory[] = [];
  for (const version of CGROUP_VERSIONS) {
    for (const cgroup of await listCgroups(version, proc)) {
      const stat = await readOrEmpty(cgroup, 'memory.stat');
      // In version 1, this counter includes the limits of ancestors that a container cannot see.
      const limitBytes =
        findCounter(stat, 'hierarchical_memory_limit') ??
        Number.parseInt(await readOrEmpty(cgroup, version.limitFile), 10);
      if (Number.isNaN(limitBytes)) continue;
      let usedBytes = Number(await readOrEmpty(cgroup, version.usageFile));
      for (const name of version.reclaimable) usedBytes -= findCounter(stat, name) ?? 0;
      limits.push({ cgroup, bytes: Math.max(0, limitBytes - usedBytes) });
    }
  }
  return limits;
}

/** Returns the directories of this process's cgroup and its ancestors. A container might only mount a subtree. */
async function listCgroups({ membership, mount }: CgroupVersion, proc: string): Promise<readonly string[]> {
  const [, ownPath] = membership.exec(await readOrEmpty(proc, 'self/cgroup')) ?? [];
  if (ownPath === undefined) return [];
  const directories: string[] = [];
  const mounts = await readOrEmpty(proc, 'self/mountinfo');
  for (const [, subtree = '', mountPoint = ''] of mounts.matchAll(mount)) {
    const pathInMount = relative(subtree, ownPath) || '.';
    if (pathInMount.startsWith('..')) continue;
    for (let path = pathInMount; path !== '.'; path = dirname(path)) directories.push(join(mountPoint, path));
    directories.push(mountPoint);
  }
  return directories;
}

function findCounter(text: string, name: string): number | undefined {
  const [, digits] = new RegExp(`^${name} +(\\d+)`, 'm').exec(text) ?? [];
  return digits === undefined ? undefined : Number(digits);
}

/** A file that is missing or hidden must not prevent a recovery. */
function readOrEmpty(directory: string, file: string): Promise<string> {
  return readFile(join(directory, file), 'utf8').catch(() => '');
}
