// Tests the release artifacts: the executables, the deb and rpm packages, the Vault plugin, and the workflow
// that publishes them. The other tests in this folder cover the image, the install script and upgrades.
// packages.ts, small-packages.ts and image.ts build what they need. release-files.nightly.test.ts has the checks that
// need no root.

import { chmod, cp, mkdir, mkdtemp, readdir, readFile, rm, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { until } from '../../support/helpers/wait.ts';
import { describeProgram } from '../../support/program/smoke-tests.ts';
import { ROOT } from '../../support/repository/root.ts';
import { commandsOf } from '../../support/repository/workflows.ts';
import { BootedSystemd } from '../../support/servers/hosts/booted-systemd.ts';
import { helmBinary } from '../../support/servers/hosts/helm.ts';
import { startRegistry } from '../../support/servers/hosts/registry.ts';
import { systemdRoot } from '../../support/servers/hosts/systemd-root.ts';
import { COSIGN } from '../../support/servers/install/binaries.ts';
import { installServer } from '../../support/servers/install/install.ts';
import { PluginServer } from '../../support/servers/vault/plugin-server.ts';
import { removeVault, startVault } from '../../support/servers/vault/vault.ts';
import { type AppRole, appRole } from '../../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';
import { findPackage, HOST_ARCHITECTURE, makePackages, PACKAGE_ARCHITECTURES, runHere } from './packages.ts';
import { makeSmallPackages } from './small-packages.ts';

const CONFIG = '/etc/vault.d/snapshot.json';
const STATE = '/var/lib/vault-snapshotd';

let vault: VaultNode;
let role: AppRole;
let directory: string;

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), 'packages-test-'));
  await makePackages();
  // The first run takes a minute or two.
  await systemdRoot();
  vault = await startVault();
  role = await appRole(vault);
}, 1_800_000);

afterAll(() => Promise.all([vault && removeVault(vault), rm(directory, { recursive: true })]));

function configuration(settings: Readonly<Record<string, unknown>>): string {
  return JSON.stringify({
    addr: vault.address,
    role_id: role.roleId,
    secret_id: role.secretId,
    ...settings,
  });
}

/**
 * Creates the files that the release workflow has when it publishes, and resolves with its working directory.
 * The images are almost empty, because only their architectures matter.
 */
async function makeWorkspace(programs: string): Promise<string> {
  const workspace = await scratchDirectory();
  for (const folder of ['packages', 'images']) await mkdir(join(workspace, folder));
  const packages = dirname(findPackage('SHA256SUMS'));
  for (const name of await readdir(packages))
    await symlink(join(packages, name), join(workspace, 'packages', name));
  const buildah = (...args: readonly string[]) => runHere(join(programs, 'buildah'), args);
  for (const { debian } of PACKAGE_ARCHITECTURES) {
    await buildah('from', '--name', debian, 'scratch');
    await buildah('add', debian, join(ROOT, 'LICENSE'), '/');
    await buildah('config', '--arch', debian, debian);
    await buildah('commit', '--format=docker', debian, `docker-archive:${workspace}/images/${debian}.tar`);
  }
  return join(workspace, 'packages');
}

