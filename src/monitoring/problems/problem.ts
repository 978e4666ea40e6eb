import * as v from 'valibot';
import { DateString, ErrorCodeSchema, type Parsed, TextPartsSchema } from '../../base/schema.ts';
import { formatCount } from '../../base/units.ts';
import type { Failure } from '../../core/cluster/state/cluster-state.ts';
import { type Advice, type ErrorParts, formatMessage, partsOf } from '../../errors.ts';
import type { Topic } from './topics.ts';

export const ProblemSchema = v.object({
  /** The topic and the destination together identify the problem, even if its message changes. */
  topic: v.string(),
  /** A problem of the whole cluster has none. */
  destination: v.exactOptional(v.string()),
  /**
   * The level is `failing` if snapshots are overdue, missing or damaged, or cannot be taken. If only the oldest
   * snapshots are missing, or a retry might still succeed in time, it is `attention`.
   */
  level: v.picklist(['failing', 'attention']),
  /** The error code, which decides the exit code of a command. */
  code: ErrorCodeSchema,
  message: v.string(),
  /** How many items are missing or damaged. If the number grows, the alert can be sent again as an update. */
  count: v.optional(v.number()),
  since: DateString,
  fix: v.string(),
  /** Missing if the fix is only words, or comes from version 2.3. */
  fix_parts: v.optional(TextPartsSchema),
  /** The URL or the installed path of the guide to this topic. Version 2.3 does not send it. */
  guide: v.optional(v.string()),
});

export type Problem = Parsed<typeof ProblemSchema>;

/** A problem whose fix is not written yet, because its commands depend on who gets it. */
export interface ProblemDraft extends Omit<Problem, 'fix' | 'fix_parts' | 'guide'> {
  readonly advice: Advice;
}

/**
 * Whether a heartbeat and the exit code of `--once` report this problem as a failure. They have no way to warn,
 * and might be all that is monitored, so every missing snapshot counts.
 */
export function countsAsFailure({ level, topic }: Pick<Problem, 'level' | 'topic'>): boolean {
  return level === 'failing' || topic === 'missing';
}

export interface Cause extends ErrorParts, Pick<Failure, 'code' | 'since'> {}

export function toCause(failure: Failure): Cause {
  return { ...partsOf(failure), code: failure.code, since: failure.since };
}

interface ProblemDetails extends Partial<Pick<Problem, 'destination' | 'level' | 'count'>> {
  readonly prefix?: string;
}

/** By default, a problem is about the whole cluster and has the level `attention`. */
export function draftProblem(
  topic: Topic,
  cause: Cause,
  { prefix = '', ...details }: ProblemDetails = {},
): ProblemDraft {
  const { code, advice, since } = cause;
  // The description of a problem already names its destination, or Vault.
  const message = `${prefix}${formatMessage(cause, details.destination ?? 'vault')}`;
  return { topic, level: 'attention', ...details, code, message, since, advice };
}

export function sentenceOf({ destination, message }: Pick<Problem, 'destination' | 'message'>): string {
  return destination === undefined ? message : `${destination}: ${message}`;
}

export const MAX_LISTED_NAMES = 5;

/** Joins names, and shortens a long list, as in `a, b, c, d, e and 995 more`. */
export function listNames(names: readonly string[], limit = MAX_LISTED_NAMES): string {
  const more = names.length > limit ? ` and ${names.length - limit} more` : '';
  return `${names.slice(0, limit).join(', ')}${more}`;
}

/** Returns an ending such as `, and 2 more problems` for a sentence that only describes the first of several items. */
export function formatRemainder(remainingCount: number, noun: string): string {
  return remainingCount > 0 ? `, and ${formatCount(remainingCount, `more ${noun}`)}` : '';
}
