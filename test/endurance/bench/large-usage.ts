// Runs a command, and samples what it and its child processes use. It reads /proc, so it needs Linux.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync, readlinkSync, statfsSync, statSync } from 'node:fs';
import { join } from 'node:path';

const SAMPLE_INTERVAL_MS = 200;

/** All numbers are bytes. */
interface Sample {
  /** The peak resident memory of the command's own process, including the pages of its executable. */
  readonly resident: number;
  /** The heaps, stacks and page tables of all processes. A memory limit must have room for these. */
  readonly anonymous: number;
  /** The files in the tmpfs mounts of an isolated server. A memory limit must have room for these, too. */
  readonly tmpfs: number;
  /** The page cache that all processes have mapped. It looks like used memory, but the kernel can reclaim it. */
  readonly mapped: number;
  /** The files in the state directory, including those that are open and already unlinked. */
  readonly disk: number;
}

export interface Usage extends Sample {
  readonly seconds: number;
  /** The processor time of the command's own process. */
  readonly cpuSeconds: number;
  /** The longest time without any output. */
  readonly silentSeconds: number;
  readonly output: string;
}

/** Returns the peak of each number. Rejects if the command fails. */
export async function measureUsage(
  [program = '', ...args]: readonly string[],
  env: NodeJS.ProcessEnv,
  stateDirectory: string,
): Promise<Usage> {
  const startedMs = performance.now();
  const child = spawn(program, args, { env, stdio: ['ignore', 'pipe', 'pipe'] });
  let output = '';
  let lastOutputMs = startedMs;
  let silentMs = 0;
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', (text) => {
      output += text;
      silentMs = Math.max(silentMs, performance.now() - lastOutputMs);
      lastOutputMs = performance.now();
    });

  const peak = { resident: 0, anonymous: 0, tmpfs: 0, mapped: 0, disk: 0, cpuSeconds: 0 };
  const timer = setInterval(() => {
    const sample = { ...takeSample(child.pid!, stateDirectory), cpuSeconds: readCpuSeconds(child.pid!) };
    for (const name of Object.keys(peak) as (keyof typeof peak)[])
      peak[name] = Math.max(peak[name], sample[name]);
  }, SAMPLE_INTERVAL_MS);
  const [code] = await once(child, 'close');
  clearInterval(timer);
  if (code !== 0) throw new Error(`${args.join(' ')} ended with ${code}:\n${output}`);
  return { ...peak, seconds: (performance.now() - startedMs) / 1000, silentSeconds: silentMs / 1000, output };
}

function takeSample(pid: number, stateDirectory: string): Sample {
  const pids = withDescendants(pid);
  const total = (field: string) => sum(pids.map((member) => readStatusBytes(member, field)));
  return {
    resident: readStatusBytes(pid, 'VmHWM'),
    anonymous: total('RssAnon') + total('VmPTE'),
    tmpfs: measureTmpfs(pids),
    mapped: total('RssFile'),
    disk: measureDisk(pids, stateDirectory),
  };
}

function withDescendants(pid: number): readonly number[] {
  const children = list(`/proc/${pid}/task`).flatMap(
    (task) => read(`/proc/${pid}/task/${task}/children`).match(/\d+/g) ?? [],
  );
  return [pid, ...children.map(Number).flatMap(withDescendants)];
}

function readStatusBytes(pid: number, field: string): number {
  const [, kib = 0] = new RegExp(`${field}:\\s+(\\d+)`).exec(read(`/proc/${pid}/status`)) ?? [];
  return Number(kib) * 1024;
}

/** The fields are in hundredths of a second. */
function readCpuSeconds(pid: number): number {
  return sum(read(`/proc/${pid}/stat`).split(' ').slice(13, 15).map(Number)) / 100;
}

/** Only counts the mounts that this process does not have, because the others belong to the host. */
function measureTmpfs(pids: readonly number[]): number {
  const listMounts = (pid: number | 'self') =>
    [...read(`/proc/${pid}/mountinfo`).matchAll(/^\d+ \d+ (\S+) \S+ (\S+) .* - tmpfs /gm)].map(
      ([, device, path]) => ({ device, path: `/proc/${pid}/root${path}` }),
    );
  const bytesByDevice = new Map<string | undefined, number>();
  for (const { device, path } of pids.flatMap(listMounts)) {
    const stats = unlessGone(() => statfsSync(path));
    if (stats) bytesByDevice.set(device, (stats.blocks - stats.bfree) * stats.bsize);
  }
  for (const { device } of listMounts('self')) bytesByDevice.delete(device);
  return sum([...bytesByDevice.values()]);
}

function measureDisk(pids: readonly number[], directory: string): number {
  const openFiles = pids
    .flatMap((pid) => list(`/proc/${pid}/fd`).map((fd) => `/proc/${pid}/fd/${fd}`))
    .filter((link) => unlessGone(() => readlinkSync(link))?.startsWith(directory));
  const namedFiles = list(directory, true).map((name) => join(directory, name));
  const bytesByInode = new Map<number, number>();
  for (const path of [...openFiles, ...namedFiles]) {
    const stats = unlessGone(() => statSync(path));
    if (stats) bytesByInode.set(stats.ino, stats.blocks * 512);
  }
  return sum([...bytesByInode.values()]);
}

function read(path: string): string {
  return unlessGone(() => readFileSync(path, 'utf8')) ?? '';
}

function list(directory: string, recursive = false): readonly string[] {
  return unlessGone(() => readdirSync(directory, { recursive, encoding: 'utf8' })) ?? [];
}

/** Processes and files can disappear at any moment. */
function unlessGone<Result>(look: () => Result): Result | undefined {
  try {
    return look();
  } catch {
    return undefined;
  }
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}
