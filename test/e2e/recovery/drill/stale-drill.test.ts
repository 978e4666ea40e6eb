// Each drill needs its own empty server. The limits themselves are tested in test/unit/recovery/.

import { readFile, utimes, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import {
  createCliFixture,
  nameHoursAgo,
  runJson,
  timeHoursAgo,
} from '../../../support/fixtures/cli-fixture.ts';
import { sharedVault } from '../../../support/fixtures/program-fixture.ts';
import { createRecoveryFixture } from '../../../support/fixtures/recovery-fixture.ts';
import { UNREACHABLE_ADDRESS } from '../../../support/recovery/external-server.ts';
import { emptyVaultForTest } from '../../../support/servers/vault/vault-for-test.ts';

const { vault } = await sharedVault();
const AGE_HOURS = 72;

/** Returns a host without unseal keys, whose only snapshot is three days old according to its manifest. */
async function hostWithOldSnapshot(settings: object, maxAge?: string) {
  const [source, emptyServer] = await Promise.all([createRecoveryFixture(vault), emptyVaultForTest()]);
  const name = await source.take();
  const {
    name: _name,
    taken_at: _takenAt,
    ...manifest
  } = JSON.parse(await readFile(join(source.destination, 'manifests', `${name}.json`), 'utf8'));
  const drill = { server: emptyServer.address, probe: [UNREACHABLE_ADDRESS], max_age: maxAge };
  const fixture = await createCliFixture({ settings: { drill, frequency: undefined, ...settings } });
  await fixture.put(AGE_HOURS, { manifest });
  const archive = await readFile(join(source.destination, name));
  const path = join(fixture.folderOf('local'), nameHoursAgo(AGE_HOURS));
  await writeFile(path, archive);
  await utimes(path, timeHoursAgo(AGE_HOURS), timeHoursAgo(AGE_HOURS));
  return fixture;
}

/** A weekly schedule, which had its last snapshot due a day before the old snapshot. */
const WEEKLY = { frequency: `0 0 * * ${timeHoursAgo(AGE_HOURS + 24).getUTCDay()}` };

it.each([
  { what: 'the default schedule', settings: {}, args: [], code: 4, alerts: ['stale'] },
  { what: 'a slower schedule', settings: WEEKLY, args: [], code: 0, alerts: [] },
  { what: 'a higher drill.max_age', settings: {}, maxAge: '8d', args: [], code: 0, alerts: ['stale'] },
  {
    what: 'a lower --max-age',
    settings: {},
    maxAge: '8d',
    args: ['--max-age', '2d'],
    code: 4,
    alerts: ['stale'],
  },
  {
    what: '--snapshot',
    settings: WEEKLY,
    maxAge: '1h',
    args: ['--snapshot', nameHoursAgo(AGE_HOURS)],
    code: 0,
    alerts: [],
  },
  { what: '--before', settings: WEEKLY, maxAge: '1h', args: ['--before', '1d'], code: 0, alerts: [] },
])('exits with $code for a snapshot from three days ago, with $what', async (testCase) => {
  const fixture = await hostWithOldSnapshot(testCase.settings, testCase.maxAge);

  const output = await runJson(fixture, 'drill', ...testCase.args);

  expect(output, JSON.stringify(output)).toMatchObject({
    code: testCase.code,
    rows: [{ result: 'accepted, not opened' }],
  });
  // An overdue snapshot is one problem, whether or not a drill has noticed it, too.
  const { problems } = await runJson(fixture, 'list');
  expect(problems.map(({ code }) => code)).toEqual(testCase.alerts);
});

it('causes no alert if only the host of the drill lacks the real schedule', async () => {
  const fixture = await hostWithOldSnapshot({});
  expect(await runJson(fixture, 'drill')).toMatchObject({ code: 4 });

  await fixture.configure(WEEKLY);
  expect(await runJson(fixture, 'list')).toMatchObject({ problems: [] });
  expect((await runJson(fixture, 'report')).rows[0]?.result).toMatch(/^failed: the data is stale/);
});

it('causes an alert until the next snapshot, if snapshots are on schedule but above the limit', async () => {
  const fixture = await hostWithOldSnapshot(WEEKLY, '2d');
  expect(await runJson(fixture, 'drill')).toMatchObject({ code: 4 });
  expect((await runJson(fixture, 'list')).problems).toMatchObject([
    {
      topic: 'drill',
      message: expect.stringMatching(/^restore drill failed: the data is stale: .* 2 days$/),
    },
  ]);

  await fixture.put(0);
  const { problems } = await runJson(fixture, 'list');
  expect(problems.map(({ topic }) => topic)).not.toContain('drill');
});
