// An operator who follows the fix in an alert must see that alert resolved. The advice of an error only says
// how to remove its cause, such as "allow the daemon to delete snapshots". But the daemon does not read a
// changed configuration by itself, and its next attempt can be hours away. The functions in this file add the
// remaining steps. `test/e2e/fixes/` tests each fix by following it.

import { toShellWord } from '../../base/text/shell-word.ts';
import type { ClusterState, Failure } from '../../core/cluster/state/cluster-state.ts';
import {
  type Advice,
  advise,
  cli,
  editOwnCommands,
  quotedCommand,
  RichText,
  readsConfiguration,
  textPartsOf,
} from '../../errors.ts';
import { type Cause, toCause } from './problem.ts';

/**
 * The commands that a fix can recommend for a retry. After an operator runs such a command, the daemon on the
 * same host checks the problem again.
 */
export type RetryCommand = 'check' | 'check --send-alert' | 'prune' | 'snapshot' | 'verify';

/**
 * Adds two steps to the advice of a failure: how to apply a changed configuration, and the command that makes
 * the daemon retry.
 */
export function withRetrySteps(failure: Failure, state: ClusterState, command?: RetryCommand): Cause {
  const cause = toCause(failure);
  const reload = describeReload(state);
  // On a watcher, `addRetry` already asks for a reload, so do not mention it twice.
  const mentionsReload = reload !== undefined && !(command && state.role === 'watcher');
  const advice = mentionsReload
    ? advise`${cause.advice}. If you change the configuration, ${reload}`
    : cause.advice;
  return { ...cause, advice: command ? addRetry(advice, state, command) : advice };
}

/**
 * Adds the step that makes the daemon check again. If the state has no `supervisor`, such as systemd, then a
 * one-time command has found the problem, not a daemon. No step is needed then, because the next command
 * checks again anyway.
 */
export function addRetry(advice: Advice, state: ClusterState, command: RetryCommand): Advice {
  if (state.supervisor === undefined) return advice;
  // For a watcher, the step is a reload. The retry commands need Vault or write access to the destinations,
  // and a watcher has neither.
  if (state.role === 'watcher') {
    const reload = describeReload(state);
    return reload === undefined ? advice : advise`${advice}. Then ${reload}`;
  }
  const last = textPartsOf(advice).at(-1);
  const isAlreadyLastStep = last?.type === 'command' && last.text === `vault-snapshotd ${command}`;
  return isAlreadyLastStep ? advice : advise`${advice}. Then run ${cli(command)}`;
}

export function addReload(advice: Advice, state: ClusterState): Advice {
  const reload = describeReload(state);
  if (reload === undefined) return advice;
  // Without its quotes, a command that has ended the advice would now seem to include the period.
  const quoted = new RichText(textPartsOf(advice).map(({ is_bare: _, ...part }) => part));
  return advise`${quoted}. To apply the change, ${reload}`;
}

/**
 * Says how to make the daemon reload its configuration. Returns undefined in Kubernetes or if there is no
 * daemon, because a changed configuration then applies by itself.
 */
function describeReload({ supervisor, role }: ClusterState): Advice | undefined {
  const isWatcher = role === 'watcher';
  if (supervisor === 'systemd')
    return advise`run ${quotedCommand(`systemctl reload vault-snapshotd${isWatcher ? '-watch' : ''}`)}`;
  if (supervisor === 'other') return `send SIGHUP to the ${isWatcher ? 'watcher' : 'daemon'}`;
  return undefined;
}

/**
 * If the configuration has several clusters, each command gets `--cluster`. Otherwise, it would fail, or even
 * sign or delete the snapshots of all clusters.
 */
export function addClusterFlag(advice: Advice, { key }: ClusterState): Advice {
  return key === ''
    ? advice
    : editOwnCommands(advice, (command) => `${command} --cluster ${toShellWord(key)}`);
}

/** Returns the fix for a message about several clusters, or undefined if the usual fix fits them all. */
export function toSharedFix(advice: Advice, { key }: ClusterState): Advice | undefined {
  if (key === '' || !textPartsOf(advice).some(readsConfiguration)) return undefined;
  const general = editOwnCommands(advice, (command) => `${command} --cluster CLUSTER`);
  return advise`${general}. Repeat the commands with each of the clusters as CLUSTER`;
}
