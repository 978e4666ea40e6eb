// Follows the guides for directories, file servers, restic and encryption as an ordinary user, with Debian's
// OpenSSH, vsftpd and restic. One host plays the Vault node, the other node and the file server.

import { appendFile, cp, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { Authority } from '../../support/helpers/certificates.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { until } from '../../support/helpers/wait.ts';
import { type Block, blocksOf, missingLines } from '../../support/repository/docs-blocks.ts';
import { readRepositoryFile } from '../../support/repository/root.ts';
import { cacheDirectory, createOnce } from '../../support/servers/install/cache.ts';
import { downloadDebianPackages } from '../../support/servers/install/debian-packages.ts';
import { installSmallPackage } from '../packaging/small-packages.ts';
import { ALERTS_FILE, CA_FILE, ReadmeHost, WEBHOOK_URL } from './readme-host.ts';
import { usesSsh, Workstation } from './workstation.ts';
// This import builds the program if it is out of date.
import '../../support/program/program.ts';

const CONFIG_FILE = '/etc/vault-snapshotd/snapshot.json';
const FTPS_PASSWORD = 'the-password-of-a-test';
const RUN_DONE = 'sudo journalctl --unit vault-snapshotd --grep event=run_done';

/** vsftpd, and those of its dependencies that the booted Debian lacks. */
const SERVER_PACKAGES = ['vsftpd', 'openssl', 'ssl-cert', 'netbase'];

/** What the reader types when a command that contains this text asks. */
const ANSWERS = {
  '--ask webhook': WEBHOOK_URL,
  '/create-role.sh': '$VAULT_TOKEN',
  'passwd snapshots': `${FTPS_PASSWORD} ${FTPS_PASSWORD}`,
};

const DISK_PAGE = readRepositoryFile('docs/disk-and-file-servers.md');
const START = sectionOf(DISK_PAGE, 'Start the daemon');

const SETUPS = [
  { text: sectionOf(DISK_PAGE, 'A directory') + START, directory: '/srv/vault-snapshots' },
  { text: sectionOf(DISK_PAGE, 'SFTP') + START, directory: '/srv/snapshots/vault' },
  { text: sectionOf(DISK_PAGE, 'FTPS') + START, directory: '/srv/snapshots/vault' },
  { text: readRepositoryFile('docs/restic.md'), directory: '/srv/restic' },
];

it('leads from init to a signed snapshot and an alert, at each destination', async () => {
  const { host, workstation } = await bootAndInstall();
  await installServers(host);
  await workstation.addNode('nas.example');

  for (const { text, directory } of SETUPS) {
    let output = '';
    for (const block of blocksOf(text).filter(({ notRun }) => notRun === undefined)) {
      const commands = block.commands
        .replace('<fingerprint>', output.trim())
        .replace('<password file>', '/root/ftps-password');
      output = await follow(host, workstation, { ...block, commands });
    }

    await workstation.expectCopies();
    expect(await host.must(`sudo cat ${ALERTS_FILE}`), directory).toContain('test alert');
    // With a public key, only a signed snapshot is listed as verified, as the guides show.
    expect(await host.must(`sudo cat ${CONFIG_FILE}`)).toContain('"public_key"');
    for (const path of [directory, '/etc/vault-snapshotd'])
      expect((await host.type(`sudo runuser -u vault -- ls ${path}`)).stderr).toContain('Permission denied');
    await removeSetup(host, directory);
  }
});

it('encrypts and signs the snapshots of a running daemon', async () => {
  const { host, workstation } = await bootAndInstall();
  await cp('/usr/bin/openssl', host.system.path('/usr/bin/openssl'));
  await startUnsignedDaemon(host);

  const page = readRepositoryFile('docs/encryption.md');
  const examples = [...page.matchAll(/```json\n(.*?)```/gs)].map(([, json = '']) => JSON.parse(json));
  const [encryption, signing] = examples;
  for (const block of blocksOf(page)) {
    const output = await follow(host, workstation, block);
    if (block.commands.includes('keygen'))
      await changeSettings(host, { ...encryption, encrypt: output.match(/^age1\w+/gm) });
    if (block.commands.includes('vault-snapshotd snapshot'))
      await host.must(`sudo sh -c 'install -m 0644 /var/backups/vault-snapshotd/*.snap.age .'`);
    if (block.commands.includes('--config test.json')) expect(output).toMatch(/\bintact\b/);
    if (block.commands.includes('genpkey'))
      await changeSettings(host, { ...signing, public_key: output.split('\n')[1] });
  }

  await workstation.expectCopies('snapshot-signing-key');
  const { rows } = JSON.parse(await host.must('sudo vault-snapshotd list --json'));
  expect(rows.map(({ state }: { state: string }) => state)).toEqual(['verified', 'verified', 'verified']);
});

function sectionOf(page: string, heading: string): string {
  return page.split(/^## /m).find((section) => section.startsWith(`${heading}\n`))!;
}

/** Runs a block, answers its questions, and compares its output with the page. */
async function follow(host: ReadmeHost, workstation: Workstation, block: Block): Promise<string> {
  const { commands, when, shown } = block;
  if (usesSsh(commands)) return await workstation.paste(commands);
  if (when !== undefined) await until(when, async () => (await host.type(when)).code === 0);
  const [, answer = ''] = Object.entries(ANSWERS).find(([text]) => commands.includes(text)) ?? [];
  const output = await host.must(`printf '%s\\n' ${answer} | {\n${commands}\n}`);
  expect(missingLines(shown, output), `${commands}\n${output}`).toEqual([]);
  return output;
}

async function bootAndInstall() {
  const host = await ReadmeHost.boot();
  const { system } = host;
  // The small package needs Node. This copy comes before the host's placeholder in PATH.
  await cp(process.execPath, system.path('/usr/sbin/node'));
  await installSmallPackage(system);
  await host.must('sudo chown "$(id -un)" .');
  const workstation = new Workstation(system);
  await workstation.addThreeNodes();
  return { host, workstation };
}

async function installServers({ system }: ReadmeHost): Promise<void> {
  const downloads = join(cacheDirectory(), `vsftpd-packages-${process.arch}`);
  const architecture = (await system.must('dpkg', '--print-architecture')).trim();
  await createOnce(downloads, async (partial) => {
    await downloadDebianPackages(architecture, SERVER_PACKAGES, partial);
  });
  await cp(join(downloads, 'archives'), system.path('/opt/servers'), { recursive: true });
  await system.must('sh', '-c', 'DEBIAN_FRONTEND=noninteractive dpkg --install /opt/servers/*.deb');
  await system.must('systemctl', 'start', 'ssh');
  await cp('/usr/bin/restic', system.path('/usr/bin/restic'));

  const authority = await Authority.create(await scratchDirectory());
  const { certFile, keyFile } = await authority.issue('nas', { usage: 'server', names: ['DNS:nas.example'] });
  await cp(authority.caFile, system.path('/etc/ssl/nas-ca.pem'));
  await cp(certFile, system.path('/etc/ssl/certs/nas.example.pem'));
  await cp(keyFile, system.path('/etc/ssl/private/nas.example.key'));
  await writeFile(system.path('/root/ftps-password'), `${FTPS_PASSWORD}\n`);
  await appendFile(system.path('/etc/hosts'), '127.0.0.1 nas.example\n');
}

/** Undoes what a guide has done, so that the next one starts on a fresh installation. */
async function removeSetup({ system }: ReadmeHost, directory: string): Promise<void> {
  const commands = `systemctl disable --now vault-snapshotd
    rm -rf ${directory} ${ALERTS_FILE} /etc/vault-snapshotd/* /var/lib/vault-snapshotd
    rm -rf /etc/systemd/system/vault-snapshotd.service.d
    ! id snapshots || userdel --force snapshots
    systemctl daemon-reload
    journalctl --rotate --vacuum-size=1`;
  await system.must('sh', '-ec', commands);
}

async function startUnsignedDaemon(host: ReadmeHost): Promise<void> {
  await host.must(`sudo vault-snapshotd init local tls.ca_cert=${CA_FILE}`);
  await host.must('echo "$VAULT_TOKEN" | sudo /etc/vault-snapshotd/create-role.sh');
  await host.must('sudo rm /etc/vault-snapshotd/snapshot-signing-key');
  await changeSettings(host, { signing_key: undefined, public_key: undefined });
  await host.must('sudo systemctl enable --now vault-snapshotd');
  await until('a first snapshot', async () => (await host.type(RUN_DONE)).code === 0);
}

async function changeSettings({ system }: ReadmeHost, changes: object): Promise<void> {
  const settings = JSON.parse(await readFile(system.path(CONFIG_FILE), 'utf8'));
  await writeFile(system.path(CONFIG_FILE), JSON.stringify({ ...settings, ...changes }));
}
