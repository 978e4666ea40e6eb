// Tests what `--once` prints for a person. The commands run in this process, with a fake Vault.

import { describe, expect, it } from 'vitest';
import {
  type CliFixture,
  createCliFixture,
  normalizeOutput,
  runJson,
  startFakeLeader,
} from '../../support/fixtures/cli-fixture.ts';
import { LEADER_STATUS, ok, refused } from '../../support/fixtures/vault-client-fixture.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';

const TERMINAL = {
  isStdoutTerminal: true,
  isStderrTerminal: true,
  columns: () => 500,
  env: { NO_COLOR: '1' },
};

async function createFixture(answers: Parameters<typeof startFakeLeader>[0] = {}, settings: object = {}) {
  return await createCliFixture({
    settings: { addr: (await startFakeLeader(answers)).address, ...settings },
  });
}

async function startDaemon(fixture: CliFixture) {
  const daemon = fixture.start();
  onTestFinished(async () => {
    // The second signal aborts a run that is still in progress.
    daemon.host.send('SIGTERM');
    daemon.host.send('SIGTERM');
    await daemon.ended;
  });
  await daemon.until('the first check', async () => (await runJson(fixture, 'status')).rows.length > 0);
}

/** Runs a command in a terminal, and returns its output without the progress line. */
async function callInTerminal(fixture: CliFixture, ...argv: readonly string[]) {
  const { code, stdout, stderr } = await fixture.call(argv, TERMINAL);
  const withoutProgress = normalizeOutput(stderr).replace(/\d+ \w+ so far: [^\r]*\r/g, '');
  return { code, stdout: normalizeOutput(stdout, fixture), stderr: withoutProgress };
}

describe.each([
  ['alone', async () => undefined],
  ['beside a daemon', startDaemon],
])('--once in a terminal, %s', (_where, prepare) => {
  it('prints the table of "snapshot" and no log, whatever the format of the log', async () => {
    const fixture = await createFixture({}, { log: { format: 'json' } });
    await prepare(fixture);
    expect(await callInTerminal(fixture, '--once')).toEqual({
      code: 0,
      stdout: expect.stringMatching(/^NAME {2}AT {2}SIZE {2}LOCATION\nSNAPSHOT-\S+ {2}local /),
      stderr: '',
    });
  });

  it('prints a failure once, with a policy that can be pasted', async () => {
    const fixture = await createFixture({ 'sys/storage/raft/snapshot': refused(403, 'permission denied') });
    await prepare(fixture);
    const { code, stdout, stderr } = await callInTerminal(fixture, '--once');
    expect({ code, stderr }).toEqual({ code: 77, stderr: '' });
    expect(stdout.match(/FAIL/g)).toHaveLength(1);
    expect(stdout.split('path "sys/storage/raft/snapshot" { capabilities = ["read"] }')).toHaveLength(2);
  });

  it('says why a standby takes no snapshot, and exits with 0', async () => {
    const fixture = await createFixture({
      'sys/leader': ok({ ...LEADER_STATUS, is_self: false, leader_address: 'http://10.0.0.2:8200' }),
      'sys/health': ok({ initialized: true, sealed: false, standby: true, cluster_id: 'id-1' }),
    });
    await prepare(fixture);
    expect(await callInTerminal(fixture, '--once')).toEqual({
      code: 0,
      stdout: expect.stringMatching(/^this node does not take the snapshots: .*10\.0\.0\.2/),
      stderr: '',
    });
  });
});

it('shows the warnings about the configuration that --once would otherwise log', async () => {
  const fixture = await createFixture({}, { retian: 3 });
  const { code, stdout } = await callInTerminal(fixture, '--once');
  expect(code).toBe(0);
  expect(stdout).toMatch(/^note .*retian/m);
});

it.each([
  ['stdout is redirected', [], { isStdoutTerminal: false }],
  ['stderr is redirected', [], { isStderrTerminal: false }],
  ['--json is given', ['--json'], {}],
])('keeps the log of --once if %s', async (_when, flags, streams) => {
  const fixture = await createFixture();
  const { stdout, stderr } = await fixture.call(['--once', ...flags], { ...TERMINAL, ...streams });
  expect(stderr).toContain(' run done event=run_done ');
  expect(stdout).not.toContain('LOCATION');
});

it('prints a failure of "watch --once" once, and no log', async () => {
  const { stdout, stderr } = await callInTerminal(await createCliFixture(), 'watch', '--once');
  expect(stderr).toBe('');
  expect(stdout.match(/FAIL .*no snapshots/g)).toHaveLength(1);
});
