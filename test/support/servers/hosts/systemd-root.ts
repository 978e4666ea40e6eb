import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { downloadEnv } from '../../environment.ts';
import { cacheDirectory, createOnce } from '../install/cache.ts';

const SUITE = 'bookworm';

/** Resolves with the root of a minimal Debian with systemd, sudo and OpenSSH. */
export async function systemdRoot(): Promise<string> {
  return await debianRoot(['systemd', 'systemd-sysv', 'dbus', 'iproute2', 'sudo', 'openssh-server']);
}

/** Resolves with the root of a Debian that only has the required packages, like its container image. */
export async function minimalRoot(): Promise<string> {
  return await debianRoot([]);
}

/**
 * Returns a cached Debian root file system with these packages, which callers must not change. Creating it
 * takes about a minute the first time.
 */
async function debianRoot(packages: readonly string[]): Promise<string> {
  const root = join(cacheDirectory(), [SUITE, process.arch, ...packages].join('-'));
  await createOnce(root, async (partial) => {
    const env = { ...downloadEnv(), PATH: `${process.env.PATH}:/usr/sbin:/sbin` };
    const include = packages.length > 0 ? [`--include=${packages.join(',')}`] : [];
    await promisify(execFile)('debootstrap', ['--variant=minbase', ...include, SUITE, partial], {
      env,
      maxBuffer: 16 * 1024 * 1024,
    });
  });
  return root;
}
