// The requests that commands send to the daemon's control socket, each with the schema of its response. A
// command can run as root while the daemon does not, and after an upgrade, their versions can differ. So the
// daemon's responses are validated like any other input. The schemas only have the fields that the commands
// use.

import * as v from 'valibot';
import { Count, DateString, FaultSchema, type Parsed, TextPartsSchema } from '../../base/schema.ts';
import { ClusterStateSchema } from '../../core/cluster/state/cluster-state.ts';
import { ManifestSchema } from '../../core/snapshot/manifest.ts';
import { LastDrillSchema } from '../../core/storage/snapshots/markers.ts';
import { ProblemSchema } from '../../monitoring/problems/problem.ts';

export interface DaemonRequest<Response> {
  readonly method: 'GET' | 'POST';
  readonly path: string;
  readonly response: v.GenericSchema<unknown, Response>;
}

type Query = Readonly<Record<string, string>>;

/** A row of the table that `status` prints. */
const DestinationRowSchema = v.object({
  destination: v.string(),
  state: v.string(),
  latest: v.nullable(DateString),
  next: v.nullable(DateString),
  snapshots: Count,
  bytes: v.number(),
  location: v.string(),
});

const ClusterStatusSchema = v.object({
  ...v.pick(ClusterStateSchema, ['at', 'cluster', 'key', 'node', 'role', 'reason', 'vault']).entries,
  word: v.string(),
  sentence: v.string(),
  problems: v.array(ProblemSchema),
  destinations: v.array(DestinationRowSchema),
  last_drill: v.optional(LastDrillSchema),
  emergency_kit: v.optional(v.string()),
  only_logs_alerts: ClusterStateSchema.entries.only_logs_alerts,
  notes: v.array(v.string()),
  // A daemon of version 2.3 only sends the plain strings.
  emergency_kit_parts: v.optional(TextPartsSchema),
  notes_parts: v.optional(v.array(TextPartsSchema)),
});

const StatusResponse = v.object({ now: DateString, clusters: v.array(ClusterStatusSchema) });
export type DaemonStatus = Parsed<typeof StatusResponse>;

const RunResultSchema = v.object({
  snapshot: v.exactOptional(ManifestSchema),
  stored: v.array(
    v.object({
      destination: v.string(),
      location: v.string(),
      size: Count,
      alias_error: v.exactOptional(FaultSchema),
      protection_error: v.exactOptional(FaultSchema),
    }),
  ),
  errors: v.record(v.string(), FaultSchema),
  skipped: v.exactOptional(v.array(v.string())),
});

const RunOutcomeSchema = v.union([RunResultSchema, FaultSchema]);

const DelegatedRunSchema = v.object({
  kind: v.literal('run'),
  answer: RunOutcomeSchema,
  // The next two fields are only for the log.
  node: v.pick(ClusterStateSchema, ['role', 'reason', 'vault']),
  destinations: v.array(v.object({ name: v.string(), kind: v.string(), location: v.string() })),
  problems: v.array(ProblemSchema),
});
export type DelegatedRun = Parsed<typeof DelegatedRunSchema>;

const OnceResponseSchema = v.variant('kind', [
  DelegatedRunSchema,
  v.object({ kind: v.literal('other configuration') }),
]);

export const DAEMON_REQUESTS = {
  status: (): DaemonRequest<DaemonStatus> => ({ method: 'GET', path: '/status', response: StatusResponse }),
  /**
   * Lists the problems that the `accept` command can dismiss: missing snapshots, a mass deletion or a clone.
   * With `confirm` in the query, the daemon accepts them.
   */
  accept: (query: Query) =>
    post('accept', query, v.object({ items: v.array(v.string()), digest: v.string() })),
  once: (query: Query) => post('once', query, OnceResponseSchema),
  /** Makes the daemon list its destinations again, and retry the failed jobs that the query names. */
  refresh: (query: Query) => post('refresh', query, v.object({})),
  reload: () => post('reload', {}, v.object({})),
  snapshot: (query: Query) => post('snapshot', query, RunResultSchema),
  /** Takes a snapshot of each cluster, and returns the key, the outcome and the problems of each. */
  snapshots: (query: Query) =>
    post('snapshots', query, v.array(v.tuple([v.string(), RunOutcomeSchema, v.array(ProblemSchema)]))),
  /** Returns the SHA-256 of each of the daemon's variables that sets a key. */
  variables: () => post('variables', {}, v.record(v.string(), v.string())),
};

function post<Response>(
  command: string,
  query: Query,
  response: v.GenericSchema<unknown, Response>,
): DaemonRequest<Response> {
  return { method: 'POST', path: `/${command}?${new URLSearchParams(query)}`, response };
}
