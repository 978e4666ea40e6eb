// Tests a failover on three real nodes. Each node has its own daemon, and all share one bucket.
// `test/system/cluster/three-nodes.nightly.test.ts` adds more disruptions and checks every interval.
// `test/integration/monitoring/alert-delay.test.ts` checks how soon the alerts are sent.

import { expect, it, onTestFailed, onTestFinished } from 'vitest';
import { takenAt } from '../../src/core/snapshot/name.ts';
import { Bucket } from '../support/catalog/bucket.ts';
import { ProgramHost, stopDaemon } from '../support/catalog/program-host.ts';
import { WebReceiver } from '../support/fakes/web-receiver.ts';
import { until } from '../support/helpers/wait.ts';
import type { RunningProgram } from '../support/program/program.ts';
import { sharedSeaweedfs } from '../support/servers/storage/seaweedfs.ts';
import { startCluster } from '../support/servers/vault/cluster.ts';
import { appRole } from '../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../support/servers/vault/vault-node.ts';

const INTERVAL_MS = 2_000;
const RETAIN = 3;
const SKIPPING = /Not running on leader node, skipping\./;
/** With this short interval, a standby can also stand in for a leader that is merely slow on a busy machine. */
const LEADERS_RUN = /^(?!.*"stands_in_for").*"run_done"/;

const s3 = await sharedSeaweedfs();

it('continues on the new leader after the old one is killed, and alerts if snapshots are missing or its daemon stops', async () => {
  const { cluster, bucket, webhook, hosts, daemons } = await createFixture();
  const daemonOf = (node: VaultNode) => daemons.get(node)!;
  const untilAlert = (node: VaultNode, topic: string) =>
    daemonOf(node).until(`the alert "${topic}"`, async () => openAlertsOf(node, webhook).includes(topic));

  // Only the leader stores snapshots.
  const firstLeader = await cluster.leader();
  const standbys = await cluster.followers();
  const beforeFailover = await nextSnapshot(daemonOf(firstLeader));
  for (const standby of standbys) {
    await daemonOf(standby).line(SKIPPING);
    expect(snapshotsOf(daemonOf(standby))).toEqual([]);
  }
  expect(await bucket.snapshots()).toContain(snapshotsOf(daemonOf(firstLeader)).at(-1));

  // The new leader continues the schedule, and its retention also deletes the snapshots of the old one.
  const leader = await cluster.stepDown();
  const standby = standbys.find((node) => node !== leader)!;
  const afterFailover: string[] = [];
  while (afterFailover.length < RETAIN) afterFailover.push(await nextSnapshot(daemonOf(leader)));
  expect(timeOf(afterFailover[2]!) - timeOf(afterFailover[0]!)).toBeGreaterThanOrEqual(INTERVAL_MS);
  // On a busy machine, the next upload ends before retention does, so the bucket always has an extra snapshot.
  await daemonOf(leader).until('retention to delete the first snapshot of the new leader', async () => {
    return (await bucket.snapshots()).every((name) => name > afterFailover[0]!);
  });
  expect((await bucket.snapshots()).length).toBeGreaterThanOrEqual(RETAIN);
  expect(await bucket.snapshots()).not.toContain(beforeFailover);
  expect(snapshotsOf(daemonOf(standby))).toEqual([]);

  // The daemon of the leader is gone, so one of the standbys stands in.
  await stopDaemon(daemonOf(leader));
  await daemonOf(standby).until('the alert "stand_in"', async () =>
    [firstLeader, standby].some((node) => openAlertsOf(node, webhook).includes('stand_in')),
  );

  // When the leader's daemon is back, it notices that a snapshot was deleted in the meantime. The test raises
  // `retain`, because otherwise that snapshot would be due for deletion after a few seconds anyway.
  await hosts.get(leader)!.configure({ retain: 1000 });
  const lost = (await bucket.snapshots()).at(-2)!;
  // If two nodes store snapshots at once, a snapshot is only sure to be missed once a catalog lists it.
  await until('the catalog to list the snapshot', async () =>
    (await bucket.cataloguedFiles()).includes(lost),
  );
  await bucket.delete(lost);
  daemons.set(leader, hosts.get(leader)!.spawnDaemon());
  await untilAlert(leader, 'missing');

  // The leader is killed. Either of the other nodes can win the election, and can lose the next one.
  const countOtherSnapshots = () =>
    [firstLeader, standby].flatMap((node) => snapshotsOf(daemonOf(node))).length;
  const countBeforeKill = countOtherSnapshots();
  await cluster.killLeader();
  await daemonOf(standby).until('a new snapshot', async () => countOtherSnapshots() > countBeforeKill);

  // The killed node comes back as a standby. Its daemon needs no restart.
  await daemonOf(leader).line(/Unable to determine leader instance/);
  await leader.start();
  await leader.unseal();
  await daemonOf(leader).line(SKIPPING);
});

async function createFixture() {
  const cluster = await startCluster(3);
  onTestFinished(() => cluster.remove());
  const { roleId, secretId } = await appRole(await cluster.leader());
  const bucket = await Bucket.create(s3);
  const webhook = await WebReceiver.start();
  const hosts = new Map<VaultNode, ProgramHost>();
  const daemons = new Map<VaultNode, RunningProgram>();
  for (const node of cluster.nodes) {
    const { nodeId } = node.settings;
    const settings = {
      ...bucket.settings(),
      role_id: roleId,
      secret_id: secretId,
      token: undefined,
      frequency: `${INTERVAL_MS / 1000}s`,
      retain: RETAIN,
      notify: { webhook: [{ url: `${webhook.address}/${nodeId}` }] },
    };
    const host = await ProgramHost.create(node, settings, nodeId);
    hosts.set(node, host);
    daemons.set(node, host.spawnDaemon());
  }
  onTestFailed(() => {
    for (const [node, daemon] of daemons)
      process.stderr.write(`${node.settings.nodeId}:\n${daemon.lines.join('\n')}\n`);
  });
  return { cluster, bucket, webhook, hosts, daemons };
}

/** Waits until this daemon has stored another snapshot, and returns its name. */
async function nextSnapshot(daemon: RunningProgram): Promise<string> {
  return JSON.parse(await daemon.line(LEADERS_RUN)).name;
}

/** Returns the names of all snapshots that this daemon has stored as the leader. */
function snapshotsOf(daemon: RunningProgram): readonly string[] {
  return daemon.lines.filter((line) => LEADERS_RUN.test(line)).map((line) => JSON.parse(line).name);
}

function timeOf(snapshot: string): number {
  return takenAt(snapshot)!.getTime();
}

/** Returns the topics of the alerts that the daemon of this node has sent, and not resolved since. */
function openAlertsOf(node: VaultNode, webhook: WebReceiver): readonly string[] {
  const topics = new Set<string>();
  for (const { url, body } of webhook.received) {
    if (url !== `/${node.settings.nodeId}`) continue;
    const { firing, resolved } = JSON.parse(body);
    for (const { topic } of resolved) topics.delete(topic);
    for (const { topic } of firing) topics.add(topic);
  }
  return [...topics];
}
