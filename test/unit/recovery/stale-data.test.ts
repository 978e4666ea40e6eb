import { expect, it } from 'vitest';
import { DAY_MS, HOUR_MS, WEEK_MS } from '../../../src/base/units.ts';
import { type AgeLimit, findStaleData } from '../../../src/recovery/drill/stale-data.ts';

const FRIDAY = new Date('2026-03-06T18:00:00Z');

const every = (everyMs: number): AgeLimit => ({ source: 'frequency', rule: { kind: 'interval', everyMs } });
const cron = (expression: string, timezone = 'UTC'): AgeLimit => ({
  source: 'frequency',
  rule: { kind: 'cron', expression, timezone },
});

it.each<[string, AgeLimit, string]>([
  ['hourly snapshots', every(HOUR_MS), '2026-03-07T19:30:00Z'],
  ['weekly snapshots', every(WEEK_MS), '2026-03-14T19:00:00Z'],
  ['no snapshots on weekends', cron('0 8-18 * * 1-5'), '2026-03-10T08:30:00Z'],
  ['monthly snapshots in another time zone', cron('0 9 1 * *', 'Asia/Tokyo'), '2026-04-02T01:00:00Z'],
  ['a maximum age', { source: 'drill.max_age', maxAgeMs: 8 * DAY_MS }, '2026-03-14T18:00:00Z'],
])('accepts the data from a Friday evening for a limited time, with %s', (_what, limit, lastAccepted) => {
  const endMs = Date.parse(lastAccepted);
  expect(findStaleData(FRIDAY, limit, new Date(endMs))).toBeUndefined();
  expect(findStaleData(FRIDAY, limit, new Date(endMs + 1))).toMatchObject({ code: 'stale' });
});

it.each<[AgeLimit, string, string]>([
  [{ source: '--max-age', maxAgeMs: 8 * DAY_MS }, '--max-age is 8 days', 'raise --max-age'],
  [
    every(HOUR_MS),
    '"frequency" expects a snapshot at 2026-03-06 19:00:00Z',
    'copy "frequency" (default: 1h)',
  ],
])('says which setting makes the data stale: $source', (limit, reason, fix) => {
  expect(findStaleData(FRIDAY, limit, new Date('2026-07-04T00:00:00Z'))).toMatchObject({
    message: `the data is stale: it is from 2026-03-06 18:00:00Z, but ${reason}`,
    advice: expect.stringContaining(fix),
  });
});
