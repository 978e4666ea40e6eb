// Tests a stand-in on three real nodes with mutual TLS, signatures and a canary. The rules are tested in
// `test/integration/monitoring/stand-in.test.ts`.

import { expect, it, onTestFinished } from 'vitest';
import { HOUR_MS, MINUTE_MS } from '../../../src/base/units.ts';
import { timeOfFile } from '../../../src/core/snapshot/name.ts';
import { Bucket } from '../../support/catalog/bucket.ts';
import { createEngine } from '../../support/catalog/engine.ts';
import { createSigningKey } from '../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import { Authority } from '../../support/helpers/certificates.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { sharedSeaweedfs } from '../../support/servers/storage/seaweedfs.ts';
import { startCluster } from '../../support/servers/vault/cluster.ts';
import { Fixture } from '../fixes/fixture.ts';

const STEP_MINUTES = 10;

// The daemons' clocks are hours ahead of the server's, so it could not check their signatures.
const s3 = await sharedSeaweedfs({ checksSignatures: false });

it("continues the backups without the leader's daemon, reports losses meanwhile, and hands back after a failover", async () => {
  const { cluster, bucket, engine, nodes, advanceTo, snapshotMinutes } = await createFixture();
  const [leader, ...standbys] = nodes;
  const alertsOfAll = (list: 'firing' | 'resolved') =>
    nodes.flatMap(({ fixture }) =>
      fixture.received(list).map(({ topic, destination = '' }) => `${topic} ${destination}`.trim()),
    );

  expect((await standbys[0]!.host.run('check')).rows).toContainEqual(
    expect.objectContaining({ check: 'stand-in', result: 'ok' }),
  );

  // The first snapshot of the stand-in comes after two intervals, and can be doubled. The next one is late.
  await leader!.fixture.stop();
  await advanceTo(210);
  expect([...new Set(await snapshotMinutes())]).toEqual([0, 120, 200]);
  expect((await snapshotMinutes()).filter((minute) => minute === 200)).toHaveLength(1);
  expect(new Set(alertsOfAll('firing'))).toEqual(new Set(['stand_in', 'snapshots local']));

  // Its snapshots are signed, and pass a check with keys although they have no canary.
  const { host } = standbys[0]!;
  const keys = [...leader!.node.keys];
  const verified = await host.runInteractively(
    ['verify', '--keys', '-', '--destination', 'aws'],
    () => keys.shift() ?? '',
  );
  expect(verified, verified.stdout + verified.stderr).toMatchObject({
    code: 0,
    stdout: expect.stringContaining('none'),
  });

  await bucket.delete((await bucket.snapshots())[1]!);
  await engine.deleteSecrets();
  await advanceTo(280);
  expect(alertsOfAll('firing')).toEqual(expect.arrayContaining(['missing aws', 'mass_deletion']));
  expect(alertsOfAll('resolved')).toEqual([]);

  // The command `snapshot` works on a standby, and `--once` still skips.
  const manual = await host.run('snapshot');
  expect(manual).toMatchObject({ code: 0, rows: [{ at: 'aws' }] });
  expect(manual.problems[0]).toMatchObject({
    destination: 'local',
    message: expect.stringContaining('skipped'),
  });
  expect(await host.run('--once')).toMatchObject({ code: 0, rows: [{ result: expect.any(String) }] });

  // On the leader, the command is no sign that its daemon is back.
  expect(await leader!.host.run('snapshot')).toMatchObject({ code: 0 });
  await advanceTo(290);
  expect(alertsOfAll('resolved')).not.toContain('stand_in');

  await cluster.stepDown();
  await advanceTo(320);
  // Without a daemon, the command takes the snapshot itself.
  expect(await leader!.host.run('snapshot')).toMatchObject({ code: 0, rows: [{ at: 'aws' }] });
  await leader!.fixture.start(leader!.host);
  await advanceTo(380);

  expect((await snapshotMinutes()).filter((minute) => minute > 200)).toEqual([260, 280, 280, 300, 320, 360]);
  const solved = alertsOfAll('firing').filter((alert) => ['stand_in', 'snapshots local'].includes(alert));
  expect(alertsOfAll('resolved').toSorted()).toEqual(solved.toSorted());
  expect(new Set(alertsOfAll('firing'))).toEqual(new Set([...solved, 'missing aws', 'mass_deletion']));
});

/** Starts a daemon on each node, a minute after a full hour. The first node is the leader. */
async function createFixture() {
  const authority = await Authority.create(await scratchDirectory());
  const { caFile } = authority;
  const names = ['IP:127.0.0.2', 'IP:127.0.0.3', 'IP:127.0.0.4'];
  const server = await authority.issue('vault', { usage: 'server', names });
  const client = await authority.issue('daemon', { usage: 'client' });
  const cluster = await startCluster(3, { tls: { ...server, caFile, clientCaFile: caFile, client } });
  onTestFinished(() => cluster.remove());
  const leader = await cluster.leader();
  await leader.write('sys/mounts/app', { type: 'kv', options: { version: '1' } });
  const engine = await createEngine(leader);
  const bucket = await Bucket.create(s3);
  const settings = {
    ...bucket.settings(),
    tls: { ca_cert: caFile, client_cert: client.certFile, client_key: client.keyFile },
    token: leader.daemonToken,
    signing_key: await createSigningKey(),
    canary: 'app/canary',
    frequency: '0 * * * *',
  };

  const startMs = Math.ceil(Date.now() / HOUR_MS) * HOUR_MS + MINUTE_MS;
  const offsetMs = startMs - Date.now();
  const startNode = async (node: typeof leader) => {
    const fixture = await Fixture.create({ vault: node, s3, cluster: async () => cluster });
    const local = (await SnapshotDirectory.create()).settings();
    const host = await fixture.createHost({ ...settings, ...local }, node, node.settings.nodeId);
    await fixture.advance(offsetMs);
    await fixture.start(host);
    return { node, fixture, host };
  };
  const nodes = [await startNode(leader), ...(await Promise.all((await cluster.followers()).map(startNode)))];

  let minute = 0;
  /** Advances all clocks to this minute of the test. */
  const advanceTo = async (endMinute: number) => {
    while (minute < endMinute) {
      minute += STEP_MINUTES;
      // The clocks also run in real time, which must not add up.
      const stepMs = startMs + minute * MINUTE_MS - nodes[0]!.host.clock.now().getTime();
      await Promise.all(nodes.map(({ fixture }) => fixture.advance(stepMs)));
    }
  };
  /** Returns the step in which each snapshot in the bucket was taken. */
  const snapshotMinutes = async () =>
    (await bucket.snapshots()).map(
      (name) => Math.floor((timeOfFile(name) - startMs) / MINUTE_MS / STEP_MINUTES) * STEP_MINUTES,
    );
  return { cluster, bucket, engine, nodes, advanceTo, snapshotMinutes };
}
