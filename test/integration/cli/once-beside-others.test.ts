// Tests `--once` on a host where a daemon, a watcher or another `--once` is running. All of them run in this
// process, with a fake Vault.

import { globSync } from 'node:fs';
import { readFile, rename, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { run } from '../../../src/cli/run.ts';
import { FakeHost } from '../../support/fakes/fake-host.ts';
import {
  type CliFixture,
  createCliFixture,
  nameHoursAgo,
  normalizeOutput,
  runCommand,
  runJson,
  startFakeLeader,
} from '../../support/fixtures/cli-fixture.ts';
import { LEADER_STATUS, ok, refused, SEAL_STATUS } from '../../support/fixtures/vault-client-fixture.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { until } from '../../support/helpers/wait.ts';

const SNAPSHOT_PATH = 'sys/storage/raft/snapshot';
const STANDBY = {
  'sys/leader': ok({ ...LEADER_STATUS, is_self: false, leader_address: 'http://10.0.0.2:8200' }),
  'sys/health': ok({ initialized: true, sealed: false, standby: true, cluster_id: 'id-1' }),
};

/** Starts a daemon or a watcher, and waits until it has checked its destinations. */
async function startCheckedDaemon(fixture: CliFixture, ...argv: readonly string[]) {
  const daemon = fixture.start(argv);
  onTestFinished(async () => {
    // The second signal aborts a run that is still in progress.
    daemon.host.send('SIGTERM');
    daemon.host.send('SIGTERM');
    await daemon.ended;
  });
  await daemon.until('the first check', async () => (await runJson(fixture, 'status')).rows.length > 0);
  return daemon;
}

/** Starts a daemon on a leader, and waits for its first snapshot. */
async function startLeader() {
  const vault = await startFakeLeader();
  const fixture = await createCliFixture({ settings: { addr: vault.address } });
  const daemon = await startCheckedDaemon(fixture);
  await daemon.until('the first snapshot', async () => daemon.host.stderr.includes('run done'));
  return { fixture, daemon: daemon.host };
}

/** Writes a second configuration with the same Vault and state directory, but another destination. */
async function configureOther(fixture: CliFixture, changes: object = {}) {
  const path = join(fixture.home, 'other.json');
  const settings = JSON.parse(await readFile(fixture.config, 'utf8'));
  const local_storage = { path: fixture.folderOf('other') };
  await writeFile(path, JSON.stringify({ ...settings, local_storage, ...changes }), { mode: 0o600 });
  return (command: string) => runCommand([command, '--config', path], { homeDirectory: fixture.home });
}

const alertFilesIn = ({ home }: CliFixture) => globSync('*alerts.json', { cwd: join(home, 'state') });
const stateFilesIn = ({ home }: CliFixture) => globSync(join(home, 'state', 'state-*.json'));

describe('--once beside a daemon', () => {
  it('lets the daemon take the snapshot, and logs its outcome', async () => {
    const { fixture, daemon } = await startLeader();
    const { code, stdout, stderr } = await fixture.call(['--once']);
    expect({ code, stdout }).toEqual({ code: 0, stdout: '' });
    expect(normalizeOutput(stderr, fixture)).toMatch(
      / Successfully created local snapshot to HOME\/local\/SNAPSHOT-/,
    );
    expect(stderr).toMatch(/ run done event=run_done .* delivered=1 /);
    expect(daemon.stderr.match(/run done/g)).toHaveLength(2);
    expect(await runJson(fixture, '--once')).toMatchObject({
      code: 0,
      rows: [{ at: 'local' }],
      problems: [],
    });
    expect(await fixture.stored()).toHaveLength(3);
  });

  it('exits with 3 if a snapshot is missing, and logs why', async () => {
    const { fixture } = await startLeader();
    for (let count = 0; count < 2; count++) await fixture.call(['snapshot']);
    await rm(join(fixture.folderOf('local'), (await fixture.stored())[1]!));
    // The daemon might be in the middle of a listing that still has the snapshot.
    await fixture.call(['snapshot']);
    expect(await runJson(fixture, '--once')).toMatchObject({
      code: 3,
      rows: [{ at: 'local' }],
      problems: [{ code: 'snapshot_missing' }],
    });
    expect((await fixture.call(['--once'])).stderr).toMatch(
      / error exiting with 3: local: .* missing.* event=once_failed .*fix=/,
    );
  });

  it.each([
    {
      line: 'Not running on leader node, skipping.',
      code: 0,
      answers: STANDBY,
    },
    {
      line: 'Unable to determine leader instance',
      code: 69,
      answers: {
        'sys/seal-status': ok({ ...SEAL_STATUS, sealed: true }),
        'sys/leader': refused(503, 'Vault is sealed'),
      },
    },
    {
      line: 'Unable to generate snapshot',
      code: 77,
      answers: { [SNAPSHOT_PATH]: refused(403, 'permission denied') },
    },
  ])('logs "$line" and exits with $code', async ({ line, code, answers }) => {
    const fixture = await createCliFixture({ settings: { addr: (await startFakeLeader(answers)).address } });
    await startCheckedDaemon(fixture);
    const result = await fixture.call(['--once']);
    expect(result.stderr).toContain('event=daemon_asked');
    expect(result.stderr).toContain(line);
    expect(result.code).toBe(code);
  });

  it('logs a destination that has failed, and exits with its code', async () => {
    const settings = { addr: (await startFakeLeader()).address };
    const fixture = await createCliFixture({ destinations: ['good', 'bad'], settings });
    await rm(fixture.folderOf('bad'), { recursive: true, force: true });
    await writeFile(fixture.folderOf('bad'), '');
    const alone = await fixture.call(['--once']);
    await startCheckedDaemon(fixture);

    const { code, stderr } = await fixture.call(['--once']);

    expect(stderr).toContain('event=daemon_asked');
    expect(stderr).toContain(`Successfully created local snapshot to ${fixture.folderOf('good')}/`);
    expect(stderr).toContain(`Failed to generate local snapshot to ${fixture.folderOf('bad')}`);
    expect(stderr).not.toMatch(/Failed to generate \S+ snapshot to \S+: bad: /);
    expect(code).toBe(alone.code);
    expect(code).not.toBe(0);
  });

  it('takes the snapshot itself for another configuration, and saves nothing', async () => {
    const { fixture } = await startLeader();
    const runOther = await configureOther(fixture, { retain: 2 });

    for (let count = 0; count < 3; count++)
      expect(await runOther('--once')).toMatchObject({
        code: 0,
        stderr: expect.stringContaining('event=state_temporary'),
      });
    expect((await runOther('list')).code).toBe(0);
    expect(await fixture.stored('other')).toHaveLength(2);
    expect(await fixture.stored('local')).toHaveLength(1);
    expect(stateFilesIn(fixture)).toHaveLength(1);
    expect(await readFile(stateFilesIn(fixture)[0]!, 'utf8')).not.toContain(fixture.folderOf('other'));
    expect(alertFilesIn(fixture)).toEqual(['daemon-alerts.json']);
  });

  it('alerts about another configuration, without resolving the alerts of the daemon', async () => {
    const fixture = await createCliFixture({ settings: { addr: (await startFakeLeader()).address } });
    await fixture.put(2, { manifest: { records: { '00000000-0000-0000-0000-000000000000': 50 } } });
    await fixture.call(['--once']);
    await startCheckedDaemon(fixture);
    const runOther = await configureOther(fixture);
    expect((await runOther('--once')).stderr).not.toContain('event=problem');

    await rm(join(fixture.folderOf('other'), (await fixture.stored('other'))[0]!));

    expect(await runOther('--once')).toMatchObject({
      code: 3,
      stderr: expect.stringMatching(/event=problem .*topic=missing/),
    });
    const saved = JSON.parse(await readFile(join(fixture.home, 'state', 'daemon-alerts.json'), 'utf8'));
    expect(saved.log).toMatchObject([{ alert: { topic: 'mass_deletion' } }]);
  });

  it('saves nothing even if the daemon stops during the run', async () => {
    const vault = await startFakeLeader();
    const fixture = await createCliFixture({ settings: { addr: vault.address } });
    const daemon = await startCheckedDaemon(fixture);
    await daemon.until('the first snapshot', async () => daemon.host.stderr.includes('run done'));
    const { asked, release } = vault.hold(SNAPSHOT_PATH);
    const running = (await configureOther(fixture))('--once');
    await asked;
    daemon.host.send('SIGTERM');
    await daemon.ended;
    release();

    expect((await running).code).toBe(0);
    expect(await readFile(stateFilesIn(fixture)[0]!, 'utf8')).not.toContain(fixture.folderOf('other'));
  });

  it('takes the snapshot itself if it cannot ask the daemon, but leaves its state alone', async () => {
    const { fixture } = await startLeader();
    // Replace the daemon's socket with a regular file, so that commands cannot connect.
    const socket = join(fixture.home, 'state', 'status.sock');
    await writeFile(`${socket}.other`, '');
    await rename(`${socket}.other`, socket);

    expect(await runJson(fixture, '--once')).toMatchObject({ code: 0, rows: [{ at: 'local' }] });
    const saved = JSON.parse(await readFile(stateFilesIn(fixture)[0]!, 'utf8'));
    expect(saved.state.jobs.snapshot.total).toBeLessThan(2);
  });
});

describe('a problem that a new snapshot does not solve', () => {
  it.each([
    ['--once', 'without'],
    ['--once', 'with'],
    ['snapshot', 'without'],
    ['snapshot', 'with'],
  ])('is reported by "%s" %s a daemon, as in the status', async (command, daemon) => {
    const fixture = await createCliFixture({ settings: { addr: (await startFakeLeader()).address } });
    // New snapshots have one record instead of 50, which is a mass deletion.
    await fixture.put(2, { manifest: { records: { '00000000-0000-0000-0000-000000000000': 50 } } });
    await fixture.call(['--once']);
    if (daemon === 'with') await startCheckedDaemon(fixture);

    const { code, problems } = await runJson(fixture, command);

    expect({ code, problems }).toMatchObject({ code: 0, problems: [{ topic: 'mass_deletion' }] });
    if (daemon === 'with') expect(problems).toEqual((await runJson(fixture, 'status')).problems);
  });

  it('is reported by "--once" on a standby, even if only the daemon knows about it', async () => {
    const fixture = await createCliFixture({ settings: { addr: (await startFakeLeader(STANDBY)).address } });
    await startCheckedDaemon(fixture);
    await fixture.configure({ snapshot_timeot: '2h' });
    await fixture.call(['--reload']);

    expect(await runJson(fixture, '--once')).toMatchObject({
      code: 0,
      problems: [{ topic: 'configuration' }],
    });
  });
});

it('--once waits for another --once, so that both are in the saved state', async () => {
  const vault = await startFakeLeader();
  const fixture = await createCliFixture({ settings: { addr: vault.address } });
  const { asked, release } = vault.hold(SNAPSHOT_PATH);
  const first = fixture.start(['--once']);
  await asked;

  const [second, canceled] = [fixture.start(['--once']), fixture.start(['--once'])];
  for (const { host } of [second, canceled])
    await until('a log line', async () => /event=(run_waiting|run_done)/.test(host.stderr));
  expect(await fixture.stored()).toEqual([]);

  canceled.host.send('SIGINT');
  expect((await canceled.ended).code).toBe(143);
  release();
  for (const { ended } of [first, second]) expect((await ended).code).toBe(0);
  const saved = JSON.parse(await readFile(stateFilesIn(fixture)[0]!, 'utf8'));
  expect(saved.state.jobs.snapshot).toMatchObject({ total: 2, total_failures: 0 });
});

it('says on a terminal why it continues after Ctrl-C, and clears its progress when it stops', async () => {
  const vault = await startFakeLeader();
  const fixture = await createCliFixture({ settings: { addr: vault.address } });
  const { asked } = vault.hold(SNAPSHOT_PATH);
  const host = new FakeHost({ argv: ['snapshot', '--config', fixture.config], isStderrTerminal: true });
  const ended = run(host);
  const untilProgressShows = () => until('the progress', async () => /so far: [^\r\n]+$/.test(host.stderr));
  await asked;

  await untilProgressShows();
  host.send('SIGINT');
  await untilProgressShows();
  host.send('SIGINT');
  expect(await ended).toBe(143);
  const visibleLines = host.stderr.split('\n').map((line) => line.split('\r\u001b[K').at(-1));
  expect(visibleLines[0]).toBe('stopping after any snapshot in progress. Press Ctrl-C again to abort it');
  expect(visibleLines.join('\n')).not.toContain('so far');
  expect(host.stderr).toContain('stopped by SIGINT');
});

it('watch --once leaves the files of a running watcher alone', async () => {
  const fixture = await createCliFixture();
  await fixture.put(0.1);
  await startCheckedDaemon(fixture, 'watch');
  await until('the verification', async () => {
    const [file] = stateFilesIn(fixture);
    return file && JSON.parse(await readFile(file, 'utf8')).state.jobs.verification?.total === 1;
  });

  await fixture.put(0.05);
  expect(await runJson(fixture, 'watch', '--once')).toMatchObject({ code: 0, rows: [{ snapshots: 2 }] });
  expect(await readFile(stateFilesIn(fixture)[0]!, 'utf8')).not.toContain(nameHoursAgo(0.05));
  expect(alertFilesIn(fixture)).toEqual(['watcher-alerts.json']);
});