describe('the packages', () => {
  it('are pushed, signed and released by the GitHub workflow', async ({ signal }) => {
    const { address, programs, skopeo } = await startRegistry();
    // The local registry has no TLS. Without GitHub, a key replaces the workflow's identity.
    const cosign = await installServer(COSIGN, console.error, signal);
    const key = join(programs, 'cosign');
    await runHere(cosign, ['generate-key-pair', '--output-key-prefix', key], {
      env: { COSIGN_PASSWORD: '' },
    });
    const offline = `--key '${key}.key' --tlog-upload=false --use-signing-config=false --allow-http-registry`;
    await writeFile(join(programs, 'go'), `#!/bin/sh\nshift 2\nexec '${cosign}' "$@" ${offline}\n`);
    await writeFile(join(programs, 'helm'), `#!/bin/sh\nexec '${await helmBinary()}' "$@" --plain-http\n`);
    await writeFile(join(programs, 'gh'), '#!/bin/sh\nprintf "%s\\n" "$@"\n');
    for (const name of ['helm', 'gh', 'go']) await chmod(join(programs, name), 0o755);

    const { version } = JSON.parse(await readFile(join(ROOT, 'package.json'), 'utf8')) as { version: string };
    const publish = commandsOf('release.yaml', 'publish').filter(({ name }) => !name?.startsWith('Log in'));
    const cwd = await makeWorkspace(programs);
    const outputs: string[] = [];
    for (const { run } of publish) {
      const env = {
        ...process.env,
        PATH: `${programs}:${process.env.PATH}`,
        REGISTRY: address,
        OWNER: 'Acme',
        COSIGN_PASSWORD: '',
        GITHUB_REF_NAME: `v${version}`,
      };
      outputs.push((await runHere('bash', ['--norc', '-eo', 'pipefail', '-c', run], { cwd, env })).stdout);
    }

    expect(outputs.at(-1)?.split('\n')).toEqual(
      expect.arrayContaining(['release', 'create', `v${version}`, 'SHA256SUMS', 'THIRD-PARTY-LICENSES']),
    );
    expect(outputs.at(-1)).toContain('--notes-file\nRELEASE-NOTES.md\n');
    const image = `docker://${address}/acme/vault-snapshotd:${version}`;
    const index = JSON.parse(await skopeo('inspect', '--raw', image)) as {
      manifests: { platform: object }[];
    };
    expect(index.manifests.map(({ platform }) => platform)).toEqual(
      ['amd64', 'arm64'].map((architecture) => ({ architecture, os: 'linux' })),
    );
    expect(
      await skopeo('inspect', '--raw', `docker://${address}/acme/charts/vault-snapshotd:${version}`),
    ).toContain('helm');

    for (const name of ['vault-snapshotd', 'charts/vault-snapshotd']) {
      const signed = `${address}/acme/${name}:${version}`;
      const options = ['--key', `${key}.pub`, '--insecure-ignore-tlog', '--allow-http-registry'];
      expect((await runHere(cosign, ['verify', signed, ...options])).stdout).toContain('sha256:');
    }
  });

  it('stay in place if a later build fails because Go is missing', async () => {
    const before = await readFile(findPackage('SHA256SUMS'), 'utf8');
    const env = { PATH: '/nonexistent' };
    await expect(runHere(process.execPath, ['scripts/package.ts'], { cwd: ROOT, env })).rejects.toMatchObject(
      {
        code: 69,
        stderr: 'go is required to build the packages, but not installed\n',
      },
    );
    expect(await readFile(findPackage('SHA256SUMS'), 'utf8')).toBe(before);
  });

  it('pass lintian', async () => {
    // With the real executable, lintian takes two minutes.
    const directory = join(await scratchDirectory(), 'packages');
    await makeSmallPackages(directory, '#!/bin/sh\n');
    const options = ['--allow-root', '--fail-on', 'error,warning'];
    const deb = join(directory, `vault-snapshotd_0.0.0-1_${HOST_ARCHITECTURE.debian}.deb`);
    const { stdout } = await runHere('lintian', [...options, deb]).catch((error) => error);
    expect(stdout).toBe('');
  });
});

describeProgram('the executable', async () => ({
  program: findPackage(`vault-snapshotd-*-linux-${HOST_ARCHITECTURE.name}`),
  path: '/nonexistent',
}));

describeProgram('the arm64 executable in an emulator', async () => {
  const program = join(directory, 'vault-snapshotd');
  const executable = findPackage('vault-snapshotd-*-linux-arm64');
  const script = `#!/bin/sh\nexec /usr/bin/qemu-aarch64 -L /usr/aarch64-linux-gnu '${executable}' "$@"\n`;
  await writeFile(program, script, { mode: 0o755 });
  return { program, path: '/nonexistent', isEmulated: true };
});

