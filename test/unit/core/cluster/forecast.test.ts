import { expect, it } from 'vitest';
import { DAY_MS, HOUR_MS } from '../../../../src/base/units.ts';
import { parseRetention } from '../../../../src/configuration/keys/retention.ts';
import { countRetained } from '../../../../src/core/cluster/space/forecast.ts';

const FOREVER = Number.POSITIVE_INFINITY;

it.each([
  { retain: 72, historyMs: FOREVER, count: 72 },
  { retain: 72, historyMs: DAY_MS, count: 24 },
  { retain: 0, historyMs: DAY_MS, count: FOREVER },
  { retain: { last: 5, within: '30d' }, historyMs: FOREVER, count: 720 },
  { retain: { hourly: 24, daily: 7, weekly: 4 }, historyMs: FOREVER, count: 33 },
  { retain: { hourly: 24, daily: 7, yearly: 10 }, historyMs: 3 * DAY_MS, count: 26 },
])('expects $retain to keep $count hourly snapshots', ({ retain, historyMs, count }) => {
  expect(countRetained(parseRetention(retain)!, HOUR_MS, historyMs)).toBe(count);
});
