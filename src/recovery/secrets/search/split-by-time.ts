// An entry in the list of changes stands for one time, which has to undo all its events. That is not always
// possible: if a secret is deleted, and another one is then created and deleted, no time has both. This file does
// no I/O.

import { MINUTE_MS } from '../../../base/units.ts';

/** A longer pause begins a new entry, so that a rotation shortly before an accident is not undone with it. */
const MAX_PAUSE_MS = MINUTE_MS;

/** Any time after `afterMs`, up to and including `untilMs`, has the value that an event has removed. */
export interface UndoWindow {
  readonly afterMs: number;
  readonly untilMs: number;
}

/**
 * Splits events into runs, latest first, each of which is undone by the `untilMs` of its first event. No window may
 * be empty.
 */
export function splitByTime<Event extends UndoWindow>(events: readonly Event[]): readonly Event[][] {
  const bursts: Event[][] = [];
  let previousMs = Number.NEGATIVE_INFINITY;
  for (const event of events.toSorted((a, b) => a.untilMs - b.untilMs)) {
    if (event.untilMs - previousMs > MAX_PAUSE_MS) bursts.push([]);
    bursts.at(-1)!.push(event);
    previousMs = event.untilMs;
  }
  return bursts.toReversed().flatMap(splitBurst);
}

/** Splits sorted events into as few runs as possible. */
function splitBurst<Event extends UndoWindow>(events: readonly Event[]): readonly Event[][] {
  const runs: Event[][] = [];
  let end = events.length;
  for (const latestStart of listLatestStarts(events).toReversed()) {
    const start = chooseStart(events, latestStart, end);
    runs.push(events.slice(start, end));
    end = start;
  }
  return runs;
}

/** Returns the index at which each run starts if the earlier runs take as many events as they can. */
function listLatestStarts(events: readonly UndoWindow[]): readonly number[] {
  const starts: number[] = [];
  for (const [index, { afterMs }] of events.entries())
    if (index === 0 || afterMs >= events[starts.at(-1)!]!.untilMs) starts.push(index);
  return starts;
}

/**
 * A run takes as many events as it can. But if a secret was overwritten twice, the events in between fit either
 * write equally well, so the run starts after the longest pause.
 */
function chooseStart(events: readonly UndoWindow[], latestStart: number, end: number): number {
  let afterMs = events.slice(latestStart, end).reduce((latest, event) => Math.max(latest, event.afterMs), 0);
  let start = latestStart;
  while (start > 0 && events[start - 1]!.untilMs > afterMs)
    afterMs = Math.max(afterMs, events[--start]!.afterMs);
  if (events[start - 1]?.untilMs !== afterMs) return start;

  const pauseBefore = (index: number) => events[index]!.untilMs - events[index - 1]!.untilMs;
  for (let index = start + 1; index <= latestStart; index++)
    if (pauseBefore(index) > pauseBefore(start)) start = index;
  return start;
}