describe('the Vault plugin', () => {
  it('runs without Node', async () => {
    const server = await PluginServer.start({
      plugin: findPackage(`vault-database-plugin-restic-*-linux-${HOST_ARCHITECTURE.name}`),
    });
    onTestFinished(() => server.end());
    const repository = await server.repository('backup');
    const { password } = await repository.issue();
    expect(await repository.keys(password)).toHaveLength(2);
  });
});

describe('the deb on Debian without Node', () => {
  let system: BootedSystemd;

  beforeAll(async () => {
    system = await BootedSystemd.boot('/bin/false');
    await cp(findPackage(`*_${HOST_ARCHITECTURE.debian}.deb`), system.path('/root/package.deb'));
  });

  afterAll(() => system?.end());

  it('takes a snapshot', async () => {
    await system.must('dpkg', '--install', '/root/package.deb');
    expect(await system.must('vault-snapshotd', 'version')).toMatch(/^vault-snapshotd \d/);
    await mkdir(system.path(dirname(CONFIG)), { recursive: true });
    const config = configuration({ local_storage: { path: join(STATE, 'snapshots') } });
    await writeFile(system.path(CONFIG), config, { mode: 0o640 });
    await system.must('chgrp', 'vault-snapshotd', CONFIG);
    await system.must('systemctl', 'enable', '--now', 'vault-snapshotd');
    await until(
      'a snapshot',
      async () => (await system.run('sh', '-c', `ls ${STATE}/snapshots/*.snap`)).code === 0,
    );
  });
});

describe('the rpm', () => {
  it('keeps the configuration and the snapshots when it is upgraded and removed', async () => {
    const scratch = await scratchDirectory();
    await writeFile(
      join(scratch, 'snapshot.json'),
      configuration({ spool_path: STATE, local_storage: { path: join(STATE, 'snapshots') } }),
    );
    const steps = [
      'export PATH=/usr/sbin:/usr/bin:/sbin:/bin',
      'mount -t tmpfs none /mnt',
      'mkdir /mnt/upper /mnt/work /mnt/root',
      'mount -t overlay -o "lowerdir=$1,upperdir=/mnt/upper,workdir=/mnt/work" overlay /mnt/root',
      'rpm() { command rpm --root /mnt/root --define "_dbpath /var/lib/rpm" --nodeps "$@"; }',
      'here() { chroot /mnt/root "$@"; }',
      'rpm --install "$3" 2>&1 | grep warning || true',
      'rpm --verify vault-snapshotd',
      'here vault-snapshotd version',
      'here systemctl is-enabled vault-snapshotd || true',
      'here getent passwd vault-snapshotd',
      `install -m 0640 "$2/snapshot.json" /mnt/root${CONFIG}`,
      `here chgrp vault-snapshotd ${CONFIG}`,
      `here install -d -o vault-snapshotd ${STATE}`,
      'here setpriv --reuid vault-snapshotd --regid vault-snapshotd --clear-groups vault-snapshotd --once >&2',
      'here systemctl enable vault-snapshotd',
      'rpm --upgrade --replacepkgs "$3"',
      'here systemctl is-enabled vault-snapshotd',
      'rpm --erase vault-snapshotd',
      `here find ${dirname(CONFIG)} ${STATE} -type f -name "*snap*" | grep -c snap`,
      'here find /usr /etc/systemd -name "*vault-snapshotd*"',
    ];
    const { stdout } = await runHere('unshare', [
      '--mount',
      'sh',
      '-euc',
      steps.join('\n'),
      'sh',
      await systemdRoot(),
      scratch,
      findPackage(`*.${HOST_ARCHITECTURE.rpm}.rpm`),
    ]);
    expect(stdout.split('\n')).toEqual([
      expect.stringMatching(/^vault-snapshotd \d/),
      'disabled',
      expect.stringMatching(/^vault-snapshotd:/),
      'enabled',
      // The three remaining files are the configuration, the snapshot and its manifest.
      '3',
      '',
    ]);
  });
});
