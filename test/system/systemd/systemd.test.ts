// Tests the packaged units with a booted systemd and a real server.

import { once } from 'node:events';
import { readFile, writeFile } from 'node:fs/promises';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { Authority } from '../../support/helpers/certificates.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { until } from '../../support/helpers/wait.ts';
import { systemdRoot } from '../../support/servers/hosts/systemd-root.ts';
import { removeVault, startVault } from '../../support/servers/vault/vault.ts';
import { appRole } from '../../support/servers/vault/vault-data.ts';
// This import builds the program if it is out of date.
import '../../support/program/program.ts';
import { ROOT } from '../../support/repository/root.ts';
import { OPERATOR_LINES, SystemdFixture, UNIT, UNIT_FILES } from './systemd-fixture.ts';

const CONFIG = '/etc/vault.d/snapshot.json';

let fixture: SystemdFixture;

beforeAll(async () => {
  // Creating the root file system has its own hook, because the first run takes a minute or two.
  await systemdRoot();
});

beforeAll(async () => {
  fixture = await SystemdFixture.boot();
});

afterAll(() => fixture?.end());

describe('the systemd unit', () => {
  it('starts, reads its credential, takes a snapshot and shows it in its status', async () => {
    await fixture.startFresh();
    expect(await fixture.property('ActiveState')).toBe('active');
    await fixture.untilProperty('StatusText', /^leader: All good: latest snapshot \d+ s old/);
    expect(await fixture.system.must('ls', '/srv/vault-snapshots')).toMatch(/raft_snapshot-\d+\.snap/);
    expect((await fixture.journal()).filter(({ MESSAGE }) => MESSAGE.includes('event=lock_failed'))).toEqual(
      [],
    );
  });

  it('reloads its configuration and keeps the old one if the new one is invalid', async () => {
    await fixture.startFresh();
    const pid = await fixture.property('MainPID');
    await fixture.configure({ local_storage: { path: '/srv/vault-snapshots/second' } });
    await fixture.system.must('systemctl', 'reload', UNIT);
    await until(
      'a snapshot at the new place',
      async () => (await fixture.system.run('sh', '-c', 'ls /srv/vault-snapshots/second/*.snap')).code === 0,
    );
    await fixture.configure({ retain: 'many' });
    const refused = await fixture.system.run('systemctl', 'reload', UNIT);
    expect(refused.code).not.toBe(0);
    await fixture.untilProperty('ActiveState', /^active$/);
    expect(await fixture.property('MainPID')).toBe(pid);
    expect((await fixture.journal()).some(({ MESSAGE }) => MESSAGE.includes('event=config_rejected'))).toBe(
      true,
    );
  });

  it('fails to reload a file with a misspelled key, applies none of it, but can still restart', async () => {
    await fixture.startFresh();
    const hasSnapshotAtNewPlace = async () =>
      (await fixture.system.run('sh', '-c', 'ls /srv/vault-snapshots/second/*.snap')).code === 0;
    const settings = { local_storage: { path: '/srv/vault-snapshots/second' }, snapshot_timeot: '2h' };
    await fixture.configure(settings);

    expect((await fixture.system.run('systemctl', 'reload', UNIT)).code).not.toBe(0);

    await fixture.system.must('vault-snapshotd', 'snapshot');
    expect(await hasSnapshotAtNewPlace()).toBe(false);
    expect((await fixture.system.run('vault-snapshotd', 'status')).code).toBe(78);

    await fixture.system.must('systemctl', 'restart', UNIT);
    await until('a snapshot at the new place', hasSnapshotAtNewPlace);
    // The daemon has started with the unknown key, so that key does not make later reloads fail.
    await fixture.configure({ ...settings, retain: 7 });
    await fixture.system.must('systemctl', 'reload', UNIT);

    await fixture.configure({ ...settings, spool_path: '/var/lib/vault-snapshotd/moved' });
    expect((await fixture.system.run('systemctl', 'reload', UNIT)).code).not.toBe(0);
    expect(await fixture.system.must('journalctl', '-u', UNIT)).toContain(
      'a reload cannot move the state directory',
    );
    await fixture.system.must('systemctl', 'restart', UNIT);
    await fixture.system.must('test', '-S', '/var/lib/vault-snapshotd/moved/status.sock');
  });

  it('gets a new state directory if it is deleted, although the service cannot create one', async () => {
    await fixture.startFresh(['RestartSec=100ms']);
    await fixture.system.must('sh', '-c', 'until rm -r /var/lib/vault-snapshotd; do :; done');
    await until('a response', async () => (await fixture.system.run('vault-snapshotd', 'status')).code === 0);
    await fixture.system.must('vault-snapshotd', 'snapshot');
  });

  it('notifies the watchdog and is restarted if it hangs', async () => {
    await fixture.startFresh(['WatchdogSec=5s', 'RestartSec=100ms']);
    const pid = await fixture.property('MainPID');
    const lastNotification = async () => Number(await fixture.property('WatchdogTimestampMonotonic'));
    const first = await lastNotification();
    await until(
      'a period of the watchdog to pass',
      async () => (await lastNotification()) - first > 6_000_000,
    );
    expect(await fixture.property('MainPID')).toBe(pid);
    expect(await fixture.property('NRestarts')).toBe('0');
    await fixture.system.must('sh', '-c', `kill -STOP ${pid}`);
    await fixture.untilProperty('NRestarts', /^1$/);
    await fixture.untilProperty('ActiveState', /^active$/);
    expect(await fixture.property('MainPID')).not.toBe(pid);
  });

  it('is not restarted with an invalid configuration', async () => {
    await fixture.prepare(['RestartSec=100ms'], { retain: 'many' });
    expect((await fixture.system.run('systemctl', 'start', UNIT)).code).not.toBe(0);
    expect(await fixture.property('ExecMainStatus')).toBe('78');
    expect(await fixture.property('ActiveState')).toBe('failed');
    expect(await fixture.property('NRestarts')).toBe('0');
  });

  it('says how to fix a configuration that only root can read', async () => {
    await fixture.prepare();
    await fixture.system.must('sh', '-ec', `chgrp root ${CONFIG}; chmod 0600 ${CONFIG}`);
    const fix = `sh -c 'chgrp vault-snapshotd ${CONFIG} && chmod 0640 ${CONFIG}'`;
    expect((await fixture.system.run('vault-snapshotd', 'check')).stderr).toContain(fix);
    expect((await fixture.system.run('systemctl', 'start', UNIT)).code).not.toBe(0);
    expect((await fixture.journal()).map(({ MESSAGE }) => MESSAGE).join('\n')).toContain(fix);
    await fixture.system.must('sh', '-c', `${fix} && systemctl start ${UNIT}`);
    await fixture.untilSnapshot();
  });

  it('only starts with a snapshot.env that it cannot read if systemd loads that file', async () => {
    const { system } = fixture;
    await fixture.prepare();
    const variables = '/etc/vault.d/snapshot.env';
    onTestFinished(async () => void (await system.must('rm', variables)));
    await system.must('install', '-m', '0600', '/dev/null', variables);
    expect((await system.run('systemctl', 'start', UNIT)).code).not.toBe(0);
    expect(await system.must('systemctl', 'show', '--value', '--property=ExecMainStatus', UNIT)).toBe('78\n');

    await fixture.dropIn(['[Service]', ...OPERATOR_LINES, `EnvironmentFile=-${variables}`]);
    await system.must('systemctl', 'start', UNIT);
    await fixture.untilSnapshot();
    await system.must('systemctl', 'reload', UNIT);

    const withoutBus = 'InaccessiblePaths=/run/dbus';
    await fixture.dropIn(['[Service]', ...OPERATOR_LINES, `EnvironmentFile=${variables}`, withoutBus]);
    await system.must('systemctl', 'restart', UNIT);
  });

  it('runs config.example.json once its placeholders are filled in', async () => {
    await fixture.prepare();
    await fixture.dropIn([]);
    const directory = await scratchDirectory();
    const authority = await Authority.create(directory);
    const certificate = await authority.issue('vault', { usage: 'server', names: ['IP:127.0.0.1'] });
    const vault = await startVault({ tls: { ...certificate, caFile: authority.caFile } });
    onTestFinished(() => removeVault(vault));
    const { roleId, secretId } = await appRole(vault);
    await fixture.system.must('touch', '/etc/ca.pem');
    await writeFile(fixture.system.path('/etc/ca.pem'), await readFile(authority.caFile));
    const example = (await readFile(join(ROOT, 'config.example.json'), 'utf8'))
      .replace('https://127.0.0.1:8200', vault.address)
      .replace('<CA file>', '/etc/ca.pem')
      .replace('<role ID>', roleId)
      .replace('<secret ID>', secretId);
    await writeFile(fixture.system.path(CONFIG), example);
    await fixture.system.must('vault-snapshotd', 'check');
    await fixture.system.must('systemctl', 'start', UNIT);
    await fixture.untilProperty('StatusText', /^leader: All good: latest snapshot/);
  });

  it('becomes ready even if Vault is sealed or unreachable', async () => {
    await fixture.prepare();
    await fixture.vault.seal();
    await fixture.system.must('systemctl', 'start', UNIT);
    await fixture.untilProperty('StatusText', /^unknown: .*sealed/);
    expect(await fixture.property('ActiveState')).toBe('active');
    await fixture.vault.unseal();
    await fixture.prepare([], { addr: 'http://127.0.0.1:1' });
    await fixture.system.must('systemctl', 'start', UNIT);
    await fixture.untilProperty('StatusText', /^unknown: .*refused/);
    expect(await fixture.property('ActiveState')).toBe('active');
  });
});

