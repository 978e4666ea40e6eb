import { execFile } from 'node:child_process';
import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { downloadEnv } from '../../support/environment.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { ROOT } from '../../support/repository/root.ts';
import { systemdRoot } from '../../support/servers/hosts/systemd-root.ts';
import { cacheDirectory, createOnce } from '../../support/servers/install/cache.ts';
import { makeSmallPackages } from './small-packages.ts';

const run = promisify(execFile);
const PROFILE = join(ROOT, 'packaging/apparmor/vault-snapshotd');
/** The parser comes from this Debian release, because that of Debian 12 does not support `userns`. */
const RELEASE = 'trixie';

/** Downloads the AppArmor parser with its libraries, and returns a function that runs it. */
async function installParser(): Promise<(...args: readonly string[]) => Promise<unknown>> {
  const directory = join(cacheDirectory(), `apparmor-${RELEASE}-${process.arch}`);
  await createOnce(directory, async (partial) => {
    const source = `deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian ${RELEASE} main\n`;
    await writeFile(join(partial, 'sources.list'), source);
    for (const folder of ['lists/partial', 'cache/archives/partial'])
      await mkdir(join(partial, folder), { recursive: true });
    const options = Object.entries({
      'Dir::Etc::sourcelist': join(partial, 'sources.list'),
      'Dir::Etc::sourceparts': '/dev/null',
      'Dir::State::lists': join(partial, 'lists'),
      'Dir::Cache': join(partial, 'cache'),
      'APT::Sandbox::User': 'root',
    }).flatMap(([name, value]) => ['-o', `${name}=${value}`]);
    await run('apt-get', [...options, 'update'], { cwd: partial, env: downloadEnv() });
    await run('apt-get', [...options, 'download', 'apparmor', 'libc6'], { cwd: partial, env: downloadEnv() });
    const unpack = 'for deb in *.deb; do dpkg-deb -x "$deb" root; done; rm -r lists cache';
    await run('sh', ['-ec', unpack], { cwd: partial });
  });
  const root = join(directory, 'root');
  const { stdout } = await run('sh', ['-c', `echo ${root}/usr/lib/*-linux-gnu/ld-linux-*.so.*`]);
  const loader = stdout.trim();
  const parser = ['--library-path', dirname(loader), join(root, 'usr/sbin/apparmor_parser')];
  return (...args) => run(loader, [...parser, '--base', join(root, 'etc/apparmor.d'), ...args]);
}

// The test kernel has no AppArmor, so this only checks the syntax.
it('parses the AppArmor profile with AppArmor 4', async () => {
  const parse = await installParser();
  await parse('-QK', PROFILE);
  const wrong = join(await scratchDirectory(), 'wrong');
  const text = await readFile(PROFILE, 'utf8');
  await writeFile(wrong, text.replace('userns,', 'usernamespaces,'));
  await expect(parse('-QK', wrong)).rejects.toThrow('syntax error');
});

it('only gives user namespaces to the service that runs drills', async () => {
  // A profile with a path would apply to every user who runs the program.
  expect(await readFile(PROFILE, 'utf8')).toMatch(/^profile vault-snapshotd flags=\(unconfined\) \{$/m);
  const units = join(ROOT, 'packaging/systemd');
  const { stdout } = await run('grep', ['-rlx', 'AppArmorProfile=-vault-snapshotd', units]);
  expect(stdout.trim().split('\n')).toEqual([join(units, 'vault-snapshotd-drill.service')]);
});

it.each([
  { host: 'no AppArmor', parser: undefined, isEnabled: false, output: [] },
  { host: 'old AppArmor', parser: 'exit 1', isEnabled: true, output: [] },
  { host: 'AppArmor disabled', parser: 'exit 0', isEnabled: false, output: ['vault-snapshotd'] },
  { host: 'AppArmor enabled', parser: 'exit 0', isEnabled: true, output: ['--replace', 'vault-snapshotd'] },
  {
    host: 'profile cannot be loaded',
    parser: '[ "$1" = -QK ]',
    isEnabled: true,
    output: ['--replace', 'vault-snapshotd'],
  },
])('installs the deb, and the AppArmor profile if the host supports it: $host', async ({
  parser,
  isEnabled,
  output,
}) => {
  const scratch = await scratchDirectory();
  await makeSmallPackages(join(scratch, 'packages'), '#!/bin/sh\n');
  const steps = [
    'export PATH=/usr/sbin:/usr/bin:/sbin:/bin',
    'mount -t tmpfs none /mnt',
    'mkdir /mnt/upper /mnt/work /mnt/root',
    'mount -t overlay -o "lowerdir=$1,upperdir=/mnt/upper,workdir=/mnt/work" overlay /mnt/root',
    'cp "$2"/packages/*.deb /mnt/root/package.deb',
    'program() { printf "#!/bin/sh\\n%s\\n" "$2" >"/mnt/root/usr/bin/$1"; chmod +x "/mnt/root/usr/bin/$1"; }',
    'mkdir -p /mnt/root/etc/apparmor.d',
    ...(parser === undefined ? [] : [`program apparmor_parser 'echo "$1" >>/log; ${parser}'`]),
    `program aa-enabled 'exit ${isEnabled ? 0 : 1}'`,
    'chroot /mnt/root dpkg --install /package.deb >&2',
    'grep -v QK /mnt/root/log || true',
    'ls /mnt/root/etc/apparmor.d',
    'chroot /mnt/root dpkg --remove vault-snapshotd >&2',
    'ls /mnt/root/etc/apparmor.d',
  ];
  const args = ['--mount', 'sh', '-euc', steps.join('\n'), 'sh', await systemdRoot(), scratch];
  const { stdout } = await run('unshare', args);
  expect(stdout.split('\n').filter(Boolean)).toEqual(output);
});
