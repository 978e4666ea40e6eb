// With only a local destination, a standby's disk is expected to have old snapshots or none. These tests
// check that `list` and `verify` point to the leader there instead of failing.

import { expect, it } from 'vitest';
import { createCliFixture, runJson, startFakeLeader } from '../../support/fixtures/cli-fixture.ts';
import { STANDBY_RESPONSES } from '../../support/fixtures/vault-client-fixture.ts';

it.each([
  { command: ['list'], hours: [30] },
  { command: ['list'], hours: [] },
  { command: ['verify'], hours: [] },
  { command: ['verify', '--max-age', '2h'], hours: [30] },
])('$command names the leader on a standby whose disk has snapshots from $hours hours ago', async ({
  command,
  hours,
}) => {
  const fixture = await createCliFixture({
    settings: { addr: (await startFakeLeader(STANDBY_RESPONSES)).address },
  });
  for (const age of hours) await fixture.put(age);
  expect(await runJson(fixture, ...command)).toMatchObject({
    code: 0,
    problems: [{ destination: 'local', message: expect.stringContaining('https://vault-3.invalid:8200') }],
  });
});

it.each([
  [['list']],
  [['verify', '--max-age', '2h']],
])('%s still fails on a leader with old snapshots', async (command) => {
  const fixture = await createCliFixture({ settings: { addr: (await startFakeLeader()).address } });
  await fixture.put(30);
  expect((await runJson(fixture, ...command)).code).toBe(4);
});
