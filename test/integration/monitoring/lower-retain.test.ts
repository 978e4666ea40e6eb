// A standby sends an alert if another node's `retain` keeps less than its own. Without an answer, that rule
// applies after two days.

import { expect, it } from 'vitest';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../src/base/units.ts';
import { KEEP_ALL } from '../../../src/configuration/keys/retention.ts';
import { renderManifest } from '../../../src/core/snapshot/manifest.ts';
import { catalogName } from '../../../src/core/snapshot/name.ts';
import { Signatures } from '../../../src/core/snapshot/signature.ts';
import { logTarget, Notifier } from '../../../src/monitoring/alerts/notifier.ts';
import { describeExtraRetention } from '../../../src/monitoring/problems/notes.ts';
import { findProblems } from '../../../src/monitoring/problems/problems.ts';
import { FakeClock } from '../../support/fakes/fake-clock.ts';
import { STANDBY } from '../../support/fakes/fake-vault.ts';
import { MemoryStorage } from '../../support/fakes/memory-storage.ts';
import { ownedDirectory } from '../../support/fakes/owned-directory.ts';
import {
  type ClusterFixture,
  checkNow,
  createClusterFixture,
  destinationOf,
  snapshotNamesIn,
  startLoopWithRetention,
} from '../../support/fixtures/cluster-fixture.ts';
import { ACCESS_DENIED, exampleJob } from '../../support/fixtures/example-states.ts';
import { createKeyPair } from '../../support/fixtures/signing-keys.ts';

const OWNER = { host: 'vault-2', pid: 1, startedMs: 0 };

/** Creates the leader vault-1 and the standby vault-2, which have taken one snapshot with `retain: 3`. */
async function createNodes({ kind = 'aws', everyMs = HOUR_MS } = {}) {
  const clock = new FakeClock();
  const storage = new MemoryStorage({ name: kind, kind, now: () => clock.now() });
  const signatures = new Signatures({ cluster: 'prod', signingKey: createKeyPair().signingKey });
  const destinationsWith = (last: number) => [
    destinationOf(storage, {
      signatures,
      retain: { ...KEEP_ALL, last },
      rule: { kind: 'interval', everyMs },
    }),
  ];
  const leader = await createClusterFixture(destinationsWith(3), { clock, node: 'vault-1' });
  const standby = await createClusterFixture(destinationsWith(3), { clock, node: 'vault-2' });
  const leaderRole = standby.vault.leaderships;
  standby.vault.leaderships = [STANDBY];
  const { directory, log } = standby;
  const receivers = { targets: [logTarget(log)], heartbeats: [] };
  const notifier = new Notifier(receivers, { ...ownedDirectory(directory), owner: OWNER, log, clock });

  /** Runs the leader for this long. Then the standby checks, and sends its alerts without a delay, like `--once`. */
  const run = async (ms: number) => {
    const { stop } = startLoopWithRetention(leader);
    await clock.advance(ms);
    await stop();
    await notifier.notify([await checkNow(standby)], true);
  };
  const setRetain = (node: ClusterFixture, last: number) =>
    Object.assign(node.cluster, { destinations: destinationsWith(last) });
  /** Lowers the leader's `retain`, and runs until its next snapshot has recorded that. */
  const lowerOnLeader = async () => {
    setRetain(leader, 1);
    await run(Date.parse(leader.state.destinations[0]!.due_at) - clock.now().getTime() + MINUTE_MS);
  };
  const sent = () =>
    log.lines.flatMap(({ fields: { event, topic, kind } }) => {
      if (event === 'problem_resolved') return [`resolved ${topic}`];
      return event === 'problem' ? [`${kind} ${topic}`] : [];
    });
  const problems = () => findProblems(standby.state, clock.now()).map(({ message }) => message);

  await run(MINUTE_MS);
  return {
    clock,
    storage,
    leader,
    standby,
    leaderRole,
    notifier,
    run,
    setRetain,
    lowerOnLeader,
    sent,
    problems,
  };
}

