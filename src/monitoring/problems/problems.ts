// This folder finds the *problems* of a cluster: what is wrong, and how to fix it. It does no I/O, and only
// reads the `ClusterState`. For example, `core/catalog/view.ts` notices that a snapshot is missing,
// `core/cluster/state/refresh-state.ts` puts that into the state, and this folder turns it into a problem.
//
// - This file runs all checks. `problem.ts` defines what they return.
// - `snapshot-problems.ts` checks that new snapshots arrive. `destination-problems.ts` checks the stored
//   snapshots, which can be missing or damaged. `job-problems.ts` and `node-problems.ts` check the rest.
// - `lost-snapshot-advice.ts` writes the fixes for missing and damaged snapshots. `fix.ts` adds the steps that many fixes
//   share, such as a reload, and the flag `--cluster`.
// - `topics.ts` says when an alert is sent and resolved, and `reporter.ts` says which node sends it.
// - `causes.ts` groups the problems of several clusters.
// - `notes.ts` writes the lines of the status that are not problems.

import { toFixFields } from '../../base/note.ts';
import { formatCount, formatDuration } from '../../base/units.ts';
import { lastSnapshot } from '../../core/cluster/due.ts';
import type { ClusterState } from '../../core/cluster/state/cluster-state.ts';
import { failingFirst } from './causes.ts';
import { checkDestinationContents, checkMassDeletions } from './destination-problems.ts';
import { addClusterFlag } from './fix.ts';
import { checkCanaryWrites, checkDrill, checkJobs, checkProcess } from './job-problems.ts';
import { checkNode } from './node-problems.ts';
import { formatRemainder, listNames, type Problem, type ProblemDraft, sentenceOf } from './problem.ts';
import { visibleDestinations } from './reporter.ts';
import { checkSnapshots } from './snapshot-problems.ts';
import { guideOfTopic } from './topics.ts';

/** Returns all problems of a cluster, worst first. The result only depends on the state and the time. */
export function findProblems(state: ClusterState, now: Date): readonly Problem[] {
  return runChecks(state, now).map((draft) => toProblem(draft, state));
}

export function toProblem({ advice, ...draft }: ProblemDraft, state: ClusterState): Problem {
  return { ...draft, ...toFixFields(addClusterFlag(advice, state)), guide: guideOfTopic(draft.topic) };
}

/** With `isLastCheck`, the process is about to end, so it will not retry a failed snapshot. */
export function runChecks(state: ClusterState, now: Date, isLastCheck = false): readonly ProblemDraft[] {
  // The checks run in order of importance. If several checks find a problem with the same topic and
  // destination, only the first of those problems is kept.
  const drafts = [
    ...checkSnapshots(state, now, isLastCheck),
    ...state.destinations.flatMap((destination) => [...checkDestinationContents(destination, state)]),
    ...checkMassDeletions(state),
    ...checkProcess(state),
    ...checkJobs(state),
    ...checkCanaryWrites(state),
    ...checkDrill(state, now),
    ...checkNode(state, now),
  ];
  const problems = new Map<string, ProblemDraft>();
  for (const problem of drafts) {
    const key = `${problem.topic}/${problem.destination ?? ''}`;
    if (!problems.has(key)) problems.set(key, problem);
  }

  return failingFirst([...problems.values()]);
}

const HEADLINES = {
  good: 'All good',
  waiting: 'Waiting',
  attention: 'Needs attention',
  failing: 'Failing',
} as const;

export interface ClusterSummary extends ClusterState {
  /** The level `waiting` means that there is no problem, but also no snapshot that this node can see. */
  readonly level: keyof typeof HEADLINES;
  /** The headline for the level, such as "All good". */
  readonly word: string;
  /** The worst problem, or else the age of the latest snapshot. */
  readonly sentence: string;
  readonly problems: readonly Problem[];
}

/** Answers the question "are the backups good?". Everything that shows a verdict gets it from here. */
export function summarizeCluster(state: ClusterState, now: Date): ClusterSummary {
  const problems = findProblems(state, now);
  const [worst, ...others] = problems;
  const { level, sentence } = worst
    ? { level: worst.level, sentence: `${sentenceOf(worst)}${formatRemainder(others.length, 'problem')}` }
    : describeWithoutProblems(state, now);
  return { ...state, level, word: HEADLINES[level], sentence, problems };
}

function describeWithoutProblems(state: ClusterState, now: Date): Pick<ClusterSummary, 'level' | 'sentence'> {
  const visible = visibleDestinations(state);
  const hiddenNames = state.destinations
    .filter((destination) => !visible.includes(destination))
    .map(({ name }) => name);
  const hiddenNote =
    hiddenNames.length > 0 ? `only the leader can see the snapshots at ${listNames(hiddenNames)}` : undefined;

  const latest = lastSnapshot(visible);
  if (!latest) {
    if (visible.length === 0) return { level: 'waiting', sentence: hiddenNote ?? state.reason };
    const where = hiddenNote ? ` at ${listNames(visible.map(({ name }) => name))}` : '';
    return { level: 'waiting', sentence: `there is no snapshot${where} yet` };
  }

  const age = formatDuration(now.getTime() - Date.parse(latest.taken_at));
  // A new destination has no snapshot yet, so it does not count as up to date.
  const upToDate = formatCount(visible.filter(({ last }) => last).length, 'destination');
  const sentence = `latest snapshot ${age} old, ${upToDate} up to date`;
  return { level: 'good', sentence: hiddenNote ? `${sentence}, ${hiddenNote}` : sentence };
}
