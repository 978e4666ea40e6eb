// Tests our program in the systemd unit of the Lucretius agent. That unit has no state directory, its user has no
// home, and its reload command is the same as its start command.

import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { hourlyButNotNow, until } from '../../support/helpers/wait.ts';
import { blocksOf } from '../../support/repository/docs-blocks.ts';
import { ROOT } from '../../support/repository/root.ts';
import { systemdRoot } from '../../support/servers/hosts/systemd-root.ts';
import { type AppRole, appRole } from '../../support/servers/vault/vault-data.ts';
// This import builds the program if it is out of date.
import '../../support/program/program.ts';
import { SystemdFixture } from './systemd-fixture.ts';

const CONFIG = '/etc/vault.d/snapshot.json';
const AGENT = '/usr/local/bin/vault_raft_snapshot_agent';
const OLD_UNIT = `[Unit]
ConditionFileNotEmpty=${CONFIG}

[Service]
ExecStart=${AGENT}
ExecReload=${AGENT}
User=vault
Group=vault
Type=simple
Restart=on-failure
KillMode=process
`;
const FALLBACK = '/var/tmp/vault-snapshotd-fallback-700';
const FALLBACK_NOTE = 'the state directory is temporary';

let fixture: SystemdFixture;
let role: AppRole;

beforeAll(async () => {
  // Creating the root file system has its own hook, because the first run takes a minute or two.
  await systemdRoot();
});

beforeAll(async () => {
  fixture = await SystemdFixture.boot();
  role = await appRole(fixture.vault);
  await writeFile(fixture.system.path('/etc/systemd/system/snapshot.service'), OLD_UNIT);
  await shell(`systemctl disable vault-snapshotd
    useradd --system --uid 700 --no-create-home vault
    chown vault: /srv/vault-snapshots`);
});

beforeEach(async () => {
  await fixture.dropIn([], 'snapshot.service');
  await shell(`systemctl stop snapshot
    systemctl reset-failed
    rm -rf /srv/vault-snapshots/* /var/lib/vault-snapshotd* /var/tmp/vault-snapshotd* /home/vault ${CONFIG} ${AGENT}
    rm -f /etc/vault-snapshotd/*
    chown vault: /etc/vault.d
    install -m 0600 -o vault -g vault /dev/null ${CONFIG}
    install /usr/bin/vault-snapshotd ${AGENT}`);
  await configure();
});

afterAll(() => fixture?.end());

