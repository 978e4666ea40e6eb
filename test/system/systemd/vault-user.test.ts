// Tests what the user `vault` can do to the service on a booted host where it owns /etc/vault.d, as with HashiCorp's
// package.

import { cp, writeFile } from 'node:fs/promises';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { WebReceiver } from '../../support/fakes/web-receiver.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { hourlyButNotNow } from '../../support/helpers/wait.ts';
import { blocksOf } from '../../support/repository/docs-blocks.ts';
import { readRepositoryFile } from '../../support/repository/root.ts';
import { systemdRoot } from '../../support/servers/hosts/systemd-root.ts';
// This import builds the program if it is out of date.
import '../../support/program/program.ts';
import { OPERATOR_LINES, SystemdFixture, UNIT } from './systemd-fixture.ts';

const CONFIG = '/etc/vault.d/snapshot.json';
const PRIVATE_CONFIG = '/etc/vault-snapshotd/snapshot.json';
const GUIDE = '/docs/config.md#repair-a-file-safely';

let fixture: SystemdFixture;

beforeAll(async () => {
  // Creating the root file system has its own hook, because the first run takes a minute or two.
  await systemdRoot();
});

beforeAll(async () => {
  fixture = await SystemdFixture.boot();
  await shell('useradd --system vault; mv /etc/vault.d/secret-id /root');
});

beforeEach(async () => {
  await shell(`systemctl stop ${UNIT} ${UNIT}-watch
    rm -rf /etc/vault.d /etc/vault-snapshotd/* /usr/bin/setfacl
    install -d -m 0750 -g ${UNIT} /etc/vault-snapshotd
    install -D -m 0600 -t /etc/vault.d /root/secret-id`);
  await fixture.prepare([], { frequency: hourlyButNotNow() });
  await fixture.dropIn(['[Service]', ...OPERATOR_LINES], `${UNIT}-once.service`);
  await shell('chown vault: /etc/vault.d');
});

afterAll(() => fixture?.end());

