// Turns the problems of a cluster into alerts, and selects the alerts that this node has to send.
//
// An alert has three identifiers, each for another purpose:
//
// | function     | made of                         | purpose                                                |
// | ------------ | ------------------------------- | ------------------------------------------------------ |
// | `localKeyOf` | cluster key/topic/destination   | finds the same alert at the next check. Never sent.    |
// | `alertIdOf`  | topic/destination/node          | is the field `id`, which is unique within one cluster. |
// | `publicIdOf` | cluster name/`id`               | lets a webhook match a resolution with its alert.      |
//
// The names of a node and of a cluster can change while an alert is open. The local key contains neither, so
// it still finds the open alert. `compareAlerts` then keeps the `id` and the cluster name that were sent
// first, so the public ID stays the same, too. The format of the public ID must not change: webhooks get it
// in `ids`, and PagerDuty as the `dedup_key`. `publicIdOf` is in `message.ts`.

import type { ClusterState } from '../../core/cluster/state/cluster-state.ts';
import { textPartsOf } from '../../errors.ts';
import { toSharedFix } from '../problems/fix.ts';
import type { Problem } from '../problems/problem.ts';
import { runChecks, toProblem } from '../problems/problems.ts';
import { isNodeProblem, isReporter } from '../problems/reporter.ts';
import { rulesOfTopic } from '../problems/topics.ts';
import type { Alert } from './message.ts';

export interface ClusterAlerts {
  readonly state: ClusterState;
  /**
   * An alert for each current problem. This includes problems that are too recent for an alert, and problems
   * that another node reports.
   */
  readonly all: readonly Alert[];
  readonly toSend: readonly Alert[];
}

/**
 * Turns the problems of a cluster into alerts. Some problems normally have to last for a while before their
 * alert is sent. With `skipDelays`, those alerts are sent right away.
 */
export function findAlerts(state: ClusterState, now: Date, skipDelays: boolean): ClusterAlerts {
  const { cluster, key } = state;
  const all = runChecks(state, now).map((draft) => {
    const problem = toProblem(draft, state);
    const shared = toSharedFix(draft.advice, state);
    const sharedFields = shared && { shared_fix: String(shared), shared_fix_parts: textPartsOf(shared) };
    return { id: alertIdOf(state, problem), ...problem, ...sharedFields, cluster, key };
  });
  const toSend = all.filter((alert) => {
    // The topic `notify` means that alerts cannot be delivered. An alert about that problem would not arrive
    // either.
    if (alert.topic === 'notify') return false;
    return (skipDelays || hasLastedLongEnough(alert, now)) && isReporter(state, alert, now);
  });
  return { state, all, toSend };
}

function hasLastedLongEnough({ topic, level, since }: Problem, now: Date): boolean {
  return level === 'failing' || now.getTime() - Date.parse(since) >= rulesOfTopic(topic).delayMs;
}

/**
 * Returns the `id` of an alert, such as `snapshots/aws`. All nodes choose the same ID for a problem of the
 * cluster, so that a receiver can merge their alerts. If the problem is about one node, the ID also has the
 * name of that node.
 */
function alertIdOf(state: ClusterState, problem: Problem): string {
  const { topic, destination = '' } = problem;
  const node = topic === 'vault' || isNodeProblem(state, problem) ? state.node : '';
  return [topic, destination, node].filter(Boolean).join('/');
}

export function localKeyOf({ key, topic, destination = '' }: Alert): string {
  return `${key}/${topic}/${destination}`;
}
