// The assertions behind the `CHECKS` in experiments.ts.

import { expect } from 'vitest';
import type { Result } from '../../../src/cli/result.ts';
import { ERROR_CODES, SnapshotError } from '../../../src/errors.ts';
import { leftoversIn, listTree } from '../../support/fixtures/program-fixture.ts';
import { until, untilSparingly } from '../../support/helpers/wait.ts';
import { expectCompleteAt, namesAt } from '../../support/program/destinations.ts';
import type { LogLine } from '../../support/program/log-lines.ts';
import type { ProgramResult } from '../../support/program/program.ts';
import { type ProxiedDestination, unfinishedUploads } from '../../support/program/storage-servers.ts';
import { type ExpectedEnd, type Experiment, storesFiles } from './experiments.ts';
import { type Host, RETAINED } from './host.ts';

const RETRIES = 5;

/**
 * Checks that only complete snapshots are visible. Retries if a daemon deletes a snapshot after it was
 * listed.
 */
export async function expectComplete({ destination }: Host): Promise<void> {
  for (let retriesLeft = RETRIES; ; retriesLeft--) {
    try {
      return void (await expectCompleteAt(destination));
    } catch (error) {
      if (retriesLeft === 0 || !(error instanceof SnapshotError && error.code === 'not_found')) throw error;
    }
  }
}

/** Checks that an old snapshot was only deleted after enough new ones were verified. */
export async function expectKept({ destination, existingSnapshots }: Host): Promise<void> {
  const { snapshots, manifests } = await namesAt(destination);
  const [oldest = '', latest = ''] = existingSnapshots;
  const verified = snapshots.filter((name) => manifests.includes(`${name}.json`));
  if (!verified.includes(latest))
    expect(verified.filter((name) => !existingSnapshots.includes(name)).length).toBeGreaterThanOrEqual(
      RETAINED,
    );
  else if (!snapshots.includes(oldest)) expect(verified.length).toBeGreaterThanOrEqual(RETAINED);
}

/** Checks that the log reports the expected end of the run. */
export function expectLogged(lines: readonly LogLine[], end: ExpectedEnd): void {
  if (end.outcome === 'killed') return;
  const ended = lines.find(({ event }) => event === 'run_done' || event === 'run_failed');
  if (end.outcome === 'failed') {
    expect(ended).toMatchObject({ event: 'run_failed', level: 'error' });
    // The code is in the log line for the destination or for the run.
    const code = expect.toBeOneOf([...end.codes]);
    const line = expect.objectContaining({ level: 'error', code, advice: expect.any(String) });
    expect(lines).toContainEqual(line);
    return;
  }
  expect(ended).toMatchObject({ event: 'run_done', failed: [] });
  if (end.event !== undefined)
    expect(lines).toContainEqual(
      expect.objectContaining({ event: end.event, level: 'warn', code: expect.any(String) }),
    );
}

/** Checks the result of `--once --json`. */
export function expectEnded({ code, signal, stdout }: ProgramResult, end: ExpectedEnd): void {
  if (end.outcome === 'killed') {
    expect(signal).toBe('SIGKILL');
    return;
  }
  const { problems, exit_code } = JSON.parse(stdout) as Pick<Result, 'problems'> & { exit_code: number };
  expect({ code, signal }).toEqual({ code: exit_code, signal: null });
  if (end.outcome === 'complete') expect(end.exitCodes ?? [0]).toContain(code);
  else expect(problems.map((problem) => problem.code)).toContainEqual(expect.toBeOneOf([...end.codes]));
}

/**
 * Checks that a daemon's status counts its first run correctly. The daemon may already have started the next
 * run.
 */
export async function expectCounted(host: Host, end: ExpectedEnd): Promise<void> {
  const { total, total_failures } = await until('the end of the run', async () => {
    const snapshot = (await host.status())?.jobs.snapshot;
    return snapshot?.ended_at === undefined ? undefined : snapshot;
  });
  if (end.outcome === 'failed') expect(total_failures).toBeGreaterThanOrEqual(1);
  else expect({ total, total_failures }).toEqual({ total: 1, total_failures: 0 });
}