describe("the unit's hardening", () => {
  it('gets a good rating from systemd-analyze', async () => {
    const verified = await fixture.system.run('systemd-analyze', 'verify', ...UNIT_FILES);
    expect(verified).toEqual({ code: 0, stdout: '', stderr: '' });
    // The threshold is in tenths: an exposure above 1.5 fails.
    for (const file of UNIT_FILES.slice(0, 2))
      await fixture.system.must(
        'systemd-analyze',
        'security',
        '--no-pager',
        '--offline=yes',
        '--threshold=15',
        file,
      );
  });

  it('only allows writes to the destination and the state directory', async () => {
    await fixture.prepare();
    await fixture.system.must('touch', '/run/marker');
    await fixture.system.must('systemctl', 'start', UNIT);
    await fixture.untilSnapshot();
    await fixture.system.must('systemctl', 'stop', UNIT);
    // The last four paths are written by systemd itself: a private /tmp for the unit, its state and the
    // journal.
    const allowedPaths = [
      '/srv/vault-snapshots',
      '/var/lib/vault-snapshotd',
      '/tmp',
      '/var/tmp',
      '/var/lib/systemd',
      '/var/log/journal',
    ];
    const exclusions = allowedPaths.flatMap((path) => ['-not', '-path', path, '-not', '-path', `${path}/*`]);
    // If systemd has only now created the state directory, that has changed its parent.
    exclusions.push('-not', '-path', '/var/lib');
    expect(await fixture.system.must('find', '/', '-xdev', '-newer', '/run/marker', ...exclusions)).toBe('');
    expect(await fixture.system.must('find', '/tmp', '/var/tmp', '-user', UNIT)).toBe('');
    expect(
      await fixture.system.must('find', '/srv', '-xdev', '-newer', '/run/marker', '-name', '*.snap'),
    ).toMatch(/raft_snapshot-\d+\.snap\n$/);
  });

  it('blocks writes to a destination that is not in ReadWritePaths, even if the service user owns it', async () => {
    await fixture.startFresh();
    await fixture.configure({ local_storage: { path: '/srv/elsewhere' } });
    await fixture.system.must('install', '-d', '-o', UNIT, '/srv/elsewhere');
    await fixture.system.must('systemctl', 'reload', UNIT);
    await fixture.untilProperty('StatusText', /^leader: Failing: local: /);
    expect(await fixture.system.must('ls', '/srv/elsewhere')).toBe('');
  });
});

