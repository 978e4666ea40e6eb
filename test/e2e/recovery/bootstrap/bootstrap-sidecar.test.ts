// Tests that `bootstrap --sidecar` leaves an empty node alone if it has nothing to restore, or if the cluster
// might still exist. The tests that restore a cluster are in bootstrap-sidecar.nightly.test.ts.

import { expect, it } from 'vitest';
import { findOwnPeer } from '../../../../src/recovery/bootstrap/peers.ts';
import { createRecoveryFixture } from '../../../support/fixtures/recovery-fixture.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';
import { itConcurrent } from '../../../support/helpers/test-end.ts';
import { emptyVaultForTest, vaultForTest } from '../../../support/servers/vault/vault-for-test.ts';
import { expectCleanStop, isInitialized, startSidecar } from './sidecar.ts';

itConcurrent('creates no second cluster while a peer is alive, unreachable or sealed', async () => {
  const [node, peer] = await Promise.all([emptyVaultForTest({ nodeId: 'new' }), vaultForTest()]);
  const sourceHost = await createRecoveryFixture(peer);
  await sourceHost.take();
  const destinations = { local_storage: { path: sourceHost.destination } };
  const sidecar = await startSidecar(node.address, [node.address, peer.address], destinations);
  await sidecar.line(/^waiting to join the cluster: \S+ is already initialized/);
  await peer.kill();
  await sidecar.line(/^waiting for \S+, which might still have the data/);
  await peer.start();
  await sidecar.line(/^waiting to join the cluster: \S+ is already initialized/);
  expect(await isInitialized(node)).toBe(false);
  await expectCleanStop(sidecar);
});

itConcurrent('lets the operator initialize a new installation that has no snapshots', async () => {
  const node = await emptyVaultForTest();
  const destinations = { local_storage: { path: await scratchDirectory() } };
  const sidecar = await startSidecar(node.address, [node.address], destinations);
  await sidecar.line(/^no snapshots found in \S+: .* "vault operator init"/);
  await node.init(1, 1);
  await sidecar.line(/^nothing to do/);
  await expectCleanStop(sidecar);
});

it('finds its own node by the host name, unless several peers have that name', () => {
  const pods = ['http://vault-1.vault-internal:8200', 'http://vault-10.vault-internal:8200'];
  expect(findOwnPeer(pods, 'vault-10', 'http://127.0.0.1:8200')).toBe(pods[1]);
  const sites = ['https://vault.a.example:8200', 'https://vault.b.example:8200'];
  expect(findOwnPeer(sites, 'vault', sites[1])).toBe(sites[1]);
  expect(() => findOwnPeer(sites, 'vault', undefined)).toThrow('cannot tell which URL belongs to this host');
});
