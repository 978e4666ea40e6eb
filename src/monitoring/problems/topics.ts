// A topic says what a problem is about, such as `missing` snapshots or the Vault `token`. The table in this
// file has the alerting rules of each topic. The names are public, because receivers route alerts by them.

import { HOUR_MS, MINUTE_MS } from '../../base/units.ts';
import type { JobName } from '../../core/cluster/jobs/job.ts';

export interface TopicRules {
  /**
   * Who sends the alert. With `each node`, the problem is about a single node, and no other node can see it.
   * With `one node`, the problem is about the cluster, and the leader usually reports it. `reporter.ts` has
   * the exceptions.
   */
  readonly reportedBy: 'each node' | 'one node';
  /**
   * What shows that the problem is really gone, and not merely out of sight. An alert is resolved when its
   * problem is no longer found and this condition holds. `alerts/compare-alerts.ts` applies the rule.
   *
   * - `listing`: this node can list the destination.
   * - `new snapshot`: this node can list the destination, and no snapshot is due there.
   * - `leader snapshot`: the leader has stored a snapshot since the problem began, and no node stands in.
   * - `Vault check`: the role of this node is not `unknown`, which means that Vault responds or that this is
   *   a watcher.
   * - `leader job`: this node is the leader or a watcher, so it still runs the job that had failed. If this
   *   node has become a standby, it closes the alert and leaves the problem to the new leader.
   * - `stand-in or leader job`: like `leader job`, but a stand-in runs that job, too.
   * - `manifests`: this node can list the destination, and read the manifests there.
   * - `access check`: like `listing`. But only a standby checks its keys, so a leader has to store a snapshot.
   * - `measurement`: this process has measured the disk.
   * - `secret read`: the secret stores have responded to this process.
   * - `login`: Vault responds, and the token has no failure on record.
   * - `job`: each of the `jobs` has run.
   * - `reload`: no further proof is needed, because the problem only disappears when a valid configuration is
   *   loaded.
   */
  readonly resolvedBy:
    | 'listing'
    | 'new snapshot'
    | 'leader snapshot'
    | 'Vault check'
    | 'leader job'
    | 'stand-in or leader job'
    | 'manifests'
    | 'access check'
    | 'measurement'
    | 'secret read'
    | 'login'
    | 'job'
    | 'reload';
  /** The jobs that must have no failure on record either, because another problem can hide their failures. */
  readonly jobs?: readonly JobName[];
  /**
   * How long the problem must last before it causes an alert, unless its level is `failing`. The delays exist
   * because operators patch servers, storage services have short outages, and deleting old snapshots can
   * wait.
   */
  readonly delayMs: number;
  /** The section of docs/troubleshooting.md that the alert links to. */
  readonly guide: string;
}

const CAN_WAIT = 'alerts-that-can-wait';

