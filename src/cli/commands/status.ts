import { formatBytes } from '../../base/units.ts';
import { type Advice, advise, withParts } from '../../errors.ts';
import { LOG_ONLY_ADVICE } from '../../monitoring/alerts/log-only.ts';
import { failingFirst } from '../../monitoring/problems/causes.ts';
import { listNames } from '../../monitoring/problems/problem.ts';
import { summarizeFleet } from '../../monitoring/status.ts';
import { selectNamed } from '../clusters/clusters.ts';
import { shortenStatus } from '../clusters/fleet-status.ts';
import type { CommandContext } from '../context.ts';
import { askDaemonOrWatcher } from '../daemon-client/ask-daemon.ts';
import { DAEMON_REQUESTS, type DaemonStatus } from '../daemon-client/daemon-requests.ts';
import { formatAge } from '../render/format-cell.ts';
import { mergeResults, type Result, withCluster } from '../result.ts';

export async function run(context: CommandContext): Promise<Result> {
  const status = await askDaemonOrWatcher(DAEMON_REQUESTS.status(), context);
  const clusters = selectNamed('cluster', status.clusters, context.flags.cluster, ({ cluster }) => cluster);
  if (clusters.length > 1 && !context.flags.json) {
    const { summary = [], ...result } = shortenStatus(clusters);
    return { ...result, summary: [...summary, ...noteLogOnly(clusters)] };
  }

  const results = clusters.map(({ key, destinations }) =>
    withCluster(key, { rows: destinations.map((row) => ({ ...row })), problems: [] }),
  );
  return {
    ...mergeResults(results),
    // The first problem decides the exit code, so the order is the same as in the shortened status.
    problems: failingFirst(
      clusters.flatMap(({ key, problems }) =>
        problems.map((problem) => ({ ...(key && { cluster: key }), ...problem })),
      ),
    ),
    showsLevels: true,
    extraColumns: ['bytes', 'location'],
    summary: [...summarize(status, clusters), ...noteLogOnly(clusters)],
  };
}

/** Returns one line for all clusters whose alerts nobody might get. */
function noteLogOnly(clusters: DaemonStatus['clusters']): readonly Advice[] {
  const names = clusters.filter(({ only_logs_alerts }) => only_logs_alerts).map(({ cluster }) => cluster);
  if (names.length === 0) return [];
  const subject = names.length === clusters.length ? 'alerts' : `alerts about ${listNames(names)}`;
  return [advise`${subject} only reach the log. ${LOG_ONLY_ADVICE}`];
}

function summarize({ now }: DaemonStatus, clusters: DaemonStatus['clusters']): readonly Advice[] {
  const [only, another] = clusters;
  if (!only || another) {
    const notes = clusters.flatMap((status) =>
      notesOf(status).map((note) => advise`${status.cluster}: ${note}`),
    );
    return [summarizeFleet(clusters), ...notes];
  }

  const ageSince = (time: string) => formatAge(Date.parse(now) - Date.parse(time));
  const {
    cluster,
    word,
    sentence,
    node,
    role,
    reason,
    at: checkedAt,
    emergency_kit,
    last_drill: drill,
  } = only;
  // Show when the daemon last checked, so that an operator who has just fixed a problem can tell whether this
  // status is from before the fix. Before the daemon's first check, `checkedAt` is the Unix epoch.
  const checked = Date.parse(checkedAt) === 0 ? '' : ` (checked ${ageSince(checkedAt)} ago)`;
  const lines: Advice[] = [
    `${cluster}: ${word.toLowerCase()}: ${sentence}`,
    `${node}: ${role}: ${reason}${checked}`,
  ];
  if (drill?.succeeded_at) {
    const took = drill.success_seconds === null ? '' : `, took ${drill.success_seconds} s`;
    const size = drill.success_bytes === null ? '' : ` for ${formatBytes(drill.success_bytes)}`;
    lines.push(`last successful restore drill: ${ageSince(drill.succeeded_at)} ago${took}${size}`);
  }
  if (emergency_kit) lines.push(withParts(emergency_kit, only.emergency_kit_parts));
  return [...lines, ...notesOf(only)];
}

function notesOf({ notes, notes_parts }: DaemonStatus['clusters'][number]): readonly Advice[] {
  return notes.map((note, index) => withParts(note, notes_parts?.[index]));
}
