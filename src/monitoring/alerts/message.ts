import * as v from 'valibot';
import { type Parsed, TextPartsSchema } from '../../base/schema.ts';
import { toOneLine } from '../../base/text/one-line.ts';
import { formatCount, formatTime } from '../../base/units.ts';
import { describeLink } from '../../base/version.ts';
import { ClusterStateSchema, type Time } from '../../core/cluster/state/cluster-state.ts';
import { causeOf } from '../problems/causes.ts';
import { formatRemainder, listNames, ProblemSchema, sentenceOf } from '../problems/problem.ts';
import { guideOfTopic } from '../problems/topics.ts';

export const AlertSchema = v.object({
  ...ProblemSchema.entries,
  ...v.pick(ClusterStateSchema, ['cluster', 'key']).entries,
  /**
   * Identifies the problem within its cluster, such as `snapshots/aws`. For a problem of the whole cluster,
   * all nodes use the same ID.
   */
  id: v.string(),
  /** Replaces `fix` in a message about several clusters with this problem. */
  shared_fix: v.optional(v.string()),
  shared_fix_parts: v.optional(TextPartsSchema),
  /** Why the alert was closed although the problem might still exist, such as a removed destination. */
  reason: v.optional(v.string()),
});
export type Alert = Parsed<typeof AlertSchema>;

/** What a receiver gets about an alert. */
export interface Notice extends Alert {
  /**
   * An `update` has another cause, a higher count or another loss than before, or its level has risen to `failing`. A
   * `reminder` is sent daily until the alert is resolved, or every ten minutes for an incident.
   */
  readonly kind: 'new' | 'update' | 'reminder' | 'resolved';
  /** How many clusters have an open alert with this cause at the target, before and after this message. */
  readonly tally?: { readonly before: number; readonly after: number };
}

/** All changes since the last message to this target. */
export interface AlertMessage {
  readonly at: Time;
  /** The host that sends the message. */
  readonly node: string;
  readonly firing: readonly Notice[];
  readonly resolved: readonly Notice[];
}

/** One problem, and all clusters that have it. */
type Group = ReturnType<typeof groupNotices>[number];

const MAX_SUBJECT_LENGTH = 140;
const MAX_TITLE_LENGTH = 500;
const MAX_GROUPS = 20;

/**
 * Returns the ID that webhooks get, such as `production/snapshots/aws`. It begins with the name of the
 * cluster, because several clusters can share a webhook.
 */
export function publicIdOf({ cluster, id }: Alert): string {
  return `${cluster}/${id}`;
}

export function causeOfAlert(alert: Alert): string {
  return causeOf(alert, alert.key);
}

/**
 * Groups the notices about the same problem in different clusters, because an outage of a storage service
 * affects many clusters at once. In each group, `ids` and `clusters` have the same order.
 */
function groupNotices(notices: readonly Notice[]) {
  const groups = Map.groupBy(notices, (notice) => {
    const { kind, level, reason } = notice;
    return JSON.stringify([kind, causeOfAlert(notice), kind === 'resolved' ? reason : level]);
  });
  return [...groups.values()].map((group) => {
    const { id: _, cluster: __, key: ___, shared_fix, shared_fix_parts, ...first } = group[0]!;
    return {
      ids: group.map(publicIdOf),
      ...first,
      ...(group.length > 1 && shared_fix !== undefined && { fix: shared_fix, fix_parts: shared_fix_parts }),
      guide: guideOfTopic(first.topic),
      clusters: group.map(({ cluster }) => cluster),
    };
  });
}

/** Returns the JSON body for a webhook. Its field names are public. */
export function renderAlertJson(message: AlertMessage): string {
  const { at, node, firing, resolved } = message;
  const { subject, text } = renderAlertText(message);
  return JSON.stringify({
    at,
    node,
    subject,
    text,
    firing: groupNotices(firing).map(withoutTally),
    resolved: groupNotices(resolved).map(withoutTally),
  });
}

function withoutTally({ tally: _, ...group }: Group) {
  return group;
}

/** Returns the message as plain text, for email and chats. */
export function renderAlertText({ node, firing, resolved }: AlertMessage): {
  readonly subject: string;
  readonly text: string;
} {
  const groups = [...groupNotices(firing), ...groupNotices(resolved)];
  const omittedCount = groups.length - MAX_GROUPS;
  const paragraphs = groups
    .slice(0, MAX_GROUPS)
    .map((group) => [titleOf(group), ...detailLinesOf(group)].join('\n'));
  if (omittedCount > 0)
    paragraphs.push(`${formatCount(omittedCount, 'more alert')}: run "vault-snapshotd status"`);
  const remainder = formatRemainder(groups.length - 1, 'alert');
  const subject = `${toOneLine(titleOf(groups[0]!), MAX_SUBJECT_LENGTH - remainder.length)}${remainder}`;
  return { subject, text: `${[...paragraphs, `-- \nvault-snapshotd on ${node}`].join('\n\n')}\n` };
}

function titleOf(group: Group): string {
  const { kind, reason } = group;
  // A prefix such as "reminder:" shows that the receiver has seen this alert before.
  const prefix = kind === 'new' ? '' : `${kind}: `;
  const subject = describeClusters(group);
  const suffix = reason ? ` (${reason})` : '';
  return toOneLine(`${prefix}${subject}: ${sentenceOf(group)}`, MAX_TITLE_LENGTH - suffix.length) + suffix;
}

/** Says which clusters a group is about, and how many others have the same cause: `3 more clusters (8 in total)`. */
function describeClusters({ kind, clusters, tally }: Group): string {
  const count = clusters.length;
  const names = count === 1 ? clusters[0]! : formatCount(count, 'cluster');
  if (!tally) return names;
  const { before, after } = tally;
  const total = count === 1 ? formatCount(after, 'cluster') : after;
  if (kind === 'resolved') {
    if (after > 0) return `${names} (${total} still affected)`;
    return count === 1 ? names : `${names} (all resolved)`;
  }
  if (after <= count) return names;
  const isAddition = kind === 'new' && count > 1 && before > 0;
  return `${isAddition ? formatCount(count, 'more cluster') : names} (${total} in total)`;
}

function detailLinesOf({ kind, clusters, since, fix, guide }: Group): readonly string[] {
  const names = clusters.length === 1 ? [] : [`clusters: ${listNames(clusters)}`];
  if (kind === 'resolved') return names;
  return [
    ...names,
    `since: ${formatTime(new Date(since))}`,
    `fix: ${toOneLine(fix)}`,
    `guide: ${describeLink(guide)}`,
  ];
}
