// Proves that no single failed request hides a mass deletion. A run without faults shows which requests the
// first snapshot after a deletion sends to Vault and to the bucket. Then the whole incident is repeated for
// each of these requests, with that request failing.

import { expect, it } from 'vitest';
import { HOUR_MS } from '../../../src/base/units.ts';
import { Bucket } from '../../support/catalog/bucket.ts';
import { createEngine } from '../../support/catalog/engine.ts';
import { ProgramHost } from '../../support/catalog/program-host.ts';
import { WebReceiver } from '../../support/fakes/web-receiver.ts';
import { sharedSeaweedfs } from '../../support/servers/storage/seaweedfs.ts';
import { vaultForTest } from '../../support/servers/vault/vault-for-test.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';
import { RequestBreaker, type RequestFault } from './request-breaker.ts';

const s3 = await sharedSeaweedfs();

it('reports a mass deletion and keeps the last good snapshot, whichever request fails', {
  timeout: HOUR_MS / 2,
}, async () => {
  const vault = await vaultForTest();
  const requests = await checkIncident(vault, undefined);
  expect(requests.map(({ label }) => label)).toEqual(
    expect.arrayContaining([
      'Vault: GET /v1/sys/storage/raft/snapshot',
      expect.stringMatching(/^Vault: P\w+ .*ENGINE\/canary/),
      expect.stringMatching(/^bucket: GET .*LAST_GOOD/),
      expect.stringMatching(/^bucket: PUT .*catalog/),
      expect.stringMatching(/^bucket: DELETE .*OLDEST/),
    ]),
  );

  for (const request of requests) {
    await checkIncident(vault, { ...request, kind: 'refusal' });
    if (request.isWrite) await checkIncident(vault, { ...request, kind: 'lost response' });
  }
});

/** Wipes an engine, lets three days pass, and returns the requests of the first run after the deletion. */
async function checkIncident(vault: VaultNode, fault: RequestFault | undefined) {
  const { engine, bucket, bucketName, breaker, webhook, host } = await createFixture(vault);
  const advanceTo = (hours: number) => {
    host.clock.offsetMs = hours * HOUR_MS;
    bucket.timeAgoMs = -host.clock.offsetMs;
  };
  const oldest = await host.takeSnapshot();
  const lastGood = await host.takeSnapshot();
  await wipe(vault, engine.path);

  advanceTo(1);
  const names = { OLDEST: oldest, LAST_GOOD: lastGood, BUCKET: bucketName, 'ENGINE/': engine.path };
  const requests = await breaker.record({ fault, names }, () => host.run('--once'));

  // After more than a day, the routine comparison with the past day cannot make up for a missed one.
  advanceTo(26);
  await host.takeSnapshot();
  const alerts = webhook.received.map(({ body }) => body).join();
  advanceTo(73);
  await host.takeSnapshot();
  const snapshots = await bucket.snapshots();

  // While the manifest of the last good snapshot is unreadable, the one before it shows the deletion.
  const pinned = fault?.label.includes('LAST_GOOD') ? [oldest, lastGood] : [lastGood];
  const outcome = {
    wasInjected:
      !fault ||
      requests.some(({ label, repetition }) => label === fault.label && repetition === fault.repetition),
    hasAlerted: alerts.includes(`mass deletion in Vault: ${engine.path} lost`),
    topics: await host.topics(),
    olderSnapshots: snapshots.slice(0, -2),
  };
  expect
    .soft(outcome, JSON.stringify(fault))
    .toEqual({ wasInjected: true, hasAlerted: true, topics: ['mass_deletion'], olderSnapshots: pinned });
  await vault.request('DELETE', `sys/mounts/${engine.path}`, undefined, vault.rootToken);
  return requests;
}

async function createFixture(vault: VaultNode) {
  const engine = await createEngine(vault);
  const bucket = await Bucket.create(s3);
  const breaker = new RequestBreaker();
  const webhook = await WebReceiver.start();
  const storage = bucket.settings().aws_storage as { s3_endpoint: string; s3_bucket: string };
  const host = await ProgramHost.create(vault, {
    addr: await breaker.proxy('Vault', vault.address),
    aws_storage: { ...storage, s3_endpoint: await breaker.proxy('bucket', storage.s3_endpoint) },
    canary: `${engine.path}canary`,
    notify: { webhook: webhook.address },
    retain: 2,
  });
  return { engine, bucket, bucketName: storage.s3_bucket, breaker, webhook, host };
}

/** Deletes everything in a secrets engine, including the canary. */
async function wipe(vault: VaultNode, path: string): Promise<void> {
  const { text } = await vault.request('GET', `${path}?list=true`, undefined, vault.rootToken);
  const keys: readonly string[] = JSON.parse(text).data.keys;
  expect(keys).toContain('canary');
  await Promise.all(keys.map((key) => vault.request('DELETE', `${path}${key}`, undefined, vault.rootToken)));
}