/** Reloads a node with another location for its destination, which has the same files there. */
async function moveDestination(node: ClusterFixture): Promise<void> {
  const { loop, stop } = startLoopWithRetention(node);
  await loop.waitForRefresh();
  const destinations = node.cluster.destinations.map((former) => ({ ...former, location: 'elsewhere' }));
  const store = { load: async () => node.state, save: async () => undefined };
  await loop.reconfigure({ cluster: { ...node.cluster, destinations }, store, jobs: [] });
  await stop();
  node.state = loop.state;
}

it('names both rules and the date after an hour, until the rules agree', async () => {
  const { storage, leader, standby, run, setRetain, lowerOnLeader, sent, problems } = await createNodes();
  await lowerOnLeader();
  await run(58 * MINUTE_MS);
  expect(sent()).toEqual([]);

  await run(2 * MINUTE_MS);
  expect(sent()).toEqual(['new lower_retain']);
  expect(problems()).toEqual([
    expect.stringMatching(
      /^a lower "retain" applies from \d{4}-.*Z: vault-1 keeps last 1, but vault-2 keeps last 3$/,
    ),
  ]);

  await run(46 * HOUR_MS);
  expect(snapshotNamesIn(storage)).toHaveLength(3);
  expect(leader.log.of('retain_lowered')).toHaveLength(1);
  await run(DAY_MS);
  expect(snapshotNamesIn(storage)).toHaveLength(1);
  expect(problems()).toEqual(['a lower "retain" now applies: it keeps last 1, but vault-2 keeps last 3']);

  // The leader's new rule still keeps less.
  setRetain(leader, 2);
  await run(HOUR_MS);
  expect(sent()).toEqual(['new lower_retain', 'reminder lower_retain', 'reminder lower_retain']);

  setRetain(standby, 2);
  await run(HOUR_MS);
  expect(sent().at(-1)).toBe('resolved lower_retain');

  setRetain(standby, 5);
  await run(3 * HOUR_MS);
  expect(problems()).toEqual([]);
});

it('resolves the alert and loses no snapshot if the typo is corrected', async () => {
  const { storage, leader, run, setRetain, lowerOnLeader, sent } = await createNodes();
  await lowerOnLeader();
  await run(3 * HOUR_MS);
  setRetain(leader, 3);
  await run(HOUR_MS);

  expect(sent()).toEqual(['new lower_retain', 'resolved lower_retain']);
  expect(snapshotNamesIn(storage)).toHaveLength(3);
});

it('resolves the alert if the standby becomes the leader, because its own rule then applies', async () => {
  const { leader, standby, leaderRole, run, lowerOnLeader, sent } = await createNodes();
  await lowerOnLeader();
  await run(2 * HOUR_MS);
  leader.vault.leaderships = [STANDBY];
  standby.vault.leaderships = leaderRole;
  await run(MINUTE_MS);

  expect(sent()).toEqual(['new lower_retain', 'resolved lower_retain']);
});

it('sends no alert if a lower "retain" reaches all nodes within an hour', async () => {
  const { standby, run, setRetain, lowerOnLeader, sent } = await createNodes();
  await lowerOnLeader();
  await run(50 * MINUTE_MS);
  setRetain(standby, 1);
  for (const hours of [1, 1, 48]) await run(hours * HOUR_MS);

  expect(sent()).toEqual([]);
});

it('sends no alert if a higher "retain" reaches the standby first', async () => {
  const { standby, run, setRetain, sent } = await createNodes();
  setRetain(standby, 9);
  for (const hours of [1, 3]) await run(hours * HOUR_MS);

  expect(sent()).toEqual([]);
});

