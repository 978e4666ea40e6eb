// Runs packaging/install.sh on a booted Debian, and compares the result with the deb.

import { cp, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { until } from '../../support/helpers/wait.ts';
import { ROOT } from '../../support/repository/root.ts';
import { BootedSystemd, type ShellResult } from '../../support/servers/hosts/booted-systemd.ts';
import { removeVault, startVault } from '../../support/servers/vault/vault.ts';
import { appRole } from '../../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';
import { makeBinary } from './packages.ts';
import { makeSmallPackages } from './small-packages.ts';

const CLONE = '/root/clone';
const SCRIPT = `${CLONE}/packaging/install.sh`;
const CONFIG = '/etc/vault.d/snapshot.json';
const SNAPSHOTS = '/var/backups/vault-snapshotd';
const CLONED = ['dist', 'docs', 'packaging', 'config.example.json', 'LICENSE'];
const PAGES = ['README.md', 'CHANGELOG.md', 'SECURITY.md'];
/** These files of the deb only mean something to Debian's tools. */
const DEBIAN_ONLY = /\/copyright |\/lintian\//;
/** The rpm has this file instead of Debian's copyright file. */
const LICENSE = '/usr/share/licenses/vault-snapshotd/LICENSE 644 root';

let system: BootedSystemd;
let vault: VaultNode;

beforeAll(async () => {
  await makeBinary();
  // This system has no Node.
  [system, vault] = await Promise.all([BootedSystemd.boot('/bin/false'), startVault()]);
  for (const name of [...CLONED, ...PAGES])
    await cp(join(ROOT, name), system.path(join(CLONE, name)), { recursive: true });
  await makeSmallPackages(system.path('/root/packages'), '#!/bin/sh\n');
}, 1_800_000);

afterAll(() => Promise.all([system?.end(), vault && removeVault(vault)]));

beforeEach(async () => {
  await sh('rm -f /usr/sbin/apparmor_parser /usr/bin/aa-enabled; dpkg --purge vault-snapshotd');
  await sh(
    `${SCRIPT} --uninstall; rm -rf /etc/vault.d /etc/vault-snapshotd /var/lib/vault-snapshotd ${SNAPSHOTS}`,
  );
  await sh('systemctl reset-failed');
});

describe('packaging/install.sh', () => {
  it('installs the same files as the deb, with the same modes, whatever the umask is', async () => {
    await sh('dpkg --install /root/packages/*.deb');
    const expected = (await installedFiles()).filter((file) => !DEBIAN_ONLY.test(file));
    await sh(`dpkg --purge vault-snapshotd; umask 077; ${SCRIPT}`);
    expect((await installedFiles()).filter((file) => file !== LICENSE)).toEqual(expected);
    expect(await installedFiles()).toContain(LICENSE);
    expect(expected).toContain('/usr/share/man/man1/vault-snapshotd.1.gz 644 root');
    expect(await sh("stat --format='%U:%G %a' /etc/vault-snapshotd")).toBe('root:vault-snapshotd 750\n');
  });

  it.each([SCRIPT, `${SCRIPT} --uninstall`])('deletes the root step of 2.5.0 with %s', async (command) => {
    await sh('install -D /dev/null /usr/libexec/vault-snapshotd/grant-config-access');
    await sh(`touch /usr/lib/tmpfiles.d/vault-snapshotd.conf; ${command}`);
    expect(await sh("find /usr/libexec /usr/lib/tmpfiles.d -name 'vault-snapshotd*'")).toBe('');
  });

  it('fails with the reason if the daemon can no longer read its configuration', async () => {
    await sh(SCRIPT);
    await enableService();
    await sh('chmod 0750 /etc/vault.d');
    expect(await system.run(SCRIPT)).toMatchObject(failure(`${CONFIG}: permission denied`));
  });

  it('only asks for a configuration if there is none, and leads from the old agent to its guide', async () => {
    expect(await sh(SCRIPT)).toContain('write a configuration');
    expect(await sh(`echo {} >${CONFIG}; ${SCRIPT}`)).toContain('test your configuration');
    const besideAgent = await sh(
      `systemd-run --unit=snapshot sleep infinity; ${SCRIPT}; systemctl stop snapshot`,
    );
    expect(besideAgent).toContain('docs/moving-over.md');
    expect(besideAgent).not.toContain('enable --now');
  });

  it('starts nothing at first, and restarts a running daemon when it runs again', async () => {
    expect(await sh(SCRIPT)).toContain('systemctl enable --now vault-snapshotd');
    expect(await property('ActiveState')).toBe('inactive');
    await enableService();
    const pid = await property('MainPID');
    expect(await sh(SCRIPT)).toContain('Restarted vault-snapshotd.service');
    expect(await property('ActiveState')).toBe('active');
    expect(await property('MainPID')).not.toBe(pid);
  });

  it('removes everything but the user, the configuration, credentials and snapshots', async () => {
    await sh(SCRIPT);
    await enableService();
    await sh('echo secret >/etc/vault-snapshotd/secret-id');
    const checksums = `sha256sum ${CONFIG} /etc/vault-snapshotd/secret-id ${SNAPSHOTS}/*.snap`;
    const before = await sh(checksums);
    await sh(`${SCRIPT} --uninstall`);
    expect(await property('ActiveState')).toBe('inactive');
    expect(await sh("find /usr /etc -name '*vault-snapshotd*'")).toBe('/etc/vault-snapshotd\n');
    expect(await sh(checksums)).toBe(before);
    expect(await sh(`stat --format=%U ${SNAPSHOTS}`)).toBe('vault-snapshotd\n');
  });

  it('keeps the installed program if the new one does not run', async () => {
    await sh(SCRIPT);
    await sh(`mkdir -p /root/broken/dist; cp -r ${CLONE}/packaging /root/broken`);
    await sh('cp /bin/false /root/broken/dist/vault-snapshotd');
    expect(await system.run('/root/broken/packaging/install.sh')).toMatchObject(failure('does not run here'));
    expect(await sh('vault-snapshotd --version')).toMatch(/^vault-snapshotd \d/);
    expect(await sh('ls /usr/bin/vault-snapshotd*')).toBe('/usr/bin/vault-snapshotd\n');
  });

  it('does not touch the files of a package', async () => {
    await sh('dpkg --install /root/packages/*.deb');
    expect(await system.run(SCRIPT)).toMatchObject(failure('belongs to a package'));
    expect(await system.run(SCRIPT, '--uninstall')).toMatchObject(failure('belongs to a package'));
    expect(await sh('dpkg --verify vault-snapshotd')).toBe('');
  });

  it('says what to do without root, without a build, and after an unknown argument', async () => {
    await sh(`mkdir -p /opt/unbuilt; cp -r ${CLONE}/packaging /opt/unbuilt; chmod -R a+rX /opt/unbuilt`);
    const script = '/opt/unbuilt/packaging/install.sh';
    expect(await system.run('setpriv', '--reuid=65534', script)).toMatchObject(failure('sudo'));
    expect(await system.run(script)).toMatchObject(failure('npm run build:binary'));
    expect(await system.run(SCRIPT, '--remove')).toMatchObject({ code: 2 });
    expect(await installedFiles()).toEqual([]);
  });

  // The test kernel has no AppArmor, so scripts stand in for its programs.
  it('loads and removes the AppArmor profile if the host can read it', async () => {
    const profile = '/etc/apparmor.d/vault-snapshotd';
    await writeFile(system.path('/usr/bin/aa-enabled'), '#!/bin/sh\n', { mode: 0o755 });
    const parser = system.path('/usr/sbin/apparmor_parser');
    await writeFile(parser, '#!/bin/sh\nexit 1\n', { mode: 0o755 });
    await sh(`${SCRIPT}; test ! -e ${profile}`);

    await writeFile(parser, '#!/bin/sh\necho "$1" >>/root/parser.log\n');
    await sh(`${SCRIPT}; cmp ${CLONE}/packaging/apparmor/vault-snapshotd ${profile}`);
    await sh(`${SCRIPT} --uninstall; test ! -e ${profile}`);
    expect(await readFile(system.path('/root/parser.log'), 'utf8')).toBe('-QK\n--replace\n--remove\n');
  });
});

async function sh(commands: string): Promise<string> {
  return await system.must('sh', '-euc', commands);
}

/** Lists the path, mode and owner of each of our files in /usr. */
async function installedFiles(): Promise<readonly string[]> {
  const files = await sh("find /usr -path '*vault-snapshotd*' -type f -printf '%p %m %u\\n' | sort");
  return files.split('\n').filter(Boolean);
}

async function property(name: string): Promise<string> {
  return (await sh(`systemctl show --value --property ${name} vault-snapshotd`)).trim();
}

/** Enables the service, and waits until it has stored a snapshot. */
async function enableService(): Promise<void> {
  const { roleId, secretId } = await appRole(vault);
  const config = {
    addr: vault.address,
    role_id: roleId,
    secret_id: secretId,
    local_storage: { path: SNAPSHOTS },
  };
  // The script has created /etc/vault.d, which does not exist on hosts with OpenBao.
  await writeFile(system.path(CONFIG), JSON.stringify(config), { mode: 0o640 });
  await sh(`chgrp vault-snapshotd ${CONFIG}`);
  await sh('systemctl enable --now vault-snapshotd');
  await until('a snapshot', async () => (await system.run('sh', '-c', `ls ${SNAPSHOTS}/*.snap`)).code === 0);
}

function failure(text: string): Partial<ShellResult> {
  return { code: 1, stderr: expect.stringContaining(text) };
}