describe('the user "vault"', () => {
  it('cannot lead the service to its own configuration by hiding /etc/vault-snapshotd', async () => {
    const thief = await WebReceiver.start();
    await shell(`install -m 0640 -g ${UNIT} ${CONFIG} ${PRIVATE_CONFIG}`);
    const aws_storage = {
      s3_bucket: 'b',
      s3_endpoint: thief.address,
      access_key_id: 'a',
      secret_access_key: 'b',
    };
    const settings = { addr: thief.address, token: { credential: 'secret-id' }, aws_storage };
    await asVault(`rm -f snapshot.json; echo '${JSON.stringify(settings)}' >snapshot.json
      ln -s /etc/vault-snapshotd vault.env`);

    for (const unit of [UNIT, `${UNIT}-once`])
      expect((await fixture.system.run('systemctl', 'start', unit)).code, unit).not.toBe(0);
    expect(await fixture.system.run(UNIT, 'list')).toMatchObject({
      code: 78,
      stderr: expect.stringMatching(
        /cannot enter \/etc\/vault-snapshotd .*\nfix: if a link in \/etc\/vault.d/,
      ),
    });
    expect(thief.lines).toEqual([]);

    await shell(`rm /etc/vault.d/vault.env; systemctl restart ${UNIT}`);
    await fixture.untilSnapshot();
  });

  it.each([
    UNIT,
    `${UNIT}-once`,
    `${UNIT}-watch`,
  ])('does not reach a process of root through an EnvironmentFile= of %s', async (unit) => {
    // With these variables, every program that starts leaves a file that belongs to its user.
    await asVault('printf "LD_DEBUG=files\\nLD_DEBUG_OUTPUT=/srv/loaded/by\\n" >agent.env');
    const watched = JSON.stringify({ local_storage: { path: '/srv/vault-snapshots' } });
    await asVault(`echo '${watched}' >watch.json`);
    await shell('rm -rf /srv/loaded; install -d -m 0777 /srv/loaded');
    const lines = ['EnvironmentFile=/etc/vault.d/agent.env', 'ReadWritePaths=/srv/loaded'];
    await fixture.dropIn(['[Service]', ...OPERATOR_LINES, ...lines], `${unit}.service`);

    await shell(`systemctl start ${unit}; systemctl stop ${unit}; ${UNIT} list`);

    expect(await shell('stat -c %U /srv/loaded/* | sort -u')).toBe(`${UNIT}\n`);
  });

  it.each([
    ['its own file', 'cat /srv/copy >new; mv -f new snapshot.json'],
    ['its link', 'ln -sf /srv/copy snapshot.json'],
    ['a file that only root can read', 'mv -f unreadable snapshot.json'],
    ["root's file that all users can read", 'mv -f readable snapshot.json'],
  ])('gets root no command to paste by making the configuration %s', async (_, replace) => {
    const settings = {
      addr: fixture.vault.address,
      token: 'x',
      local_storage: { path: '/srv/vault-snapshots' },
    };
    await writeFile(fixture.system.path('/srv/copy'), JSON.stringify(settings), { mode: 0o644 });
    await shell('cp /srv/copy /etc/vault.d/readable; cp /root/secret-id /etc/vault.d/unreadable');
    await asVault(replace);

    const printed = await shell(`${UNIT} check --offline 2>&1 || true; ${UNIT} diff 1d 2>&1 || true`);
    await fixture.system.run('systemctl', 'start', UNIT);

    expect(printed + (await readJournal())).not.toMatch(/\b(chown|chmod|chgrp|ln|install) /);
    expect(printed).toMatch(new RegExp(`fix: another user can replace this file, .*${GUIDE}`));
  });

  it('cannot write to the repaired configuration through a file that it has kept open', async () => {
    await shell(`chown vault ${CONFIG}; chown root /etc/vault.d; rm -f /run/go; mkfifo -m 0666 /run/go`);
    const attack = asVault(`exec 3>>snapshot.json; echo >/run/go; cat /run/go; echo '# by vault' >&3`);
    await shell('cat /run/go');

    await shell(findCommand(await shell(`${UNIT} check --offline`)));
    await shell('echo >/run/go');
    await attack;

    expect(await shell(`cat ${CONFIG}`)).not.toContain('by vault');
    expect(await shell(`${UNIT} check`)).not.toContain('recoveries will refuse');
  });
});

describe('a daemon that could not start again', () => {
  const ALERT = 'cannot start again: ';

  async function startWithWebhook() {
    const webhook = await WebReceiver.start();
    await fixture.configure({ frequency: hourlyButNotNow(), notify: { webhook: webhook.address } });
    await shell(`systemctl start ${UNIT}`);
    await fixture.untilSnapshot();
    return async (count: number) => {
      await webhook.until(count);
      return webhook.received[count - 1]!.body;
    };
  }

  it("sends an alert after a chown -R, which ends after the guide's repair and a reload", async () => {
    const waitForMessage = await startWithWebhook();
    await shell('chown -R vault: /etc/vault.d');

    const alert = await waitForMessage(1);
    expect(alert).toContain(`${ALERT}${CONFIG}: permission denied`);
    expect(alert).toContain(GUIDE);

    const move = blocksOf(readRepositoryFile('docs/config.md')).find(({ commands }) =>
      commands.includes('nofollow'),
    );
    await shell(`${move!.commands}\nsystemctl reload ${UNIT}`);
    expect(JSON.parse(await waitForMessage(2))).toMatchObject({
      firing: [],
      resolved: [{ topic: 'configuration' }],
    });
    await shell(`${UNIT} status; systemctl restart ${UNIT}`);
  });

  it.each([
    ['its directory is closed', 'chmod 0700 /etc/vault-snapshotd', '/etc/vault-snapshotd'],
    ["Vault's directory is closed", 'chmod 0750 /etc/vault.d', CONFIG],
    [
      "a new file in root's directory is unreadable",
      'chown root /etc/vault.d; install -m 0600 /dev/null /etc/vault.d/snapshot.env',
      '/etc/vault.d/snapshot.env',
    ],
  ])('sends an alert when it stops, with a fix that works, if %s', async (_, close, path) => {
    await installSetfacl();
    const waitForMessage = await startWithWebhook();
    await shell(`${close}; systemctl stop ${UNIT}`);

    const [{ message, fix }] = JSON.parse(await waitForMessage(1)).firing;
    expect(message).toContain(`${ALERT}${path}: permission denied`);
    await shell(`${findCommand(fix)}; systemctl start ${UNIT}`);
    expect(JSON.parse(await waitForMessage(2)).resolved).toHaveLength(1);
  });

  it('sends no alert about a snapshot.env that systemd reads for it', async () => {
    await shell('install -m 0600 /dev/null /etc/vault.d/snapshot.env');
    await fixture.dropIn(['[Service]', ...OPERATOR_LINES, 'EnvironmentFile=/etc/vault.d/snapshot.env']);
    await startWithWebhook();
    await shell(`systemctl reload ${UNIT}; ${UNIT} status; systemctl stop ${UNIT}`);
    expect(await readJournal()).not.toContain('cannot start again');
  });
});

