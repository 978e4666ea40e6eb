import { expect, it } from 'vitest';
import { HOUR_MS } from '../../../src/base/units.ts';
import type { SelectionContext } from '../../../src/selection/context.ts';
import { findOverdue } from '../../../src/selection/other-nodes.ts';
import { MemoryStorage } from '../../support/fakes/memory-storage.ts';
import { destinationOf } from '../../support/fixtures/cluster-fixture.ts';

const NOW = new Date('2026-03-01T12:00:00Z');
const ago = (hours: number) => new Date(NOW.getTime() - hours * HOUR_MS);

it.each([
  { hoursAgo: 1, isRefused: false },
  { hoursAgo: 20, isRefused: true },
  { hoursAgo: 20, before: ago(19.5), isRefused: false },
  { hoursAgo: 20, seesAllSnapshots: true, isRefused: false },
])('lets a pod use an hourly snapshot only if no newer one can be elsewhere: %j', (testCase) => {
  const { hoursAgo, before, seesAllSnapshots = false, isRefused } = testCase;
  const destinations = [destinationOf(new MemoryStorage())];
  const recovery = { destinations, host: { clock: { now: () => NOW } } } as unknown as SelectionContext;
  const entries = [{ takenAt: ago(hoursAgo), candidates: [], gaps: [] }];

  const gap = findOverdue(recovery, { entries, blindSpots: [], listed: [], seesAllSnapshots }, before);

  expect(gap !== undefined).toBe(isRefused);
});