/** Checks the status after the first run since snapshots were deleted. */
export async function expectNoticed(host: Host, count: number): Promise<void> {
  const words = `${count === 1 ? '1 snapshot is' : `${count} snapshots are`} missing`;
  // The daemon lists its destinations after the run.
  await untilSparingly('the losses to be noticed', async () =>
    (await host.status())?.problems.some(({ message }) => message.startsWith(words)),
  );
  const { code, stdout } = await host.start(['status']).ended;
  expect(stdout).toContain(words);
  expect(code).toBe(ERROR_CODES.snapshot_missing.exitCode);
}

/** Checks that the status is good, except for the clock in experiments that change it. */
export async function expectRecovered(host: Host): Promise<void> {
  const hasWrongClock = host.experiment.fault.action.startsWith('clock');
  const topics = hasWrongClock ? ['retention', 'clock'] : [];
  const level = hasWrongClock ? 'attention' : 'good';
  let expected = {};
  let actual = {};
  const isRecovered = async () => {
    const status = await host.status();
    const { problems = [], destinations, jobs } = status ?? {};
    // Retention starts as soon as the snapshot is stored, so it can end before the snapshot job does.
    const isPruned = (jobs?.retention?.ended_at ?? '') > (jobs?.snapshot?.started_at ?? '');
    const reported = { topics: problems.map(({ topic }) => topic), snapshots: destinations?.[0]?.snapshots };
    actual = { level: status?.level, ...reported, isPruned };
    if (!isPruned) return false;
    const snapshots = host.expectedSnapshotCount + (await unverifiedAt(host)).length;
    expected = { level, topics, snapshots, isPruned: true };
    return JSON.stringify(actual) === JSON.stringify(expected);
  };
  // The daemon lists its destinations after the run.
  await untilSparingly('a healthy status', isRecovered).catch(() => expect(actual).toEqual(expected));
}

/** Checks that all snapshots are complete, and that retention has kept the right number of them. */
export async function expectTidy(host: Host): Promise<void> {
  const verified = (await expectCompleteAt(host.destination)).size - (await unverifiedAt(host)).length;
  // Snapshots from one daemon never push out those from another.
  const maxVerified =
    host.experiment.fault.action === 'twice' ? 2 * host.expectedSnapshotCount : host.expectedSnapshotCount;
  expect(verified).toBeGreaterThanOrEqual(host.expectedSnapshotCount);
  expect(verified).toBeLessThanOrEqual(maxVerified);
}

export async function expectManifests(host: Host): Promise<void> {
  const { snapshots, manifests } = await namesAt(host.destination);
  const unverified = await unverifiedAt(host);
  expect(manifests).toHaveLength(snapshots.length - unverified.length);
  expect(unverified.length).toBeLessThanOrEqual(canEndWithoutManifest(host.experiment) ? 1 : 0);
}

/** Returns the snapshots without a manifest. Retention keeps them in addition to the verified ones. */
async function unverifiedAt({ destination }: Host): Promise<readonly string[]> {
  const { snapshots, manifests } = await namesAt(destination);
  return snapshots.filter((name) => !manifests.includes(`${name}.json`));
}

/**
 * Returns whether the fault can end the run between the commit of a snapshot and its manifest. Such a
 * snapshot is kept as unverified (docs/contributing/decisions.md).
 */
function canEndWithoutManifest({ fault, point, store }: Experiment): boolean {
  return fault.end(point, store).outcome !== 'complete' && ['commit', 'readback', 'manifest'].includes(point);
}

export async function expectNoLeftovers({ fixture, experiment, destination }: Host): Promise<void> {
  expect(await leftoversIn(fixture.state)).toEqual([]);
  if (storesFiles(experiment.store)) {
    expect((await listTree(fixture.destination)).filter((path) => path.includes('.partial'))).toEqual([]);
    return;
  }

  // After these faults, the program cannot abort its upload. That upload is invisible, and removed after a
  // day.
  const { action } = experiment.fault;
  if (action === 'kill' || action === 'gone' || experiment.id === 's3/open/cut-after') return;
  expect(await unfinishedUploads(destination as ProxiedDestination)).toEqual([]);
}

export function expectNoSecret(secrets: readonly string[], texts: readonly string[]): void {
  expect(secrets.filter((secret) => texts.some((text) => text.includes(secret)))).toEqual([]);
}