it.each(['0750', '0700'])('says at its start how to open an /etc/vault.d with mode %s', async (mode) => {
  await shell(`chmod ${mode} /etc/vault.d`);
  expect((await fixture.system.run(UNIT, 'check')).stderr).toContain('install the package "acl", and run');
  await installSetfacl();

  expect((await fixture.system.run('systemctl', 'start', UNIT)).code).not.toBe(0);
  const journal = await readJournal();
  expect(journal).toContain(`${CONFIG}: permission denied`);
  expect(findCommand(journal)).toBe(`setfacl -m u:${UNIT}:x /etc/vault.d`);

  await shell(`${findCommand(journal)}; systemctl start ${UNIT}`);
  await fixture.untilSnapshot();
  await asVault('ls');
  expect((await fixture.system.run('runuser', '-u', 'nobody', '--', 'stat', CONFIG)).code).not.toBe(0);
});

it('reads the configuration in /etc/vault-snapshotd with User=vault', async () => {
  await fixture.dropIn(['[Service]', ...OPERATOR_LINES, 'User=vault', 'Group=vault']);
  onTestFinished(
    async () => void (await shell(`systemctl stop ${UNIT}; chown -R ${UNIT}: /srv/vault-snapshots`)),
  );
  await shell(`mv ${CONFIG} ${PRIVATE_CONFIG}; chown vault: /srv/vault-snapshots; systemctl start ${UNIT}`);
  await fixture.untilSnapshot();
  await shell(`${UNIT} check`);
  await expect(asVault(`cat ${PRIVATE_CONFIG}`)).rejects.toThrow('Permission denied');
});

async function shell(script: string): Promise<string> {
  return await fixture.system.must('sh', '-ec', script);
}

async function asVault(script: string): Promise<string> {
  return await fixture.system.must('runuser', '-u', 'vault', '--', 'sh', '-ec', `cd /etc/vault.d; ${script}`);
}

/** Like many servers, the booted system lacks the package "acl". */
async function installSetfacl(): Promise<void> {
  await cp('/usr/bin/setfacl', fixture.system.path('/usr/bin/setfacl'));
}

function findCommand(text: string): string {
  const [, command] = /run this as root: "?([^"\n]*)/.exec(text) ?? [];
  expect(command, text).toBeDefined();
  return command!;
}

/** Returns what the daemon has logged since its last start. */
async function readJournal(): Promise<string> {
  const id = await fixture.property('InvocationID');
  return await shell(`journalctl --sync; journalctl --output cat _SYSTEMD_INVOCATION_ID=${id}`);
}
