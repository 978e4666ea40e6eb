// Installs, upgrades and removes the packages on a booted Debian, and follows docs/moving-over.md from the
// old agent.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { WebReceiver } from '../../support/fakes/web-receiver.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { until } from '../../support/helpers/wait.ts';
import { blocksOf } from '../../support/repository/docs-blocks.ts';
import { ROOT } from '../../support/repository/root.ts';
import { appRole } from '../../support/servers/vault/vault-data.ts';
import { GuideHost } from '../docs/guide-host.ts';
import { PACKAGES } from './small-packages.ts';

/** The configuration of both the old agent and our daemon. */
const CONFIG = '/etc/vault.d/snapshot.json';
/** The configuration that `startDaemon` writes. */
const OWN_CONFIG = '/etc/vault-snapshotd/snapshot.json';
const SNAPSHOTS = '/srv/vault-snapshots';
const STATE = '/var/lib/vault-snapshotd';
const INSTALL = 'dpkg --install vault-snapshotd_*.deb';
/**
 * This script plays the old agent. It reads its configuration once and writes a fake snapshot every second.
 */
const OLD_AGENT = `path=$(sed -n 's/.*"path":"\\([^"]*\\)".*/\\1/p' ${CONFIG})
while echo 'of the old agent' >"$path/raft_snapshot-$(date +%s%N).snap"; do sleep 1; done`;

const GUIDE = readFileSync(join(ROOT, 'docs/moving-over.md'), 'utf8');
const [install, setUser, addCa, check, preview, replace, list, addAlerts, rollBack] = blocksOf(
  GUIDE.slice(GUIDE.indexOf('## The Lucretius agent')),
) as [Block, Block, Block, Block, Block, Block, Block, Block, Block];
type Block = ReturnType<typeof blocksOf>[number];

let host: GuideHost;

beforeAll(async () => {
  host = await GuideHost.boot();
});

afterAll(() => host?.end());

/** Installs the old agent and removes ours. */
async function installOldAgent(mode: string): Promise<void> {
  await host.must('dpkg --purge vault-snapshotd');
  const { roleId, secretId } = await appRole(host.vault);
  const config = {
    addr: host.vault.address,
    role_id: roleId,
    secret_id: secretId,
    frequency: '1800s',
    retain: 24,
    local_storage: { path: SNAPSHOTS },
  };
  await host.write(CONFIG, JSON.stringify(config));
  await host.must(`mkdir ${SNAPSHOTS}; chown -R vault: /etc/vault.d ${SNAPSHOTS}; chmod ${mode} ${CONFIG}`);
  await host.startOldAgent('snapshot', OLD_AGENT);
  await expectOldAgent();
}

/** Runs a block of the guide, checks its exit code, and returns its output. */
async function follow(block: Block): Promise<string> {
  const { code, stdout, stderr } = await host.type(block);
  expect(code, `${block.commands}\n${stdout}${stderr}`).toBe(block.exitCode);
  return stdout;
}

/** Checks that only the old agent is running and enabled, and that it takes snapshots. */
async function expectOldAgent(): Promise<void> {
  expect(await services()).toEqual({ active: ['snapshot'], enabled: ['snapshot'] });
  await host.must(`touch /run/marker`);
  await until(
    'a snapshot of the old agent',
    async () => (await host.must(`find ${SNAPSHOTS} -name '*.snap' -newer /run/marker`)) !== '',
  );
}

async function services(): Promise<Readonly<Record<'active' | 'enabled', readonly string[]>>> {
  const unitsThatAre = async (state: string) => {
    const units = ['snapshot', 'vault-snapshotd'];
    const states = await Promise.all(
      units.map(async (unit) => (await host.must(`systemctl is-${state} ${unit} || true`)).trim()),
    );
    return units.filter((_, index) => states[index] === state);
  };
  return { active: await unitsThatAre('active'), enabled: await unitsThatAre('enabled') };
}

beforeEach(() => host.reset());

describe('migrating from the old agent', () => {
  it.each([
    '0640',
    '0644',
  ])('works as documented, including the way back, if the configuration has mode %s', async (mode) => {
    await installOldAgent(mode);
    await follow(install);
    await expectOldAgent();
    await follow(setUser);
    await follow(addCa);
    expect(await follow(check)).toMatch(/^local +ok /m);
    expect(await follow(preview)).toContain('kept');
    await expectOldAgent();
    await follow(replace);
    expect(await services()).toEqual({ active: ['vault-snapshotd'], enabled: ['vault-snapshotd'] });
    expect(await host.must('systemctl is-failed snapshot || true')).toBe('inactive\n');
    expect(await follow(list)).toContain('verified');
    const webhook = await WebReceiver.start();
    await follow({ ...addAlerts, commands: addAlerts.commands.replace('<webhook URL>', webhook.address) });
    expect(webhook.received.map(({ body }) => body)).toContainEqual(expect.stringContaining('test alert'));
    await follow(rollBack);
    await expectOldAgent();
    await host.must(INSTALL);
    await expectOldAgent();
  });

  it('keeps the old agent running when the rpm is installed or removed', async () => {
    await installOldAgent('0640');
    await host.withRpm(expectOldAgent);
    await expectOldAgent();
  });
});

