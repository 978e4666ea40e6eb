// Tests which node of a cluster sends which alert, and when. Several daemons share a fake clock that starts
// at 12:00. Each daemon waits in two places, its loop and its notifier, so the second argument of
// `clock.advance` is twice the number of running daemons.

import { expect, it } from 'vitest';
import { HOUR_MS, MINUTE_MS } from '../../../src/base/units.ts';
import type { ClusterState } from '../../../src/core/cluster/state/cluster-state.ts';
import { SnapshotError } from '../../../src/errors.ts';
import { Notifier, type Receivers } from '../../../src/monitoring/alerts/notifier.ts';
import { FakeClock } from '../../support/fakes/fake-clock.ts';
import { type FakeVault, LEADER, STANDBY } from '../../support/fakes/fake-vault.ts';
import { MemoryStorage } from '../../support/fakes/memory-storage.ts';
import { ownedDirectory } from '../../support/fakes/owned-directory.ts';
import { createClusterFixture, destinationOf, startLoop } from '../../support/fixtures/cluster-fixture.ts';

const SEALED = new SnapshotError('vault_sealed', 'sealed', { subject: 'vault' });

const CANARY = { mount: 'secret', path: 'canary', required: false };

/**
 * Creates two buckets, a function that starts a daemon for them, and a receiver for all alerts. `sent` gets a
 * line "TIME NODE KIND DESTINATION TOPIC" for each alert, where KIND is `+` (new), `-` (resolved),
 * `update` or `reminder`.
 */
function createFixture(canary?: typeof CANARY) {
  const secrets = new Map();
  const clock = new FakeClock();
  const buckets = ['aws', 'gcs'].map((name) => new MemoryStorage({ name, now: () => clock.now() }));
  const sent: string[] = [];
  const receivers: Receivers = {
    targets: [
      {
        id: 'chat',
        name: 'chat',
        async send({ node, firing, resolved }) {
          const time = clock.now().toISOString().slice(11, 16);
          for (const { destination = 'all', topic, kind } of firing)
            sent.push(`${time} ${node} ${kind === 'new' ? '+' : kind} ${destination} ${topic}`);
          for (const { destination = 'all', topic } of resolved)
            sent.push(`${time} ${node} - ${destination} ${topic}`);
        },
      },
    ],
    heartbeats: [],
  };

  /**
   * Starts the loop and the notifier of one node. To simulate a restart, pass the state of the previous
   * process.
   */
  const startDaemon = async (
    node: string,
    leadership: FakeVault['leaderships'][number],
    name = 'prod',
    previousState?: ClusterState,
  ) => {
    const destinations = buckets.map((bucket) => destinationOf(bucket));
    const fixture = await createClusterFixture(destinations, { clock, node, name, canary });
    if (previousState) fixture.state = { ...previousState, role: 'unknown' };
    fixture.vault.leaderships = [leadership];
    fixture.vault.secrets = secrets;
    const { loop, stop } = startLoop(fixture);

    const owner = { host: node, pid: 1, startedMs: 0 };
    const deps = { ...ownedDirectory(fixture.directory), owner, log: fixture.log, clock };
    const stopNotifier = new AbortController();
    const notifying = new Notifier(receivers, deps).run(() => [loop.state], stopNotifier.signal);
    const end = async () => {
      stopNotifier.abort();
      await Promise.all([notifying, stop()]);
    };
    return { vault: fixture.vault, loop, end };
  };
  return { clock, aws: buckets[0]!, gcs: buckets[1]!, sent, startDaemon };
}

/** Starts this many daemons for one cluster, a minute apart. The first node is the leader. */
async function startDaemons(size: number, canary?: typeof CANARY) {
  const { clock, aws, gcs, sent, startDaemon } = createFixture(canary);
  const nodes = [];
  for (let index = 0; index < size; index++) {
    nodes.push(await startDaemon(`vault-${index}`, index === 0 ? LEADER : STANDBY));
    await clock.advance(MINUTE_MS, 2 * nodes.length);
  }
  return { clock, aws, gcs, nodes, sent, startDaemon };
}

it('sends one alert from each node when a bucket fails for hours, and one when it works again', async () => {
  const { clock, aws, nodes, sent } = await startDaemons(2);
  await clock.advance(50 * MINUTE_MS, 4);
  const repair = denyWrites(aws);
  await clock.advance(3 * HOUR_MS, 4);
  repair();
  await clock.advance(HOUR_MS, 4);
  for (const { end } of nodes) await end();
  expect(sent.toSorted()).toEqual([
    '13:00 vault-0 + aws snapshots',
    '14:00 vault-1 + aws snapshots',
    '16:00 vault-0 - aws snapshots',
    '16:00 vault-1 - aws snapshots',
  ]);
});

/** Makes the bucket deny uploads, while it can still be listed. Returns a function that repairs it. */
function denyWrites(bucket: MemoryStorage): () => void {
  const { step } = bucket;
  bucket.step = async (stepName) => {
    if (stepName === 'open') throw new SnapshotError('storage_denied', 'access denied', { subject: 'aws' });
  };
  return () => {
    bucket.step = step;
  };
}