describe("Vault's directory", () => {
  const PRIVATE_CONFIG = '/etc/vault-snapshotd/snapshot.json';
  const shell = (script: string) => fixture.system.must('sh', '-ec', script);

  /** Replaces /etc/vault.d with a directory that has no ACL from other tests. All users can read its new files. */
  async function recreateDirectory(mode: string): Promise<void> {
    await fixture.prepare();
    await shell(`mv /etc/vault.d /etc/vault.d.saved; install -d -m ${mode} /etc/vault.d; cd /etc/vault.d
      cat ../vault.d.saved/secret-id >secret-id; cat ../vault.d.saved/snapshot.json >snapshot.json
      for file in vault.hcl vault.env ca.pem; do echo content >$file; done
      chmod 0644 *; chown -R nobody: .`);
    onTestFinished(async () => {
      await shell(`rm -rf /etc/vault.d ${PRIVATE_CONFIG}; mv /etc/vault.d.saved /etc/vault.d`);
    });
  }

  /** Restarts the daemon, and returns the files in /etc/vault.d that it can read. */
  async function listReadableFiles(): Promise<string> {
    await shell(`systemctl reset-failed; systemctl restart ${UNIT}`);
    const asDaemon = `nsenter --mount --target ${await fixture.property('MainPID')} setpriv --reuid ${UNIT} --regid ${UNIT} --clear-groups`;
    return await shell(`cd /etc/vault.d; ${asDaemon} grep -ls content $PWD/vault.* $PWD/ca.pem || true`);
  }

  it('stays closed to the daemon, the timer and the commands', async () => {
    await recreateDirectory('0750');
    await shell(`install -m 0640 -g ${UNIT} ${CONFIG} ${PRIVATE_CONFIG}`);
    await fixture.dropIn(['[Service]', ...OPERATOR_LINES], `${UNIT}-once.service`);
    await shell(`${UNIT} check; systemctl start ${UNIT}-once`);
    expect(await listReadableFiles()).toBe('');
  });

  it.each([
    ['is open to all users', 'chmod 0755 /etc/vault.d'],
    ["belongs to the daemon's group", `chgrp -R ${UNIT} /etc/vault.d; chmod 0640 /etc/vault.d/*`],
    ['was opened with an ACL', `echo 'a+ /etc/vault.d - - - - u:${UNIT}:x' | systemd-tmpfiles --create -`],
  ])('shows a certificate, but neither vault.hcl nor vault.env, if it %s', async (_, open) => {
    await recreateDirectory('0750');
    await shell(`install -m 0640 -g ${UNIT} ${CONFIG} ${PRIVATE_CONFIG}; rm ${CONFIG}; ${open}`);
    expect(await listReadableFiles()).toBe('/etc/vault.d/ca.pem\n');
  });

  it('is not used instead of a closed /etc/vault-snapshotd, and "check" says how to open that', async () => {
    await recreateDirectory('0755');
    await shell(`install -m 0640 -g ${UNIT} ${CONFIG} ${PRIVATE_CONFIG}`);
    await shell('install -d -m 0700 -g root /etc/vault-snapshotd');
    expect((await fixture.system.run('systemctl', 'start', UNIT)).code).not.toBe(0);

    const [, fix] = /run this as root: (.*)/.exec((await fixture.system.run(UNIT, 'check')).stderr) ?? [];
    await shell(`${fix}; systemctl restart ${UNIT}`);
    expect((await fixture.journal()).map(({ MESSAGE }) => MESSAGE).join()).toContain(
      `config=${PRIVATE_CONFIG}`,
    );
  });

  it('is named as the reason if the daemon cannot reach a certificate in it', async () => {
    await recreateDirectory('0750');
    await fixture.configure({ addr: 'https://127.0.0.1:1', tls: { ca_cert: '/etc/vault.d/ca.pem' } });
    await shell(`install -m 0640 -g ${UNIT} ${CONFIG} ${PRIVATE_CONFIG}; rm ${CONFIG}`);
    const { stdout, stderr } = await fixture.system.run(UNIT, 'check');
    expect(stdout + stderr).toMatch(
      /\/etc\/vault.d\/ca.pem: permission denied.*in a directory that it can enter/s,
    );
  });
});