describe('the unit of the Lucretius agent', () => {
  it('starts, takes a snapshot, and keeps its private state directory after a restart', async () => {
    await start();
    expect(await shell('stat -c "%n %U %a" /var/tmp/vault-snapshotd*')).toBe(`${FALLBACK} vault 700\n`);
    expect(await journal()).toContain(FALLBACK_NOTE);

    await restart();

    expect(await journal()).toContain(`state=${FALLBACK}\n`);
    expect(await countSnapshots()).toBe(1);
  });

  it('reloads the running daemon, and keeps it running if the new configuration is invalid', async () => {
    await start();
    const pid = await property('MainPID');

    await shell('systemctl reload snapshot');
    expect(await journal()).toContain('event=config_reloaded');
    expect(await journal()).not.toContain('fix:');

    await configure({ retain: 'many' });
    await expect(shell('systemctl reload snapshot')).rejects.toThrow();
    await configure({ spool_path: '/srv/vault-snapshots/state' });
    await expect(shell('systemctl reload snapshot')).rejects.toThrow();
    expect(await journal()).toContain('a reload cannot move the state directory');

    expect(await property('ActiveState')).toBe('active');
    expect(await shell('cat /sys/fs/cgroup/system.slice/snapshot.service/cgroup.procs')).toBe(`${pid}\n`);
    expect(await countSnapshots()).toBe(1);
  });

  it('reloads right after the start, before the daemon is ready', async () => {
    await shell('systemctl start snapshot; systemctl reload snapshot');
    expect(await journal()).toContain('event=config_reloaded');
    expect(await property('NRestarts')).toBe('0');
  });

  it.each([
    { setup: 'no home', script: '', lines: [] },
    { setup: 'a home', script: 'install -d -o vault /home/vault', lines: [] },
    { setup: 'PrivateTmp=', script: '', lines: ['PrivateTmp=yes'] },
  ])("lets root's commands reach the daemon with $setup", async ({ setup, script, lines }) => {
    await shell(script);
    await fixture.dropIn(['[Service]', ...lines], 'snapshot.service');
    await start();

    for (const owner of ['vault', 'root']) {
      await shell(`chown ${owner} ${CONFIG}; chmod 0640 ${CONFIG}`);
      expect(await shell('vault-snapshotd status')).toContain('leader');
      expect(await shell('vault-snapshotd --once 2>&1')).toContain('event=daemon_asked');
      expect((await shell('vault-snapshotd check')).includes(FALLBACK_NOTE)).toBe(setup !== 'a home');
    }
    expect(await shell('find /srv/vault-snapshots ! -user vault')).toBe('');
  });

  it('still works after following the advice of "check"', async () => {
    expect(await shell('vault-snapshotd check')).toContain('another user can replace this file');
    await shell('chown root /etc/vault.d');
    // The daemon is not running yet, and the user of our own unit exists, too.
    const checked = await shell('vault-snapshotd check');
    const [, fix = ''] = /run this as root: (.*)/.exec(checked) ?? [];
    expect(fix).toBe(
      `sh -c 'install -T -m 640 -g vault ${CONFIG} ${CONFIG}.new && mv -f ${CONFIG}.new ${CONFIG}'`,
    );
    await shell(fix);
    await start();
    const restore = `VAULT_TOKEN=${fixture.vault.rootToken} vault-snapshotd restore --dry-run`;
    expect(await shell(restore)).toContain('nothing was changed: this was a dry run');
    await restart();

    await fixture.dropIn(['[Service]', ...checked.match(/StateDirectory\w*=[\w-]+/g)!], 'snapshot.service');
    await restart();

    expect(await journal()).toContain('state=/var/lib/vault-snapshotd\n');
    expect(await shell('vault-snapshotd check')).not.toMatch(/temporary|recoveries will refuse/);
    expect(await countSnapshots()).toBe(1);
  });

  it("recovers with the guide's copy for recoveries, while the daemon keeps its own file", async () => {
    await start();
    const [, copy] = await readGuide();
    await shell(copy!.commands);

    expect(await shell('vault-snapshotd check')).not.toContain('recoveries will refuse');
    const restore = `VAULT_TOKEN=${fixture.vault.rootToken} vault-snapshotd restore --dry-run`;
    expect(await shell(restore)).toContain('nothing was changed: this was a dry run');
    await restart();
  });

  it('gets no advice to move the configuration, without which it does not start', async () => {
    await shell('chown nobody /etc/vault.d');
    expect(await shell('vault-snapshotd check --offline')).toContain(
      "fix: make root the owner of /etc/vault.d, but only if the guide's conditions allow it",
    );
  });

  it('works without our package and without D-Bus', async () => {
    const unit = '/usr/lib/systemd/system/vault-snapshotd.service';
    const moved = [unit, '/run/dbus/system_bus_socket'].join(' ');
    await shell(`for file in ${moved}; do mv $file $file.off; done; systemctl daemon-reload`);
    onTestFinished(async () => void (await shell(`for file in ${moved}; do mv $file.off $file; done`)));

    await shell('chown root /etc/vault.d');
    expect(await shell(`${AGENT} check`)).toContain('-g vault ');
    await shell('chown vault /etc/vault.d');
    await start();

    for (const owner of ['vault', 'root']) {
      await shell(`chown ${owner} ${CONFIG}; chmod 0640 ${CONFIG}`);
      expect(await shell(`${AGENT} --once 2>&1`)).toContain('event=daemon_asked');
      const checked = await shell(`${AGENT} check`);
      expect(checked).toContain(FALLBACK_NOTE);
      expect(checked).not.toContain('another user owns');
    }
  });

  it('is ignored while it runs the old agent, until the commands in the guide replace that', async () => {
    await shell(`printf '#!/bin/sh\\nexec sleep infinity\\n' >${AGENT}; systemctl start snapshot`);
    await shell(`chown root /etc/vault.d; chmod 0644 ${CONFIG}`);
    const { stdout } = await fixture.system.run('vault-snapshotd', 'check', '--offline');
    expect(stdout).toContain('-g vault-snapshotd ');
    await shell(`chmod 0600 ${CONFIG}`);

    const [replace] = await readGuide();
    expect(await shell(replace!.commands)).toContain('-g vault ');
    await untilReady();
  });
});