const TOPICS = {
  access: { reportedBy: 'each node', resolvedBy: 'access check', delayMs: 5 * MINUTE_MS, guide: CAN_WAIT },
  alias: { reportedBy: 'one node', resolvedBy: 'leader job', delayMs: 10 * MINUTE_MS, guide: CAN_WAIT },
  canary: { reportedBy: 'one node', resolvedBy: 'leader job', delayMs: 10 * MINUTE_MS, guide: CAN_WAIT },
  cleanup: {
    reportedBy: 'each node',
    resolvedBy: 'job',
    jobs: ['cleanup'],
    delayMs: HOUR_MS,
    guide: CAN_WAIT,
  },
  client_certificate: { reportedBy: 'each node', resolvedBy: 'Vault check', delayMs: 0, guide: CAN_WAIT },
  clock: { reportedBy: 'each node', resolvedBy: 'Vault check', delayMs: 0, guide: CAN_WAIT },
  clone: {
    reportedBy: 'one node',
    resolvedBy: 'listing',
    delayMs: 0,
    guide: 'a-clone-uses-the-same-destination',
  },
  configuration: {
    reportedBy: 'each node',
    resolvedBy: 'reload',
    delayMs: 0,
    guide: 'the-configuration-is-invalid',
  },
  daemon: { reportedBy: 'each node', resolvedBy: 'Vault check', delayMs: 0, guide: 'no-daemon-is-running' },
  damaged: { reportedBy: 'one node', resolvedBy: 'manifests', delayMs: 0, guide: 'a-snapshot-is-damaged' },
  disk_space: { reportedBy: 'each node', resolvedBy: 'measurement', delayMs: 0, guide: CAN_WAIT },
  drill: { reportedBy: 'one node', resolvedBy: 'listing', delayMs: 0, guide: CAN_WAIT },
  drill_records: {
    reportedBy: 'one node',
    resolvedBy: 'listing',
    delayMs: 0,
    guide: 'snapshots-are-missing',
  },
  listen: { reportedBy: 'each node', resolvedBy: 'Vault check', delayMs: 0, guide: CAN_WAIT },
  // The check itself waits for an hour, because `--once` skips these delays.
  lower_retain: { reportedBy: 'each node', resolvedBy: 'Vault check', delayMs: 0, guide: CAN_WAIT },
  mass_deletion: {
    reportedBy: 'one node',
    resolvedBy: 'listing',
    delayMs: 0,
    guide: 'mass-deletion-in-vault',
  },
  missing: { reportedBy: 'one node', resolvedBy: 'listing', delayMs: 0, guide: 'snapshots-are-missing' },
  notify: { reportedBy: 'each node', resolvedBy: 'Vault check', delayMs: 0, guide: CAN_WAIT },
  protection: {
    reportedBy: 'one node',
    resolvedBy: 'stand-in or leader job',
    delayMs: 0,
    guide: 'a-snapshot-is-not-protected',
  },
  retention: {
    reportedBy: 'one node',
    resolvedBy: 'stand-in or leader job',
    delayMs: HOUR_MS,
    guide: CAN_WAIT,
  },
  // A rotation can destroy the old secret ID a moment before it delivers the new one.
  secret_id: { reportedBy: 'each node', resolvedBy: 'Vault check', delayMs: 10 * MINUTE_MS, guide: CAN_WAIT },
  secret_store: {
    reportedBy: 'each node',
    resolvedBy: 'secret read',
    delayMs: 15 * MINUTE_MS,
    guide: CAN_WAIT,
  },
  snapshots: {
    reportedBy: 'one node',
    resolvedBy: 'new snapshot',
    delayMs: 10 * MINUTE_MS,
    guide: 'no-new-snapshots',
  },
  stand_in: {
    reportedBy: 'one node',
    resolvedBy: 'leader snapshot',
    delayMs: 0,
    guide: 'a-standby-stands-in',
  },
  suspicious: {
    reportedBy: 'one node',
    resolvedBy: 'manifests',
    delayMs: 0,
    guide: 'unsigned-or-suspicious-snapshots',
  },
  token: { reportedBy: 'each node', resolvedBy: 'login', delayMs: 0, guide: CAN_WAIT },
  too_many_files: { reportedBy: 'one node', resolvedBy: 'listing', delayMs: 0, guide: CAN_WAIT },
  unreadable: {
    reportedBy: 'one node',
    resolvedBy: 'listing',
    delayMs: 0,
    guide: 'the-daemon-cannot-read-a-destination',
  },
  unsigned: {
    reportedBy: 'one node',
    resolvedBy: 'manifests',
    delayMs: 0,
    guide: 'unsigned-or-suspicious-snapshots',
  },
  vault: { reportedBy: 'one node', resolvedBy: 'Vault check', delayMs: HOUR_MS, guide: 'no-new-snapshots' },
  verification: {
    reportedBy: 'one node',
    resolvedBy: 'leader job',
    jobs: ['changes'],
    delayMs: HOUR_MS,
    guide: CAN_WAIT,
  },
} as const satisfies Record<string, TopicRules>;

export type Topic = keyof typeof TOPICS;

/** The rules for a topic that this version does not know. A saved alert can come from another version. */
const UNKNOWN_TOPIC: TopicRules = {
  reportedBy: 'one node',
  resolvedBy: 'listing',
  delayMs: 0,
  guide: CAN_WAIT,
};

export function rulesOfTopic(topic: string): TopicRules {
  return isTopic(topic) ? TOPICS[topic] : UNKNOWN_TOPIC;
}

function isTopic(name: string): name is Topic {
  return Object.hasOwn(TOPICS, name);
}