describe('the deb', () => {
  const property = async (name: string) =>
    (await host.must(`systemctl show --value --property ${name} vault-snapshotd`)).trim();

  it('restarts the daemon after an upgrade or reinstallation, unless it is disabled', async () => {
    await host.must(INSTALL);
    await host.startDaemon();
    const pid = await property('MainPID');
    await host.must(INSTALL);
    expect(await property('ActiveState')).toBe('active');
    expect(await property('MainPID')).not.toBe(pid);
    await host.must('dpkg --remove vault-snapshotd');
    expect(await property('ActiveState')).toBe('inactive');
    await host.must(INSTALL);
    expect(await property('ActiveState')).toBe('active');
    await host.must(`systemctl disable --now vault-snapshotd; ${INSTALL}`);
    expect(await services()).toEqual({ active: [], enabled: [] });
  });

  it('has units that systemd accepts, even if the host only has essential programs', async () => {
    await host.must(INSTALL);
    expect(await host.must('systemd-analyze verify /usr/lib/systemd/system/vault-snapshotd* 2>&1')).toBe('');
  });

  it('has no unit that runs a command as root', async () => {
    await host.must(INSTALL);
    const units = '/usr/lib/systemd/system/vault-snapshotd*.service';
    expect(await host.must(`cat ${units}`)).not.toMatch(/^Exec\w+=[-@:]*[+!]/m);
    expect(await host.must(`grep -LxE 'User=vault-snapshotd|DynamicUser=yes' ${units} || true`)).toBe('');
  });

  it('can be upgraded even if the daemon cannot start', async () => {
    await host.must(INSTALL);
    await host.startDaemon();
    await host.write(OWN_CONFIG, '{');
    expect(await host.must(`${INSTALL} 2>&1`)).toContain('vault-snapshotd.service did not start');
  });

  it('keeps only the configuration, the user and snapshots after a purge', async () => {
    for (const kept of ['raft_snapshot-1.snap', 'raft_snapshot-1.snap.age', 'restic/snapshots/4bba301e']) {
      await host.must(INSTALL);
      await host.startDaemon();
      await host.must(`install -D /dev/null ${STATE}/${kept}`);
      expect(await host.must('dpkg --purge vault-snapshotd 2>&1')).toContain(`${STATE} is kept`);
      await host.must(`ls ${OWN_CONFIG} ${STATE}/${kept}; rm ${STATE}/${kept}`);
    }
    await host.must(
      `${INSTALL}; dpkg --purge vault-snapshotd; ls ${OWN_CONFIG}; getent passwd vault-snapshotd`,
    );
    const rest = "find /etc /usr /var/lib -name '*vault-snapshotd*' -not -path '/usr/lib/vault-snapshotd*'";
    expect(await host.must(`${rest} | sort`)).toBe(
      '/etc/systemd/system/vault-snapshotd.service.d\n/etc/vault-snapshotd\n',
    );
  });
});

describe.each(['deb', 'rpm'])('an upgrade of the %s from 2.5.0', (format) => {
  const DIRECTORY = '/etc/vault-snapshotd';
  const OLD_ACL = `echo 'a+ ${DIRECTORY} - - - - u:vault-snapshotd:x,m::rx' | systemd-tmpfiles --create -`;

  /** Installs the package again, and returns its stderr. */
  const upgrade = () =>
    format === 'deb'
      ? host.must(`${INSTALL} 2>&1 >/dev/null`)
      : host.system.rpm('--reinstall', host.path(join(PACKAGES, '*.rpm')));

  beforeEach(async () => {
    await upgrade();
    onTestFinished(async () => {
      await host.must('systemctl disable --now vault-snapshotd-watch vault-snapshotd-once.timer');
      await host.must(`umount --quiet ${DIRECTORY} || rm -r ${DIRECTORY}`);
    });
  });

  it.each([
    ['has the old ACL', OLD_ACL, 'vault-snapshotd 750'],
    ['has the group that init chose', `${OLD_ACL}; chgrp vault ${DIRECTORY}`, 'vault 750'],
    ['was opened for the old unit', `${OLD_ACL}; chmod 0755 ${DIRECTORY}`, 'vault-snapshotd 755'],
    ['cannot have an ACL', `mount -t ramfs -o mode=0700 none ${DIRECTORY}`, 'vault-snapshotd 750'],
  ])('lets User=vault enter its directory if that %s', async (_, change, groupAndMode) => {
    await host.must(`rm -r ${DIRECTORY}; install -d -m 0700 ${DIRECTORY}; ${change}`);
    await upgrade();
    expect(await host.must(`stat -c '%U:%G %a' ${DIRECTORY}`)).toBe(`root:${groupAndMode}\n`);
    await host.must(`runuser -u vault -g vault -G vault-snapshotd -- env --chdir=${DIRECTORY} true`);
  });

  it.each([
    ['vault-snapshotd.service', CONFIG],
    ['vault-snapshotd-once.timer', CONFIG],
    ['vault-snapshotd-watch.service', '/etc/vault.d/watch.json'],
  ])('prints the fix only if %s cannot read its configuration', async (unit, path) => {
    const config = {
      addr: 'http://127.0.0.1:1',
      token: 'unused',
      local_storage: { path: '/var/backups/vault-snapshotd' },
      notify: { heartbeat: 'http://127.0.0.1:1' },
    };
    await host.write(path, JSON.stringify(config));
    await host.must(`chgrp vault-snapshotd ${path}; chmod 0640 ${path}; chmod 0755 /etc/vault.d`);
    await host.must(`systemctl enable --now ${unit}`);
    expect(await upgrade()).not.toContain('vault-snapshotd');

    await host.must('chmod 0750 /etc/vault.d');
    expect(await upgrade()).toMatch(new RegExp(`^${unit} .*permission denied.*fix`, 'ms'));

    await host.must(`systemctl disable --now ${unit}`);
    expect(await upgrade()).not.toContain('vault-snapshotd');
  });
});
