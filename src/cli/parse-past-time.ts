import { parseDuration } from '../configuration/keys/duration.ts';

/**
 * Parses a time in the past. The text can be a duration before now such as `3h`, a date, or a time with its
 * time zone. Returns undefined for any other text, including a time without a zone, which is ambiguous. It
 * also returns undefined for a time in the future, which probably has the wrong zone.
 */
export function parsePastTime(text: string): Date | undefined {
  const agoMs = parseDuration(text);
  if (agoMs) return new Date(Date.now() - agoMs);
  if (!/^\d{4}-\d\d-\d\d([T ][\d:.]+(Z|[+-]\d\d:\d\d))?$/.test(text)) return undefined;
  const time = new Date(text.replace(' ', 'T'));
  return time.getTime() <= Date.now() ? time : undefined;
}

/** If the text is a time without a zone, returns the same time with the zone UTC, as an example of the fix. */
export function addMissingZone(text: string): string | undefined {
  return /^\d{4}-\d\d-\d\d[T ]\d\d:[\d:.]+$/.test(text) ? `${text.replace(' ', 'T')}Z` : undefined;
}
