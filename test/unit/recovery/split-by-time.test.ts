import fc from 'fast-check';
import { expect, it } from 'vitest';
import { splitByTime } from '../../../src/recovery/secrets/search/split-by-time.ts';

/** Takes the times of writes, each with the name of its secret, and returns the names in each entry. */
function splitWrites(writes: Readonly<Record<number, string>>): readonly string[] {
  const lastWriteMs = new Map<string, number>();
  const events = Object.entries(writes).map(([time, name]) => {
    const event = { name, afterMs: lastWriteMs.get(name) ?? 0, untilMs: Number(time) };
    lastWriteMs.set(name, event.untilMs);
    return event;
  });
  return splitByTime(events).map((run) => run.map(({ name }) => name).join(''));
}

it.each([
  ['before', { 10: 'a', 500: 'b', 501: 'a', 502: 'c' }, ['bac', 'a']],
  ['after', { 10: 'a', 11: 'b', 12: 'c', 500: 'a' }, ['a', 'abc']],
])('keeps an accident together if one of its secrets was rotated %s it', (_, writes, entries) => {
  expect(splitWrites(writes)).toEqual(entries);
});

it('begins a new entry after a pause of over a minute', () => {
  expect(splitWrites({ 1000: 'a', 61001: 'b', 121001: 'c', 122000: 'd' })).toEqual(['bcd', 'a']);
});

it('puts each event into one entry whose time undoes it', () => {
  const event = fc
    .tuple(fc.nat(20), fc.nat(20))
    .map(([afterMs, ms]) => ({ afterMs, untilMs: afterMs + ms + 1 }));
  fc.assert(
    fc.property(fc.array(event), (events) => {
      const runs = splitByTime(events);
      expect(runs.toReversed().flat()).toEqual(events.toSorted((a, b) => a.untilMs - b.untilMs));
      for (const run of runs)
        expect(Math.max(...run.map(({ afterMs }) => afterMs))).toBeLessThan(run[0]!.untilMs);
    }),
  );
});