describe("the timer's unit", () => {
  it('does not stop the daemon if it is started manually', async () => {
    await fixture.startFresh();
    await fixture.dropIn(['[Service]', ...OPERATOR_LINES], `${UNIT}-once.service`);
    await fixture.system.must('systemctl', 'start', `${UNIT}-once.service`);
    expect(await fixture.property('ActiveState')).toBe('active');
  });

  it('takes one snapshot per activation and stops the daemon', async () => {
    await fixture.startFresh();
    await fixture.dropIn(['[Service]', ...OPERATOR_LINES], `${UNIT}-once.service`);
    await fixture.dropIn(
      ['[Timer]', 'OnCalendar=', 'OnActiveSec=0', 'RandomizedDelaySec=0'],
      `${UNIT}-once.timer`,
    );
    const count = async () =>
      Number(await fixture.system.must('sh', '-c', 'ls /srv/vault-snapshots/*.snap | wc -l'));
    expect(await count()).toBe(1);
    await fixture.system.must('systemctl', 'start', `${UNIT}-once.timer`);
    await until('the snapshot of the timer', async () => (await count()) === 2);
    expect(await fixture.property('ActiveState')).toBe('inactive');
    const showResult = ['systemctl', 'show', '--value', '--property', 'ActiveState,Result'] as const;
    await until('the run to succeed', async () => {
      const result = await fixture.system.must(...showResult, `${UNIT}-once.service`);
      return /^success\ninactive$|^inactive\nsuccess$/.test(result.trim());
    });
  });
});

