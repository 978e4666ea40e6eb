import { cp, mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { makeSystemPackages } from '../../../scripts/package/system-packages.ts';
import { downloadEnv } from '../../support/environment.ts';
import { ROOT } from '../../support/repository/root.ts';
import type { BootedSystemd } from '../../support/servers/hosts/booted-systemd.ts';

const PROGRAM = '/usr/lib/vault-snapshotd';
/** Where `installSmall` puts the packages. */
export const PACKAGES = '/opt/packages';

/**
 * Installs the real package, but with a launcher that needs Node, because building the executable takes
 * minutes.
 */
export async function installSmallPackage(system: BootedSystemd): Promise<void> {
  for (const part of ['bin', 'dist'])
    await cp(join(ROOT, part), system.path(`${PROGRAM}/${part}`), { recursive: true });
  await makeSmallPackages(system.path(PACKAGES), `#!/bin/sh\nexec ${PROGRAM}/bin/vault-snapshotd "$@"\n`);
  await system.must('sh', '-c', `dpkg --install ${PACKAGES}/*.deb`);
}

/** Builds a deb and an rpm in `output` that contain this script instead of the real executable. */
export async function makeSmallPackages(output: string, program: string): Promise<void> {
  const scratch = await mkdtemp(join(tmpdir(), 'small-packages-'));
  const executable = join(scratch, 'program');
  await writeFile(executable, program);
  await mkdir(output);
  const contents = {
    version: '0.0.0',
    epoch: 1_700_000_000,
    architecture: process.arch,
    licenses: join(ROOT, 'LICENSE'),
  };
  await makeSystemPackages({ ...contents, executable }, output, downloadEnv());
  await rm(scratch, { recursive: true });
}