describe('the fallback directory', () => {
  it.each([
    { planted: 'a directory', script: `mkdir -m 0777 ${FALLBACK} ${FALLBACK}-0` },
    { planted: 'a link', script: `ln -s /srv/vault-snapshots ${FALLBACK}` },
  ])('gets another name if another user has planted $planted', async ({ script }) => {
    await fixture.system.must('runuser', '-u', 'nobody', '--', 'sh', '-ec', script);
    await start();
    const directory = (await shell('find /var/tmp -maxdepth 1 -user vault -perm 700')).trim();
    expect(await journal()).toContain(`state=${directory}\n`);
    expect(await shell('find /var/tmp -user nobody -type d ! -empty')).toBe('');

    await shell(`rm -r ${FALLBACK}`);
    await restart();
    expect(await journal()).toContain(`state=${directory}\n`);
  });

  it('is abandoned if another user creates it again after it was deleted', async () => {
    await start();
    // The daemon checks the directory before each save, so it must not be frozen in between. Its saves end after
    // retention has run.
    const readState = () => shell(`cat ${FALLBACK}/state-*.json`);
    await until('the last save', async () => {
      const saved = await readState();
      await untilReady();
      return Boolean(JSON.parse(saved).state.jobs.retention?.ended_at) && saved === (await readState());
    });
    const pid = await property('MainPID');

    // The copy has the names of the lock and the socket, so that nothing seems to be missing.
    await shell(`kill -STOP ${pid}
      names=$(ls -A ${FALLBACK})
      rm -r ${FALLBACK}
      install -d -m 0777 -o nobody ${FALLBACK}
      (cd ${FALLBACK}; runuser -u nobody -- touch $names)
      kill -CONT ${pid}`);

    await until('a restart', async () => (await property('NRestarts')) === '1');
    await untilReady();
    expect(await shell(`find ${FALLBACK} ! -user nobody`)).toBe('');
  });

  it('keeps the lock and the socket when systemd cleans up old files', async () => {
    await start();
    await shell(`touch ${FALLBACK}/old; echo 'd /var/tmp 1777 root root 0' | systemd-tmpfiles --clean -`);
    const names = await shell(`ls -A ${FALLBACK}`);
    expect(names).not.toMatch(/^old$/m);
    expect(names).toMatch(/^\.daemon-\w+\.lock$/m);
    expect(names).toMatch(/^status\.sock$/m);
  });
});

async function shell(script: string): Promise<string> {
  return await fixture.system.must('sh', '-ec', script);
}

async function readGuide() {
  const guide = await readFile(join(ROOT, 'docs/moving-over.md'), 'utf8');
  return blocksOf(guide.slice(guide.indexOf('### Keep the old unit')));
}

async function configure(settings: Readonly<Record<string, unknown>> = {}): Promise<void> {
  const defaults = {
    addr: fixture.vault.address,
    retain: 72,
    frequency: hourlyButNotNow(),
    role_id: role.roleId,
    secret_id: role.secretId,
    local_storage: { path: '/srv/vault-snapshots' },
  };
  await writeFile(fixture.system.path(CONFIG), JSON.stringify({ ...defaults, ...settings }));
}

/** Starts the unit, and waits for its first snapshot. */
async function start(): Promise<void> {
  await shell('systemctl start snapshot');
  await until('a snapshot or an error', async () => /run done|fix:/.test(await journal()));
  expect(await journal()).toContain('Successfully created local snapshot to /srv/vault-snapshots/');
}

async function restart(): Promise<void> {
  await shell('systemctl restart snapshot');
  await untilReady();
}

async function untilReady(): Promise<void> {
  await until('no problems', async () => (await fixture.system.run('vault-snapshotd', 'status')).code === 0);
}

async function property(name: string): Promise<string> {
  return (await shell(`systemctl show --value --property ${name} snapshot`)).trim();
}

/** Returns what the unit's processes have logged since its last start. */
async function journal(): Promise<string> {
  const id = await property('InvocationID');
  return await shell(`journalctl --sync; journalctl --output cat _SYSTEMD_INVOCATION_ID=${id}`);
}

async function countSnapshots(): Promise<number> {
  return Number(await shell('ls /srv/vault-snapshots/*.snap | wc -l'));
}
