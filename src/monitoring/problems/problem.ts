import * as v from 'valibot';
import { DateString, ErrorCodeSchema, type Parsed } from '../../base/schema.ts';
import type { Failure } from '../../cluster/state/cluster-state.ts';
import type { Topic } from './topics.ts';

/** Something that is wrong, with its fix. */
export const ProblemSchema = v.object({
  /** The topic and the destination together identify the problem, even if its message changes. */
  topic: v.string(),
  /** The name of the affected destination. A problem of the whole cluster has none. */
  destination: v.exactOptional(v.string()),
  /** The level is `failing` if snapshots are overdue, missing or damaged, or cannot be taken. */
  level: v.picklist(['failing', 'attention']),
  /** The error code, which decides the exit code of a command. */
  code: ErrorCodeSchema,
  message: v.string(),
  /** How many items are missing or damaged. If the number grows, the alert can be sent again as an update. */
  count: v.optional(v.number()),
  since: DateString,
  fix: v.string(),
});

export type Problem = Parsed<typeof ProblemSchema>;

interface ProblemDetails extends Partial<Pick<Problem, 'destination' | 'level' | 'count'>> {
  /** The text to put before the message of the failure. */
  readonly prefix?: string;
}

/**
 * Turns a failure into a problem. By default, it is about the whole cluster and has the level `attention`.
 */
export function toProblem(
  topic: Topic,
  failure: Failure,
  { prefix = '', ...details }: ProblemDetails = {},
): Problem {
  const { code, message, advice: fix, since } = failure;
  // Many errors begin with the name of the destination or with "vault". Remove that beginning, because the
  // description of the problem already names the destination or Vault.
  const subject = `${details.destination ?? 'vault'}: `;
  const fact = message.startsWith(subject) ? message.slice(subject.length) : message;
  return { topic, level: 'attention', ...details, code, message: `${prefix}${fact}`, since, fix };
}

/** Describes a problem in one line, which begins with its destination if it has one. */
export function sentenceOf({ destination, message }: Pick<Problem, 'destination' | 'message'>): string {
  return destination === undefined ? message : `${destination}: ${message}`;
}

export const MAX_LISTED_NAMES = 5;

/** Joins names, and shortens a long list, as in `a, b, c, d, e and 995 more`. */
export function listNames(names: readonly string[]): string {
  const more = names.length > MAX_LISTED_NAMES ? ` and ${names.length - MAX_LISTED_NAMES} more` : '';
  return `${names.slice(0, MAX_LISTED_NAMES).join(', ')}${more}`;
}

/** Returns an ending such as `, and 2 more` for a sentence that only describes the first of several items. */
export function formatRemainder(remainingCount: number): string {
  return remainingCount > 0 ? `, and ${remainingCount} more` : '';
}
