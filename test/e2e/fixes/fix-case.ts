import { afterAll, describe, expect } from 'vitest';
import { MINUTE_MS } from '../../../src/base/units.ts';
import type { Problem } from '../../../src/monitoring/problems/problem.ts';
import type { Topic } from '../../../src/monitoring/problems/topics.ts';
import { sharedVault } from '../../support/fixtures/program-fixture.ts';
import { itConcurrent } from '../../support/helpers/test-end.ts';
import { readRepositoryFile } from '../../support/repository/root.ts';
import { sharedSeaweedfs } from '../../support/servers/storage/seaweedfs.ts';
import { startCluster, type VaultCluster } from '../../support/servers/vault/cluster.ts';
import { type FixServers, Fixture } from './fixture.ts';
import { followFix, type Operator } from './follow-fix.ts';

/** One way to get an alert, and to follow its fix. */
export interface FixCase {
  /** The title of the test. It completes the sentence "the fix ends the alert …". */
  readonly name: string;
  /** Whether `.ci/run` runs this case. The other cases need root or more time, or are variants. */
  readonly isQuick?: true;
  /** Starts a daemon or a watcher, causes the problem, and returns what to expect and what to do about it. */
  cause(fixture: Fixture): Promise<Incident>;
}

/** The cases of one topic. There must be at least one. */
export type FixCases = readonly [FixCase, ...FixCase[]];

/** The alert that a case expects, and how the operator responds to it. */
export interface Incident extends Operator {
  /** A part of the alert's message. */
  readonly message: string;
  /** How the operator follows the fix that the status shows afterwards, if the first one was only a step. */
  readonly nextFix?: Operator;
  /** The steps that the fix leaves to its guide. Each key is a phrase of the section that the alert links to. */
  readonly guideSteps?: Readonly<Record<string, () => unknown>>;
  /** The topics of the alerts that are expected after the fix. Each of them has a fix of its own. */
  readonly remaining?: readonly Topic[];
  /** The `reason` of the resolved message, if the fix ends the alert without undoing its cause. */
  readonly reason?: string;
}

/**
 * The test advances the clock in steps of this size until the alert arrives, which can take an hour.
 * Meanwhile, the backoff of the daemon's retries grows, as it would before an operator arrives.
 */
const STEP_MS = 5 * MINUTE_MS;
const MAX_STEPS = 30;
/** After its fix, an alert has this long to end. */
const MINUTES_TO_RESOLVE = 3;

/** Declares a test for each case that is selected. */
export async function describeFixes(
  table: Readonly<Record<Topic, readonly FixCase[]>>,
  isSelected: (fixCase: FixCase) => boolean,
): Promise<void> {
  const servers = await startServers();
  describe.concurrent('the fix ends the alert', () => {
    for (const [topic, cases] of Object.entries(table))
      for (const { name, cause } of cases.filter(isSelected))
        itConcurrent(`${name} (${topic})`, async () => {
          const fixture = await Fixture.create(servers);
          const incident = await cause(fixture);
          const alert = await waitForAlert(topic, incident.message, fixture);

          await followFix(alert.fix, incident, fixture);
          if (incident.nextFix) await followNextFix(topic, incident.nextFix, fixture);
          await followGuide(alert, incident);

          await expectResolved(alert, incident, fixture);
        });
  });
}

async function startServers(): Promise<FixServers> {
  const [{ vault }, s3] = await Promise.all([sharedVault(), sharedSeaweedfs({ checksSignatures: false })]);
  let cluster: Promise<VaultCluster> | undefined;
  afterAll(async () => {
    await (await cluster)?.remove();
  });
  return { vault, s3, cluster: () => (cluster ??= startCluster(2)) };
}

/** An alert about undeliverable alerts cannot reach the webhook. It only appears in the status. */
function isSentToWebhook(topic: string): boolean {
  return topic !== 'notify';
}

async function waitForAlert(topic: string, message: string, fixture: Fixture): Promise<Problem> {
  for (let step = 0; step < MAX_STEPS; step++) {
    const alerts = isSentToWebhook(topic) ? fixture.received('firing') : await fixture.problems();
    const alert = alerts.findLast(
      (candidate) => candidate.topic === topic && candidate.message.includes(message),
    );
    if (alert) return alert;
    await fixture.advance(STEP_MS);
  }
  const diagnostics = {
    received: fixture.received('firing'),
    status: await fixture.problems(),
    log: fixture.service.process.lines.filter((line) => !line.includes('systemd_failed')),
  };
  throw new Error(`no alert with "${message}": ${JSON.stringify(diagnostics, null, 2)}`);
}

async function followNextFix(topic: string, operator: Operator, fixture: Fixture): Promise<void> {
  await fixture.advance(MINUTE_MS);
  const problem = (await fixture.problems()).find((candidate) => candidate.topic === topic);
  await followFix(problem?.fix ?? '', operator, fixture);
}

async function followGuide({ guide = '' }: Problem, { guideSteps = {} }: Incident): Promise<void> {
  const title = guide.split('#')[1]?.replaceAll('-', ' ');
  const sections = readRepositoryFile('docs/troubleshooting.md').split(/^## /m);
  const section = sections.find((text) => text.toLowerCase().startsWith(`${title}\n`));
  expect(section, guide).toBeDefined();
  for (const [words, perform] of Object.entries(guideSteps)) {
    expect(section).toContain(words);
    await perform();
  }
}

async function expectResolved(alert: Problem, incident: Incident, fixture: Fixture): Promise<void> {
  const { remaining = [] } = incident;
  for (let minute = 0; minute < MINUTES_TO_RESOLVE; minute++) await fixture.advance(MINUTE_MS);
  const problems = await fixture.problems();
  const topics = problems.map(({ topic }) => topic);
  expect(topics, `after "${alert.fix}": ${JSON.stringify(problems, null, 2)}`).toEqual(remaining);
  if (!isSentToWebhook(alert.topic)) return;

  const isSameAlert = ({ topic, destination }: Problem) =>
    topic === alert.topic && destination === alert.destination;
  // The last check for alerts might have run just before the check that found the problem gone.
  await fixture.advance(MINUTE_MS);
  const resolved = fixture.received('resolved').findLast(isSameAlert);
  expect(resolved, 'the resolved message').toBeDefined();
  // A resolved message with a `reason` means that the problem might still exist.
  expect(resolved?.reason).toBe(incident.reason);
}