describe('a command that root runs', () => {
  /** Stops the service. Only its unit contains the Vault URL and the secret_id. */
  async function stopService(settings: Readonly<Record<string, unknown>> = {}): Promise<void> {
    const lines = [`Environment=VAULT_ADDR=${fixture.vault.address} "OTHER=a b"`];
    await fixture.prepare(lines, { addr: null, ...settings });
  }

  it.each([['--once'], ['snapshot']])('takes a snapshot as the service user: %s', async (...args) => {
    await stopService();
    const shell = ['env', 'INVOCATION_ID=that-of-the-remote-shell', 'vault-snapshotd'];
    expect(await fixture.system.run(...shell, ...args)).toMatchObject({ code: 0 });
    const owners = await fixture.system.must('sh', '-c', 'stat -c %U /srv/vault-snapshots/*.snap');
    expect(owners).toBe(`${UNIT}\n`);
    await fixture.system.must('vault-snapshotd', 'verify');
  });

  it('checks what the service can read and write', async () => {
    await stopService();
    expect(await fixture.system.run('vault-snapshotd', 'check')).toMatchObject({ code: 0, stderr: '' });

    await stopService({
      secret_id: { file: '/etc/vault.d/secret-id' },
      local_storage: { path: '/srv/elsewhere' },
    });
    const { code, stdout } = await fixture.system.run('vault-snapshotd', 'check');
    expect(code).toBe(78);
    expect(stdout).toContain('/etc/vault.d/secret-id: permission denied (EACCES)');
    expect(stdout).toMatch(/create the directory .* add "path" to ReadWritePaths= in the systemd unit/);
  });

  it('recovers with the configuration of the service, even in a directory of another user', async () => {
    await stopService();
    await fixture.system.must('vault-snapshotd', 'snapshot');
    await fixture.system.must('sh', '-ec', `chown nobody /etc/vault.d; chown root ${CONFIG}`);
    const login = [`VAULT_ADDR=${fixture.vault.address}`, `VAULT_TOKEN=${fixture.vault.rootToken}`];
    const { stdout, stderr } = await fixture.system.run(
      'env',
      ...login,
      'vault-snapshotd',
      'restore',
      '--dry-run',
    );
    expect(stdout, stderr).toContain('nothing was changed: this was a dry run');
    await fixture.system.must('chown', 'root', '/etc/vault.d');
  });

  it("runs a configuration of the Lucretius agent that Vault's user owns, and says how to make it root's", async () => {
    const { system, vault } = fixture;
    await fixture.prepare(['User=vault', 'Group=vault']);
    onTestFinished(async () => {
      await fixture.prepare();
      await system.must('sh', '-ec', `chown -R root /etc/vault.d; chown ${UNIT}: /srv/vault-snapshots`);
      await system.must('rm', '-rf', '/var/lib/vault-snapshotd');
    });
    const { roleId: role_id, secretId: secret_id } = await appRole(vault);
    const settings = { addr: vault.address, retain: 72, frequency: '1h', role_id, secret_id };
    await writeFile(
      system.path(CONFIG),
      JSON.stringify({ ...settings, local_storage: { path: '/srv/vault-snapshots' } }),
    );
    const likeHashicorp = `useradd --system vault; chown -R vault: /etc/vault.d /srv/vault-snapshots
      chmod 0600 ${CONFIG}; rm -rf /var/lib/vault-snapshotd`;
    await system.must('sh', '-ec', likeHashicorp);
    const restore = () => system.run('env', `VAULT_TOKEN=${vault.rootToken}`, UNIT, 'restore', '--dry-run');

    expect(await system.must(UNIT, 'check')).toContain(
      `${CONFIG}: recoveries will refuse this file, because it belongs to the user "vault"`,
    );
    // Even before the service has ever run, the fix names the group of its user.
    await system.must('chown', 'root', '/etc/vault.d');
    const [, fix = ''] = /run this as root: (.*)/.exec(await system.must(UNIT, 'check')) ?? [];
    expect(fix).toContain(`install -T -m 640 -g vault ${CONFIG}`);

    await system.must('systemctl', 'start', UNIT);
    await fixture.untilSnapshot();
    expect(await system.must(UNIT, 'status')).toContain('leader');
    expect(await restore()).toMatchObject({
      code: 5,
      stderr: expect.stringContaining(`${CONFIG}: not trusted`),
    });

    await system.must('sh', '-c', `${fix} && systemctl restart ${UNIT}`);
    expect(await system.must(UNIT, 'check')).not.toContain('recoveries will refuse');
    expect((await restore()).stdout).toContain('nothing was changed: this was a dry run');
    await system.must('runuser', '-u', 'vault', '--', 'cat', CONFIG);
  });

  it("suggests no fix that gives root's secret to the owner of /etc/vault.d", async () => {
    const { system } = fixture;
    const secret = '/etc/only-for-root';
    await stopService();
    onTestFinished(async () => {
      await system.must('sh', '-ec', `rm -f /etc/vault.d/snapshot.env ${secret}; chown root /etc/vault.d`);
    });
    const prepare = `chown nobody /etc/vault.d; (umask 077; echo key >${secret})`;
    await system.must('sh', '-ec', prepare);
    const asOwner = (script: string) =>
      system.must('runuser', '-u', 'nobody', '--', 'sh', '-ec', `cd /etc/vault.d; ${script}`);
    await system.must('install', '-m', '0600', '/dev/null', '/etc/vault.d/any-file');
    await asOwner('mv any-file snapshot.env');
    const { stdout, stderr } = await system.run('vault-snapshotd', 'check');
    const [, fix = ''] = /run this as root: (.*)/.exec(stdout + stderr) ?? [];

    await asOwner(`ln -sf ${secret} snapshot.env`);
    await system.run('sh', '-c', fix);
    expect((await system.run('runuser', '-u', UNIT, '--', 'cat', secret)).stdout, fix).toBe('');
  });

  it('never takes the state directory away from the running daemon', async () => {
    await fixture.startFresh();
    await fixture.dropIn(['[Service]', ...OPERATOR_LINES, 'User=nobody']);
    await fixture.system.run('vault-snapshotd', 'check');
    expect(await fixture.system.must('stat', '-c', '%U', '/var/lib/vault-snapshotd')).toBe(`${UNIT}\n`);
  });

  it('reports why systemd cannot start the service', async () => {
    await stopService();
    await fixture.dropIn(['[Service]', 'ReadWritePaths=/srv/missing']);
    expect(await fixture.system.run('vault-snapshotd', 'check')).toMatchObject({
      code: 78,
      stderr: expect.stringContaining('cannot start (exit code 226)'),
    });
  });

  it('stops on SIGTERM', async () => {
    const unresponsive = createServer().listen(0, '127.0.0.1');
    onTestFinished(() => void unresponsive.close());
    await once(unresponsive, 'listening');
    const connected = once(unresponsive, 'connection');
    await stopService({ addr: `http://127.0.0.1:${(unresponsive.address() as AddressInfo).port}` });
    const ended = fixture.system.run('sh', '-c', 'vault-snapshotd check & echo $! >/run/by-hand; wait $!');
    await connected;
    await fixture.system.must('sh', '-c', 'kill $(cat /run/by-hand)');
    expect(await ended).toMatchObject({ code: 143 });
  });
});