it.each([
  { where: 'all nodes', onLeader: 3, alerts: [] },
  { where: 'the standby only', onLeader: 1, alerts: ['new lower_retain'] },
  { where: 'all nodes, and the standby is replaced', onLeader: 3, isNew: true, alerts: [] },
  { where: 'a new standby only', onLeader: 1, isNew: true, alerts: ['new lower_retain'] },
])('waits for the next snapshot if a lower "retain" is taken back on $where', async ({
  onLeader,
  isNew,
  alerts,
}) => {
  const { leader, standby, run, setRetain, lowerOnLeader, sent } = await createNodes({ everyMs: DAY_MS });
  setRetain(standby, 1);
  await lowerOnLeader();
  await run(3 * HOUR_MS);
  setRetain(standby, 3);
  setRetain(leader, onLeader);
  if (isNew) standby.state = { ...standby.state, destinations: [] };
  for (const hours of [1, 3]) await run(hours * HOUR_MS);
  expect(sent()).toEqual([]);

  await run(DAY_MS);
  expect(sent()).toEqual(alerts);
});

it('sends no alert if the destination moves after a lower "retain" was taken back', async () => {
  const { leader, standby, run, setRetain, lowerOnLeader, sent } = await createNodes({ everyMs: DAY_MS });
  setRetain(standby, 1);
  await lowerOnLeader();
  for (const node of [leader, standby]) setRetain(node, 3);
  await run(HOUR_MS);
  await moveDestination(standby);
  await run(HOUR_MS);

  expect(sent()).toEqual([]);
});

it('keeps the alert open if the destination moves after the lower "retain" has applied', async () => {
  const { standby, run, lowerOnLeader, problems } = await createNodes({ everyMs: DAY_MS });
  await lowerOnLeader();
  await run(3 * DAY_MS);
  await moveDestination(standby);
  await run(MINUTE_MS);

  expect(problems()).toEqual(['a lower "retain" now applies: it keeps last 1, but vault-2 keeps last 3']);
});

it("ignores the catalog on a standby's own disk, which stays as it was when that node was the leader", async () => {
  const { run, lowerOnLeader, sent } = await createNodes({ kind: 'local' });
  await lowerOnLeader();
  await run(2 * HOUR_MS);

  expect(sent()).toEqual([]);
});

it('restarts the wait of a rule that a standby has contradicted in a signed catalog of version 2.2.0', async () => {
  const { clock, storage, leader, standby, run, lowerOnLeader, sent } = await createNodes();
  await lowerOnLeader();
  const { signatures } = leader.cluster.destinations[0]!;
  const catalog = leader.state.destinations[0]!.catalog!;
  const revision = catalog.revision + 1;
  const lower_retain = { ...catalog.lower_retain, applies_at: null, contradicted_by: 'vault-2' };
  const fields = { record: 'catalog', ...catalog, revision, lower_retain };
  const previous = storage.objects.get(`snaps/manifests/${catalogName(catalog.revision)}`)!;
  const bytes = renderManifest(await signatures!.sign('catalog', fields));
  storage.objects.set(`snaps/manifests/${catalogName(revision)}`, { ...previous, bytes });

  await run(30 * MINUTE_MS);
  expect(describeExtraRetention(standby.state, clock.now()).map(String)).toEqual([
    expect.stringContaining('keeps last 1 instead of last 3. That applies two days after the next snapshot'),
  ]);

  // The original two days end during this run.
  await run(2 * DAY_MS);
  expect(snapshotNamesIn(storage)).toHaveLength(3);
  expect(sent()).toEqual(['new lower_retain']);
  await run(HOUR_MS);
  expect(snapshotNamesIn(storage)).toHaveLength(1);
});

it('ends the alert of version 2.2.0 that a standby cannot stop a lower "retain"', async () => {
  const { clock, standby, notifier, sent, problems } = await createNodes();
  // That version sent this alert with the topic `access`, as for a destination that cannot be listed.
  const destinations = standby.state.destinations.map((state) => ({ ...state, failure: ACCESS_DENIED }));
  await notifier.notify([{ ...standby.state, destinations }], true);
  const retain_check = exampleJob({ failures: 1, errors: { aws: ACCESS_DENIED } });
  standby.state = { ...standby.state, jobs: { retain_check } };

  const { stop } = startLoopWithRetention(standby);
  await clock.advance(MINUTE_MS);
  await stop();
  await notifier.notify([standby.state], true);

  expect(sent()).toEqual(['new access', 'resolved access']);
  expect(problems()).toEqual([]);
});
