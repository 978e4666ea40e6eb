// Tests the daemon, and the commands that connect to it. Both run in this process, with a fake Vault and
// local destinations.

import { once } from 'node:events';
import { globSync } from 'node:fs';
import { copyFile, mkdir, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { createServer as createHttpServer } from 'node:http';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../src/base/async/timeout.ts';
import { controlSocketPath, sendControlRequest } from '../../../src/monitoring/http/control-client.ts';
import { WebReceiver } from '../../support/fakes/web-receiver.ts';
import {
  type CliFixture,
  createCliFixture,
  nameHoursAgo,
  normalizeOutput,
  runCommand,
  runJson,
  SECRET,
  startFakeLeader,
} from '../../support/fixtures/cli-fixture.ts';
import type { Status } from '../../support/fixtures/example-states.ts';
import { ok, refused, SEAL_STATUS } from '../../support/fixtures/vault-client-fixture.ts';
import { freePorts } from '../../support/helpers/ports.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { hourlyButNotNow } from '../../support/helpers/wait.ts';

/** Starts a daemon that runs until the end of the test. With the argument `watch`, it starts a watcher. */
function startDaemonCommand(fixture: CliFixture, ...argv: readonly string[]) {
  const { host, ended, until } = fixture.start(argv);
  let searchStart = 0;
  onTestFinished(async () => {
    // The second signal aborts a run that is still in progress.
    host.send('SIGTERM');
    host.send('SIGTERM');
    await ended.catch(() => undefined);
  });
  /** Waits until this text is logged. Each call only searches the log after the previous match. */
  const untilLogged = async (text: string) => {
    await until(`"${text}" in the log`, async () => host.stderr.indexOf(text, searchStart) >= 0);
    searchStart = host.stderr.indexOf(text, searchStart) + text.length;
  };
  return {
    host,
    ended,
    until,
    untilLogged,
    async reload(): Promise<void> {
      host.send('SIGHUP');
      await untilLogged('event=config_reloaded');
    },
  };
}

/** Starts a daemon with its own Vault, and waits for its first snapshot. */
async function startDaemonWithVault(settings: object = {}, destinations = ['local']) {
  const vault = await startFakeLeader();
  const fixture = await createCliFixture({
    destinations,
    settings: { addr: vault.address, ...settings },
  });
  const daemon = startDaemonCommand(fixture);
  await daemon.untilLogged('run done');
  return { vault, fixture, ...daemon };
}

/**
 * Starts a daemon with the clusters "one" and "two" in `clusters_dir`, and waits for their first snapshots.
 * `keysOf` returns additional configuration keys for a cluster.
 */
async function startFleet(vault: { readonly address: string }, keysOf = (_name: string) => ({})) {
  const fixture = await createCliFixture({ destinations: ['one', 'two', 'new'] });
  const configureCluster = (name: string, keys = keysOf(name)) =>
    fixture.configureCluster(name, { addr: `${vault.address}/${name}`, ...keys });
  for (const name of ['one', 'two']) await configureCluster(name);
  const daemon = startDaemonCommand(fixture);
  for (const name of ['one', 'two'])
    await daemon.until(name, async () => (await fixture.stored(name)).length > 0);
  return {
    fixture,
    configureCluster,
    fileOfClusterOne: join(fixture.home, 'clusters', 'one.json'),
    ...daemon,
  };
}

it('keeps running if its working directory is removed', async () => {
  const { fixture, host, ended, reload } = await startDaemonWithVault();
  const original = process.cwd();
  onTestFinished(() => process.chdir(original));
  const directory = join(fixture.home, 'removed');
  await mkdir(directory);
  process.chdir(directory);
  await rm(directory, { recursive: true });

  // The daemon checks its working directory once a minute, after a reload, and when it stops.
  await reload();
  host.send('SIGTERM');

  expect(await ended).toMatchObject({ code: 0 });
});

it('notes that alerts only reach the log, until the metrics are scraped', async () => {
  const [port] = await freePorts('127.0.0.1', 1);
  const { fixture } = await startDaemonWithVault({ listen: { address: `127.0.0.1:${port}` } });
  const note = expect.stringContaining('alerts only reach the log');
  expect(await fixture.call(['status'])).toMatchObject({ code: 0, stdout: note });
  await (await fetch(`http://127.0.0.1:${port}/metrics`)).text();
  expect((await fixture.call(['status'])).stdout).not.toEqual(note);
});

it('takes snapshots at startup, on SIGUSR1 and on request, and reports its status', async () => {
  const { fixture, host, ended, untilLogged, until } = await startDaemonWithVault({}, ['a', 'b']);
  host.send('SIGUSR1');
  await untilLogged('run done');

  const snapshotResult = await fixture.call(['snapshot', '--keep', '90d']);
  expect(snapshotResult.code).toBe(0);
  const [keptSnapshot] = (await runJson(fixture, 'list')).rows;
  expect(Date.parse(String(keptSnapshot?.kept_until)) - Date.parse(String(keptSnapshot?.taken))).toBe(
    90 * 24 * 3_600_000,
  );
  expect(normalizeOutput(snapshotResult.stdout, fixture)).toMatch(
    /^NAME {2}AT {2}SIZE {2}LOCATION {2}KEPT UNTIL\nSNAPSHOT.* {2}a {2}.*TIME\nSNAPSHOT.* {2}b {2}.*TIME\n$/,
  );
  expect(await fixture.stored('a')).toHaveLength(3);

  const status = await fixture.call(['status']);
  expect(status.code).toBe(0);
  expect(normalizeOutput(status.stdout, fixture)).toMatch(
    /^vault-cluster-1: all good: latest snapshot .* old, 2 destinations up to date\nvault-0: leader: .* \(checked \d+s ago\)\nalerts only reach the log(.+\n)*.+\n\nDESTINATION .*\na {2}good {2}\d+s ago {2}in .*\nb {2}good {2}\d+s ago {2}in .*\n$/,
  );

  // A missing snapshot is a problem until an operator accepts it.
  await rm(join(fixture.folderOf('a'), (await fixture.stored('a'))[0]!));
  host.send('SIGUSR1');
  const statusWithProblem = await until('the missing snapshot to be reported', async () => {
    const result = await runJson(fixture, 'status');
    return result.code === 3 && result;
  });
  expect(statusWithProblem.problems).toMatchObject([
    {
      destination: 'a',
      code: 'snapshot_missing',
      fix: 'run "vault-snapshotd copy --to a" to get 1 back',
    },
  ]);
  expect(await runJson(fixture, 'list')).toMatchObject({
    code: 3,
    problems: [{ destination: 'a', code: 'snapshot_missing' }],
  });

  expect((await fixture.call(['accept', 'missing', '--destination', 'c'])).stderr).toContain(
    'the configuration has a, b',
  );
  expect(await fixture.call(['accept', 'clone'])).toMatchObject({
    code: 0,
    stdout: 'no sign of a clone is on record\n',
  });
  expect(await fixture.call(['accept', 'missing'])).toMatchObject({
    code: 5,
    stderr: expect.stringMatching(/^a: raft_snapshot-\d+\.snap is missing\n.*\nfix: add --yes\n$/),
  });
  expect(await fixture.call(['accept', 'missing', '--yes'])).toMatchObject({
    code: 0,
    stdout: expect.stringMatching(/^a +raft_snapshot-\d+\.snap is missing$/m),
  });
  await until('no problems', async () => (await runJson(fixture, 'status')).code === 0);

  host.send('SIGTERM');
  expect((await ended).code).toBe(0);
});

it('keeps the last snapshot before a mass deletion until you accept it, on any host', async () => {
  const fixture = await createCliFixture({
    settings: { addr: (await startFakeLeader()).address, retain: 1 },
  });
  // The fake Vault's snapshots have only one entry, so the next snapshot looks like a mass deletion.
  await fixture.put(2, { manifest: { records: { '00000000-0000-0000-0000-000000000000': 50 } } });
  const { host, untilLogged, until } = startDaemonCommand(fixture);
  await untilLogged('run done');
  await until('the alert', async () =>
    (await fixture.call(['status'])).stdout.includes('lost 49 of 50 storage entries'),
  );
  expect((await runJson(fixture, 'list')).rows).toMatchObject([{}, { kept_until: 'acceptance' }]);

  expect((await fixture.call(['accept', 'mass-deletion', '--yes'])).code).toBe(0);
  await untilLogged('event=accepted destination=local what=mass-deletion count=1 by=ada');
  await until('no alert', async () => !(await fixture.call(['status'])).stdout.includes('mass deletion'));
  host.send('SIGUSR1');
  await untilLogged('event=snapshot_pruned');
  // After the acceptance, the snapshot is kept for one more day.
  expect(await fixture.stored()).toContain(nameHoursAgo(2));
});

it('reports damage and replaces the snapshot as soon as "verify" has found it', async () => {
  const { fixture, untilLogged, until } = await startDaemonWithVault();
  await until(
    'the catalog',
    async () => globSync(join(fixture.folderOf('local'), 'manifests/catalog-*')).length > 0,
  );
  const path = join(fixture.folderOf('local'), (await fixture.stored())[0]!);
  const bytes = await readFile(path);
  await writeFile(path, bytes.fill(0, 100, 110));
  expect((await fixture.call(['verify'])).code).toBe(65);
  await untilLogged('run done');
  expect((await runJson(fixture, 'status')).problems).toMatchObject([{ topic: 'damaged' }]);
});

it('accepts a mass deletion without a daemon, and recovers from an edited state file', async () => {
  const fixture = await createCliFixture({ settings: { addr: (await startFakeLeader()).address } });
  await fixture.put(2, { manifest: { records: { '00000000-0000-0000-0000-000000000000': 50 } } });
  await fixture.call(['--once']);
  const [file = ''] = globSync(join(fixture.home, 'state', 'state-*'));
  await writeFile(file, (await readFile(file, 'utf8')).replace('"snapshots":', '"typo":'));
  expect((await fixture.call(['--once'])).stderr).toContain(`${file}: is damaged`);

  expect((await fixture.call(['list'])).code).toBe(65);
  expect(
    (await fixture.call(['accept', 'mass-deletion', '--yes'], { logger: '/bin/false' })).stderr,
  ).toContain('ada accepted');
  for (const command of ['--once', 'list']) expect((await fixture.call([command])).code).toBe(0);
});

it('accepts missing snapshots on a host that only runs "watch --once"', async () => {
  const fixture = await createCliFixture();
  for (const hours of [0.1, 1, 2]) await fixture.put(hours);
  expect((await fixture.call(['watch', '--once'])).code).toBe(0);
  await rm(join(fixture.folderOf('local'), nameHoursAgo(1)));
  expect((await fixture.call(['watch', '--once'])).code).toBe(3);
  const accepted = await fixture.call(['accept', 'missing', '--yes'], { logger: '/bin/false' });
  expect(accepted.stdout).toContain(`${nameHoursAgo(1)} is missing`);
  expect((await fixture.call(['watch', '--once'])).code).toBe(0);
});

it('serves metrics about its snapshots at the configured address', async () => {
  const [port] = await freePorts('127.0.0.1', 1);
  await startDaemonWithVault({ listen: { address: `127.0.0.1:${port}` } });
  const readMetrics = async () => await (await fetch(`http://127.0.0.1:${port}/metrics`)).text();
  await expect
    .poll(readMetrics)
    .toMatch(/^vault_snapshotd_destination_snapshots\{.*destination="local"\} 1$/m);
});

it('shows in its status that another program uses the port for metrics', async () => {
  const vault = await startFakeLeader();
  // The fake Vault already listens on this address.
  const address = vault.address.replace('http://', '');
  const fixture = await createCliFixture({ settings: { addr: vault.address, listen: { address } } });
  const { host, untilLogged, until } = startDaemonCommand(fixture);
  await untilLogged('run done');
  const status = () => runJson(fixture, 'status');
  const { problems } = await until('the problem', async () => {
    const result = await status();
    return result.problems.length > 0 && result;
  });
  expect(problems).toMatchObject([{ topic: 'listen', message: expect.stringContaining(address) }]);

  await fixture.configure({ listen: undefined });
  host.send('SIGHUP');
  await until('no problems', async () => (await status()).code === 0);
});

it('reloads instead of stopping, even if SIGHUP arrives during the start', async () => {
  const vault = await startFakeLeader();
  const fixture = await createCliFixture({ settings: { addr: vault.address } });
  const { host, untilLogged } = startDaemonCommand(fixture);
  const timer = setInterval(() => host.send('SIGHUP'), 1);
  await untilLogged('vault-snapshotd is ready').finally(() => clearInterval(timer));
  await untilLogged('event=config_reloaded');
  await untilLogged('run done');
});

it('warns about ignored keys at startup and keeps running', async () => {
  const { host } = await startDaemonWithVault({ jitter: '5m' });
  expect(host.stderr).toContain('jitter: unknown key event=config_warning');
});

it.each([
  { addresses: { to: ['root'] }, invalid: 'root' },
  { addresses: { to: ['ops@example.com', 'admin@'] }, invalid: 'admin@' },
  { addresses: { from: 'vault', to: ['root@localhost'] }, invalid: 'vault' },
])('takes snapshots if the email address $invalid has no domain, but fails "check"', async ({
  addresses,
  invalid,
}) => {
  const { fixture } = await startDaemonWithVault({ email: { server: 'smtp://127.0.0.1:1', ...addresses } });
  expect(await fixture.stored()).toHaveLength(1);

  const { code, problems } = await runJson(fixture, 'check');

  expect(code).toBe(78);
  expect(problems.filter((problem) => problem.code)).toMatchObject([
    { message: `email: "${invalid}" has no domain`, fix: 'write it like root@localhost' },
  ]);
});

it('queues a request during a run, keeps it across a reload and answers it on shutdown', async () => {
  const { vault, fixture, host, ended, reload } = await startDaemonWithVault();
  const download = vault.hold('sys/storage/raft/snapshot');
  const first = fixture.start(['snapshot']);
  await download.asked;
  const second = fixture.call(['snapshot']);
  first.host.send('SIGINT');
  expect((await first.ended).code).toBe(143);
  await fixture.configure({ retain: 9 });
  await reload();
  download.release();
  expect((await second).code).toBe(0);
  expect(await fixture.stored()).toHaveLength(3);

  const { asked } = vault.hold('sys/storage/raft/snapshot');
  const duringShutdown = fixture.call(['snapshot']);
  await asked;
  host.send('SIGTERM');
  host.send('SIGTERM');
  expect((await ended).code).toBe(0);
  expect((await duringShutdown).code).toBeGreaterThan(0);
  expect(await fixture.stored()).toHaveLength(3);
});

it('runs as a watcher that reports its status, accepts missing snapshots and reloads', async () => {
  const fixture = await createCliFixture({ destinations: ['a'] });
  for (const hours of [0.1, 1, 2]) await fixture.put(hours);
  const { host, ended, reload, until } = startDaemonCommand(fixture, 'watch');
  await until('the first check', async () => (await runJson(fixture, 'status')).rows[0]?.snapshots === 3);

  await rm(join(fixture.folderOf('a'), (await fixture.stored('a'))[0]!));
  await fixture.configure({ retain: 9 });
  await reload();
  expect((await fixture.call(['watch', '--reload'])).code).toBe(0);
  await until(
    'the missing snapshot to be reported',
    async () => (await runJson(fixture, 'status')).code === 3,
  );
  expect((await fixture.call(['accept', 'missing', '--yes'])).code).toBe(0);
  await until('no problems', async () => (await runJson(fixture, 'status')).code === 0);

  expect((await fixture.call(['snapshot'])).code).not.toBe(0);
  host.send('SIGTERM');
  expect((await ended).code).toBe(0);
});

it('refuses a snapshot request with a different configuration than that of the daemon', async () => {
  const { fixture } = await startDaemonWithVault();
  const otherConfig = join(fixture.home, 'other.json');
  await copyFile(fixture.config, otherConfig);
  const { code, stderr } = await runCommand(['snapshot', '--config', otherConfig], {
    homeDirectory: fixture.home,
  });
  expect(stderr).toContain(`--config: the daemon on this host uses ${fixture.config}`);
  expect(code).toBe(2);
  expect(await fixture.stored()).toHaveLength(1);
});

it('refuses to start beside another daemon or with an invalid configuration', async () => {
  const fixture = await createCliFixture({ settings: { frequency: '1h' } });
  const { host, ended, untilLogged } = startDaemonCommand(fixture);
  await untilLogged('vault-snapshotd is ready');
  const second = await fixture.call([]);
  expect(second.code).not.toBe(0);
  expect(second.stderr).toMatch(
    /vault-snapshotd: another daemon uses .*: process 4711 on vault-0 \(already_running\)\nfix: .*\n/,
  );

  // A watcher can run beside the daemon.
  const watcher = startDaemonCommand(fixture, 'watch');
  await watcher.untilLogged('vault-snapshotd is ready');
  watcher.host.send('SIGTERM');
  expect((await watcher.ended).code).toBe(0);

  host.send('SIGINT');
  expect((await ended).code).toBe(0);
});

it('reloads the daemon instead of starting a second one if systemd runs it for "ExecReload="', async () => {
  const fixture = await createCliFixture({ settings: { frequency: '1h' } });
  // The reload comes first, because systemd does not wait for the daemon of a unit with "Type=simple".
  const reloading = fixture.call([], { env: { MAINPID: '4710' } });
  const { untilLogged } = startDaemonCommand(fixture);

  expect(await reloading).toMatchObject({ code: 0, stderr: '' });
  await untilLogged('event=config_reloaded');
});

it('handles requests, reloads and shutdown without waiting for a hung destination', async () => {
  const vault = await startFakeLeader();
  const credentials = { access_key_id: 'a', secret_access_key: 'b' };
  const aws_storage = { s3_bucket: 'b', s3_endpoint: 'http://127.0.0.1:1', ...credentials };
  const fixture = await createCliFixture({
    destinations: ['a'],
    settings: { addr: vault.address, aws_storage },
  });
  const { host, ended, untilLogged } = startDaemonCommand(fixture);
  await untilLogged('destination failed, retrying');
  const firstRequest = fixture.call(['snapshot']);
  await untilLogged('taking a snapshot');
  await untilLogged('destination failed, retrying');

  await fixture.configure({ retain: 9 });
  host.send('SIGHUP');
  await untilLogged('new configuration loaded');
  const secondRequest = fixture.call(['snapshot']);
  const { code, stdout } = await firstRequest;
  expect(code).toBe(69);
  expect(normalizeOutput(stdout, fixture)).toMatch(
    /^NAME .*\nSNAPSHOT.* {2}a {2}.*\n\nFAIL {2}aws: .*\n {2}fix: .*\n$/,
  );

  await untilLogged('destination failed, retrying');
  host.send('SIGTERM');
  expect((await secondRequest).code).toBe(69);
  expect((await ended).code).toBe(0);
});

it('starts while Vault is down and takes a snapshot when it is back', async () => {
  const vault = await startFakeLeader({
    'sys/seal-status': ok({ ...SEAL_STATUS, sealed: true }),
    'sys/leader': refused(503, 'Vault is sealed'),
  });
  const fixture = await createCliFixture({ settings: { addr: vault.address } });
  const { untilLogged } = startDaemonCommand(fixture);
  await untilLogged('vault: sealed event=vault_failed');
  expect(await runJson(fixture, 'status')).toMatchObject({ code: 69, problems: [{ code: 'vault_sealed' }] });
  expect((await fixture.call(['snapshot'])).stdout).toContain('(vault_sealed)');

  for (const path of Object.keys(vault.answers)) delete vault.answers[path];
  expect((await fixture.call(['snapshot'])).code).toBe(0);
});

it('retries a failed snapshot right after a reload, and takes no other', async () => {
  const vault = await startFakeLeader({ 'sys/storage/raft/snapshot': refused(403, 'permission denied') });
  const fixture = await createCliFixture({ settings: { addr: vault.address } });
  const { host, untilLogged, reload } = startDaemonCommand(fixture);
  await untilLogged('event=run_failed');
  // After four more failures, the backoff takes minutes.
  for (let attempt = 0; attempt < 4; attempt++) expect((await fixture.call(['snapshot'])).code).toBe(77);

  delete vault.answers['sys/storage/raft/snapshot'];
  host.send('SIGHUP');
  await untilLogged('run done');
  await reload();
  expect((await runJson(fixture, 'status')).problems).toEqual([]);
  expect(await fixture.stored()).toHaveLength(1);
});

it('keeps the old configuration if a reload fails', async () => {
  const { fixture, host, untilLogged, reload } = await startDaemonWithVault();
  await fixture.configure({ retain: 'many' });
  host.send('SIGHUP');
  await untilLogged('event=config_rejected');
  const status = await runJson(fixture, 'status');
  expect(status.code).toBe(78);
  expect(status.problems).toMatchObject([
    {
      topic: 'configuration',
      message: expect.stringContaining('new configuration rejected, still using the old one'),
    },
  ]);

  expect((await fixture.call(['snapshot'])).code).toBe(0);
  await writeFile(fixture.config, `{"spool_path": "${join(fixture.home, 'state')}",, }`);
  expect((await fixture.call(['status'])).code).toBe(78);

  await fixture.configure({ retain: 1 });
  await reload();
  expect((await runJson(fixture, 'status')).problems).toEqual([]);
  expect((await fixture.call(['snapshot'])).code).toBe(0);
  await untilLogged('event=retain_lowered');
});

it('rejects a reload with a misspelled key, and applies none of the file', async () => {
  const { fixture, host, untilLogged, until } = await startDaemonWithVault();
  const locations = async () => (await runJson(fixture, 'status')).rows.map(({ location }) => location);
  const local_storage = { path: fixture.folderOf('new') };
  await fixture.configure({ local_storage, snapshot_timeot: '2h' });

  host.send('SIGHUP');
  await untilLogged('event=config_rejected');
  const { code, stderr } = await fixture.call(['--reload']);

  expect(code).toBe(78);
  expect(stderr).toContain('snapshot_timeot: unknown key: did you mean "snapshot_timeout"?');
  expect(host.stderr).not.toContain('event=config_reloaded');
  expect(await runJson(fixture, 'status')).toMatchObject({
    code: 78,
    problems: [{ topic: 'configuration' }],
  });
  expect(await locations()).toEqual([fixture.folderOf('local')]);

  await fixture.configure({ local_storage, snapshot_timeot: undefined });
  expect((await fixture.call(['--reload'])).code).toBe(0);
  await until('the new location', async () => (await locations()).includes(local_storage.path));
});

it('starts with an unknown key, and reloads a file that still has it in another line', async () => {
  const { fixture, host } = await startDaemonWithVault({ owner: 'platform team' });
  await writeFile(fixture.config, `\n\n${await readFile(fixture.config, 'utf8')}`);

  expect((await fixture.call(['--reload'])).code).toBe(0);

  expect(host.stderr).toContain('event=config_reloaded');
});

it('rejects a cluster that gets an unknown key in a reload, even if another cluster has it, too', async () => {
  const keysOf = (name: string) => (name === 'one' ? { owner: 'platform team' } : {});
  const { fixture, configureCluster } = await startFleet(await startFakeLeader(), keysOf);
  await configureCluster('two', keysOf('one'));
  expect((await fixture.call(['--reload'])).code).toBe(78);
});

it('applies a reload to the other clusters if the file of one is invalid', async () => {
  const { fixture, configureCluster, fileOfClusterOne, host } = await startFleet(await startFakeLeader());
  await writeFile(fileOfClusterOne, '{');
  await configureCluster('two', { local_storage: { path: fixture.folderOf('new') } });

  const { code, stderr } = await fixture.call(['--reload']);

  expect(code).toBe(78);
  expect(stderr).toContain(fileOfClusterOne);
  expect(stderr).toContain('all changes were applied, except for: one (keeps its old settings)');
  expect(host.stderr).toContain('event=cluster_rejected cluster=one');
  expect(host.stderr).toContain('event=config_rejected');
  expect(host.stderr).not.toContain('event=config_reloaded');
  expect((await fixture.call(['snapshot'])).code).toBe(0);
  expect(await fixture.stored('one')).toHaveLength(2);
  expect(await fixture.stored('two')).toHaveLength(1);
  expect(await fixture.stored('new')).not.toEqual([]);
  const findRejections = async () =>
    (await runJson(fixture, 'status')).problems.filter(({ topic }) => topic === 'configuration');
  const rejections = await findRejections();
  expect(rejections).toMatchObject([{ cluster: 'one' }]);

  await fixture.call(['--reload']);
  expect(await findRejections()).toEqual(rejections);
});

it('only rejects the cluster that has unseal keys in a reload', async () => {
  const { fixture, configureCluster } = await startFleet(await startFakeLeader());
  await configureCluster('one', { recovery: { shares: { env: 'UNSEAL_KEY' } } });

  const { stderr } = await fixture.call(['--reload']);

  expect(stderr).toContain('one.json: recovery.shares: not allowed');
  expect((await runJson(fixture, 'status')).problems).toMatchObject([{ cluster: 'one' }]);
});

it('starts the other clusters if one has unseal keys', async () => {
  const { address } = await startFakeLeader();
  const fixture = await createCliFixture({ destinations: ['one', 'two'] });
  await fixture.configureCluster('one', {
    addr: `${address}/one`,
    recovery: { shares: { env: 'UNSEAL_KEY' } },
  });
  await fixture.configureCluster('two', { addr: `${address}/two` });

  await startDaemonCommand(fixture).untilLogged('run done');

  expect((await runJson(fixture, 'status')).problems).toMatchObject([
    { cluster: 'one', level: 'failing', message: expect.stringContaining('recovery.shares: not allowed') },
  ]);
  expect(await fixture.stored('one')).toEqual([]);
  expect((await fixture.call(['check', '--offline'])).code).toBe(78);
});

it('takes the snapshots of two clusters at the same time, each into its own directory', async () => {
  const fixture = await createCliFixture({ destinations: ['one', 'two'] });
  const releases: (() => void)[] = [];
  for (const name of ['one', 'two']) {
    const vault = await startFakeLeader();
    const { asked, release } = vault.hold('sys/storage/raft/snapshot');
    void asked.then(() => releases.push(release));
    await fixture.configureCluster(name, { addr: vault.address });
  }

  const { until } = startDaemonCommand(fixture);

  // Neither Vault responds before both have received their request.
  await until('both clusters to request a snapshot', async () => releases.length === 2);
  for (const release of releases) release();
  for (const name of ['one', 'two']) await until(name, async () => (await fixture.stored(name)).length === 1);
});

it('follows the schedule of each cluster, whether it is an interval or a cron expression', async () => {
  // The main file has another minute, which is half an hour away.
  const minute = (new Date().getUTCMinutes() + 20) % 60;
  const { fixture, until } = await startFleet(await startFakeLeader(), (name) => ({
    frequency: name === 'one' ? '1s' : `${minute} * * * *`,
  }));

  await until('three snapshots of the first cluster', async () => (await fixture.stored('one')).length >= 3);

  expect(await fixture.stored('two')).toHaveLength(1);
  const { rows } = await runJson(fixture, 'status', '--cluster', 'two');
  expect(new Date(String(rows[0]?.next)).getUTCMinutes()).toBe(minute);
});

it('adds, changes and removes clusters while it is running', async () => {
  const { fixture, configureCluster, fileOfClusterOne, host, reload, until } = await startFleet(
    await startFakeLeader(),
  );
  await rm(fileOfClusterOne);
  await configureCluster('two', { local_storage: { path: fixture.folderOf('new') } });
  await reload();
  expect(host.stderr).toContain('event=cluster_removed cluster=one');
  await until('a snapshot at the new location', async () => (await fixture.stored('new')).length === 1);
  await until('only the other cluster', async () => {
    const { rows } = await runJson(fixture, 'status');
    return rows.length === 1 && rows[0]?.location === fixture.folderOf('new');
  });

  await configureCluster('one');
  await reload();
  await until('both clusters', async () => {
    const { rows } = await runJson(fixture, 'status');
    return new Set(rows.map(({ cluster }) => cluster)).size === 2;
  });

  const snapshotResult = await runJson(fixture, 'snapshot');
  expect(snapshotResult).toMatchObject({ code: 0, rows: [{ cluster: 'two' }, { cluster: 'one' }] });
  expect((await runJson(fixture, 'snapshot', '--cluster', 'two')).rows).toMatchObject([{ cluster: 'two' }]);
  expect((await fixture.call(['snapshot', '--cluster', 'three'])).code).toBe(2);
  expect((await fixture.call(['status', '--cluster', 'three'])).code).toBe(2);
});

it('pauses retention if it starts with an invalid interval, and rejects one in a reload', async () => {
  const fixture = await createCliFixture({
    settings: { addr: (await startFakeLeader()).address, retain: 1, frequency: 'daily' },
  });
  for (const hours of [72, 48, 24]) await fixture.put(hours);
  const { host, untilLogged, reload, until } = startDaemonCommand(fixture);
  await untilLogged('event=retention_paused');
  expect(await fixture.stored()).toHaveLength(4);
  expect((await fixture.call(['prune'])).stdout).toContain('"frequency" is invalid');

  await fixture.configure({ frequency: hourlyButNotNow() });
  await reload();
  expect((await fixture.call(['snapshot'])).code).toBe(0);
  await until('retention', async () => (await fixture.stored()).length === 1);

  await fixture.configure({ frequency: 'daily' });
  host.send('SIGHUP');
  await untilLogged('event=config_rejected');
  expect(host.stderr).toMatch(/new configuration rejected.*frequency: must be a duration/);
});

it('names the clusters with an invalid interval and the interval in use', async () => {
  const vault = await startFakeLeader();
  const fixture = await createCliFixture({ destinations: ['one', 'two'] });
  const local_storage = { path: fixture.folderOf('two'), frequency: 'daily' };
  await fixture.configureCluster('one', { addr: `${vault.address}/one`, frequency: 'never' });
  await fixture.configureCluster('two', {
    addr: `${vault.address}/two`,
    frequency: '0 3 * * *',
    local_storage,
  });

  const { until } = startDaemonCommand(fixture);
  for (const name of ['one', 'two']) await until(name, async () => (await fixture.stored(name)).length > 0);
  for (const command of ['status', 'check']) {
    const { code, problems } = await runJson(fixture, command);
    const reloadHint = command === 'status' ? '. To apply the change, send SIGHUP to the daemon' : '';
    expect({ code, problems: problems.filter((problem) => problem.code) }).toMatchObject({
      code: 78,
      problems: [
        {
          cluster: 'one',
          code: 'config_invalid',
          message: expect.stringContaining(': frequency: must be a duration'),
          fix: `correct it. Until then, the interval is 1h, and retention is paused${reloadHint}`,
        },
        {
          cluster: 'two',
          message: expect.stringContaining(': local_storage.frequency: must be a duration'),
          fix: `correct it. Until then, the interval is the general one, and retention is paused${reloadHint}`,
        },
      ],
    });
  }
});

it('keeps protecting a cluster whose file is invalid and notifies its heartbeat service', async () => {
  const web = await WebReceiver.start();
  const { fixture, fileOfClusterOne, host, ended, until } = await startFleet(
    await startFakeLeader(),
    (name) => ({
      // The cluster's name differs from the name of its file.
      cluster: { name: `shop-${name}` },
      notify: { heartbeat: `${web.address}/${name}` },
    }),
  );
  await writeFile(fileOfClusterOne, '{');
  expect((await fixture.call(['--reload'])).code).toBe(78);
  expect(host.stderr).not.toContain('cluster_removed');
  expect((await fixture.call(['snapshot', '--cluster', 'shop-one'])).code).toBe(0);

  const { problems } = await until('the check after the run', async () => {
    const socket = controlSocketPath(join(fixture.home, 'state'));
    const { clusters } = (await sendControlRequest(socket, 'GET', '/status', NEVER_ABORTED)) as Status;
    const shop = clusters.find(({ cluster }) => cluster === 'shop-one');
    const endedAt = shop?.jobs.snapshot?.ended_at;
    return shop && endedAt !== undefined && shop.at >= endedAt && shop;
  });
  expect(problems).toMatchObject([{ topic: 'configuration' }]);

  host.send('SIGTERM');
  await ended;
  expect(web.lines).toContain('POST /one');
});

it('resumes the snapshots of a cluster that is removed and added back before its token is revoked', async () => {
  const token = ok({ auth: { client_token: SECRET, lease_duration: 3600, renewable: true } });
  const vault = await startFakeLeader({
    'auth/approle/login': token,
    'auth/token/revoke-self': { status: 204 },
  });
  const credentials = { token: undefined, role_id: 'some-role', secret_id: SECRET };
  const { fixture, configureCluster, fileOfClusterOne, reload, until } = await startFleet(
    vault,
    () => credentials,
  );

  const { asked, release } = vault.hold('auth/token/revoke-self');
  await rm(fileOfClusterOne);
  await reload();
  await asked;
  await configureCluster('one');
  await reload();
  release();

  await until(
    'its next snapshot',
    async () => (await fixture.call(['snapshot', '--cluster', 'one'])).code === 0,
  );
});

it('stops the last snapshot of a removed cluster when the cluster is added again, because both use the same state', async () => {
  const vault = await startFakeLeader();
  const fixture = await createCliFixture({ destinations: ['one', 'two'] });
  const add = (name: string) => fixture.configureCluster(name, { addr: `${vault.address}/${name}` });
  const { asked } = vault.hold('sys/storage/raft/snapshot');
  await add('one');
  const { host, untilLogged, reload, until } = startDaemonCommand(fixture);
  await asked;

  await rm(join(fixture.home, 'clusters', 'one.json'));
  await add('two');
  await reload();
  await add('one');
  host.send('SIGHUP');
  await untilLogged('cluster=one event=run_failed code=stopped');

  await until('its next snapshot', async () => (await fixture.stored('one')).length === 1);
});

it('rejects a reload that moves the state directory, and keeps running in the old one', async () => {
  const { fixture, host, untilLogged } = await startDaemonWithVault();
  await fixture.configure({ spool_path: join(fixture.home, 'elsewhere') });
  host.send('SIGHUP');
  await untilLogged('event=config_rejected');
  expect(await readdir(fixture.home)).not.toContain('elsewhere');

  await fixture.configure({ spool_path: join(fixture.home, 'state') });
  expect((await runJson(fixture, 'status')).problems).toMatchObject([
    {
      topic: 'configuration',
      message: expect.stringContaining('spool_path: a reload cannot move the state directory'),
      fix: expect.stringContaining(
        `stop the daemon, move the *.json files from ${join(fixture.home, 'state')}`,
      ),
    },
  ]);
  expect((await fixture.call(['snapshot'])).code).toBe(0);
});

it('is still reachable by commands after a reload with the same "spool_path"', async () => {
  const { fixture, host, reload } = await startDaemonWithVault();
  await fixture.configure({ spool_path: join(fixture.home, 'state') });
  await reload();
  for (const argv of [['status'], ['accept', 'missing'], ['snapshot']])
    expect((await fixture.call(argv)).stderr).toBe('');
  expect(host.stderr.match(/run done/g)).toHaveLength(2);
});

it('snapshot sends one request, even for many clusters', async () => {
  const fixture = await createCliFixture();
  await mkdir(join(fixture.home, 'state'));
  const methods: unknown[] = [];
  const daemon = createHttpServer(({ method }, response) => {
    methods.push(method);
    response.end('[]');
  });
  await once(daemon.listen(join(fixture.home, 'state', 'status.sock')), 'listening');
  onTestFinished(() => void daemon.close());
  await fixture.call(['snapshot']);
  expect(methods).toEqual(['POST']);
});

it('status reports an unresponsive daemon and stops on Ctrl-C', async () => {
  const fixture = await createCliFixture();
  const path = join(fixture.home, 'state', 'status.sock');
  await mkdir(join(fixture.home, 'state'));
  const hangingServer = createServer().listen(path);
  await once(hangingServer, 'listening');
  const { host, ended } = fixture.start(['status']);
  const [socket] = await once(hangingServer, 'connection');
  host.send('SIGINT');
  expect((await ended).code).toBe(143);

  socket.destroy();
  hangingServer.on('connection', (connection) => connection.destroy());
  onTestFinished(() => void hangingServer.close());
  const { code, stderr } = await fixture.call(['status']);
  expect(code).toBe(69);
  expect(stderr).toMatch(/status.sock: .* \(no_daemon\)\nfix: .*\n$/);
});
