import { nextTime, type ScheduleRule } from '../../base/time/schedule.ts';
import { DAY_MS, formatDuration, formatTime } from '../../base/units.ts';
import { graceMs } from '../../core/cluster/due.ts';
import { advise, cli, SnapshotError } from '../../errors.ts';

/** What decides how old the data in a drill can be. */
export type AgeLimit =
  | { readonly source: '--max-age' | 'drill.max_age'; readonly maxAgeMs: number }
  | { readonly source: 'frequency'; readonly rule: ScheduleRule };

const FIND_CAUSE = advise`run ${cli('status')} on the leader to see why there is no newer snapshot`;

/**
 * Returns an error if the data from `writtenAt` is too old. Without a maximum age, that is the case when the
 * next snapshot has been overdue for a day. So a schedule with pauses, such as weekends, causes no error.
 */
export function findStaleData(writtenAt: Date, limit: AgeLimit, now: Date): SnapshotError | undefined {
  const fact = `the data is stale: it is from ${formatTime(writtenAt)}`;
  if (limit.source !== 'frequency') {
    const { source, maxAgeMs } = limit;
    if (now.getTime() - writtenAt.getTime() <= maxAgeMs) return undefined;
    return new SnapshotError('stale', `${fact}, but ${source} is ${formatDuration(maxAgeMs)}`, {
      advice: advise`${FIND_CAUSE}. If that age is expected, raise ${source}`,
    });
  }

  const dueAt = nextTime(limit.rule, writtenAt);
  const overdueMs = dueAt.getTime() + graceMs(limit.rule, dueAt.toISOString());
  if (now.getTime() <= overdueMs + DAY_MS) return undefined;
  return new SnapshotError('stale', `${fact}, but "frequency" expects a snapshot at ${formatTime(dueAt)}`, {
    advice: advise`${FIND_CAUSE}. If that age is expected, copy "frequency" (default: 1h) from the daemon's
        configuration, or set "drill.max_age"`,
  });
}

/**
 * Returns the first error, but stale data only if there is no other. The alert about stale data ends with the
 * next snapshot, so it must not hide another error.
 */
export function chooseErrorToReport<Failure extends { readonly code?: string | undefined }>(
  errors: readonly Failure[],
): Failure | undefined {
  return errors.find(({ code }) => code !== 'stale') ?? errors[0];
}