it('sends alerts only from the leader if all buckets deny writes until shortly before the deadline', async () => {
  const { clock, aws, gcs, nodes, sent } = await startDaemons(3, CANARY);
  await clock.advance(50 * MINUTE_MS, 6);
  const repairs = [denyWrites(aws), denyWrites(gcs)];
  await clock.advance(50 * MINUTE_MS, 6);
  for (const repair of repairs) repair();
  await clock.advance(HOUR_MS, 6);
  for (const { end } of nodes) await end();
  expect(sent).toEqual([
    '13:00 vault-0 + aws snapshots',
    '13:00 vault-0 + gcs snapshots',
    '13:45 vault-0 - aws snapshots',
    '13:45 vault-0 - gcs snapshots',
  ]);
});

it('continues an alert on the standbys if the daemon of the leader stops after it', async () => {
  const { clock, aws, nodes, sent, startDaemon } = await startDaemons(3, CANARY);
  await clock.advance(50 * MINUTE_MS, 6);
  const repair = denyWrites(aws);
  await clock.advance(HOUR_MS, 6);
  await nodes[0]!.end();
  await clock.advance(30 * HOUR_MS, 4);
  repair();
  const lastState = nodes[0]!.loop.state;
  const restarted = await startDaemon('vault-0', LEADER, 'prod', lastState);
  await clock.advance(2 * HOUR_MS, 6);
  for (const { end } of [restarted, ...nodes.slice(1)]) await end();
  const sentForAws = sent.filter((line) => line.includes('aws'));
  expect(sentForAws).toEqual([
    '13:00 vault-0 + aws snapshots',
    '14:00 vault-1 + aws snapshots',
    '14:00 vault-2 + aws snapshots',
    '14:00 vault-1 reminder aws snapshots',
    '14:00 vault-2 reminder aws snapshots',
    '19:53 vault-1 - aws snapshots',
    '19:53 vault-2 - aws snapshots',
  ]);
});

it('sends one alert when Vault is sealed, an update when a snapshot is overdue, and one when snapshots resume', async () => {
  const { clock, nodes, sent } = await startDaemons(1);
  const { vault, end } = nodes[0]!;
  vault.leaderships = [SEALED];
  await clock.advance(5 * HOUR_MS, 2);
  vault.leaderships = [LEADER];
  await clock.advance(HOUR_MS, 2);
  await end();
  expect(sent).toEqual([
    '13:02 vault-0 + all vault',
    '13:30 vault-0 update all vault',
    '17:02 vault-0 - all vault',
  ]);
});

it('sends no alerts during a leader change or while a node is patched', async () => {
  const { clock, nodes, sent } = await startDaemons(3);
  const [oldLeader, newLeader] = nodes;
  oldLeader!.vault.leaderships = [SEALED];
  newLeader!.vault.leaderships = [LEADER];
  await clock.advance(50 * MINUTE_MS, 6);
  oldLeader!.vault.leaderships = [STANDBY];
  await clock.advance(3 * HOUR_MS, 6);
  for (const { end } of nodes) await end();
  expect(sent).toEqual([]);
});

it('sends one alert from the last leader when all nodes are sealed', async () => {
  const { clock, nodes, sent } = await startDaemons(3);
  for (const { vault } of nodes) vault.leaderships = [SEALED];
  await clock.advance(80 * MINUTE_MS, 6);
  for (const { vault } of nodes) vault.leaderships = [STANDBY];
  nodes[1]!.vault.leaderships = [LEADER];
  await clock.advance(HOUR_MS, 6);
  for (const { end } of nodes) await end();
  expect(sent).toEqual(['13:04 vault-0 + all vault', '13:24 vault-0 - all vault']);
});

it('sends an alert when a standby has been sealed for an hour', async () => {
  const { clock, nodes, sent } = await startDaemons(2);
  nodes[1]!.vault.leaderships = [SEALED];
  await clock.advance(3 * HOUR_MS, 4);
  for (const { end } of nodes) await end();
  expect(sent).toEqual(['13:03 vault-1 + all vault']);
});

it('sends an alert from a standby when the daemon on the leader stops, and it cannot stand in', async () => {
  const { clock, nodes, sent } = await startDaemons(2);
  await nodes[0]!.end();
  await clock.advance(5 * HOUR_MS, 2);
  nodes[1]!.vault.leaderships = [LEADER];
  await clock.advance(HOUR_MS, 2);
  await nodes[1]!.end();
  expect(sent).toEqual([
    '14:00 vault-1 + aws snapshots',
    '14:00 vault-1 + gcs snapshots',
    '17:02 vault-1 - aws snapshots',
    '17:02 vault-1 - gcs snapshots',
  ]);
});

it('sends the alert for a sealed Vault without delay from a pod with a new host name', async () => {
  const { clock, sent, startDaemon } = createFixture();
  const first = await startDaemon('pod-1', LEADER);
  await clock.advance(10 * MINUTE_MS, 2);
  await first.end();
  const second = await startDaemon('pod-2', SEALED, 'prod', first.loop.state);
  await clock.advance(3 * HOUR_MS, 2);
  await second.end();
  expect(sent).toEqual(['13:10 pod-2 + all vault', '13:30 pod-2 update all vault']);
});

it('resolves an alert that was sent before the cluster name was known', async () => {
  const { clock, sent, startDaemon } = createFixture();
  const { vault, end } = await startDaemon('vault-0', SEALED, '');
  await clock.advance(2 * HOUR_MS, 2);
  vault.leaderships = [LEADER];
  await clock.advance(HOUR_MS, 2);
  await end();
  expect(sent).toEqual([expect.stringContaining('+ all vault'), expect.stringContaining('- all vault')]);
});
