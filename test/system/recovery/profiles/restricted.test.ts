// A cluster of three nodes that is shared by many teams, so it limits what each client can do and see.

import { afterAll, expect, it } from 'vitest';
import { startCluster } from '../../../support/servers/vault/cluster.ts';
import { startEmptyVault } from '../../../support/servers/vault/vault.ts';
import { describeRecoveries, expectSuccess, ProfileCluster } from './profile.ts';

const options = {
  listener: `max_request_size = 16384
    max_request_duration = "30s"
    max_json_depth = 16
    max_json_string_value_length = 16384
    max_json_object_entry_count = 100
    max_json_array_element_count = 100
    redact_addresses = true
    redact_cluster_name = true
    redact_version = true`,
  extraConfig: 'raw_storage_endpoint = true',
};
const servers = await startCluster(3, { ...options, leaderHasAutopilot: false });
afterAll(() => servers.remove());
const leader = await servers.leader();
const standbys = await servers.followers();

const cluster = await ProfileCluster.create({
  nodes: [leader, ...standbys],
  startEmptyNode: () => startEmptyVault({ ...options, nodeId: 'new' }),
  daemonRole: { token_num_uses: 10 },
  operatorRole: { token_type: 'batch' },
  async configure() {
    await leader.write('sys/policies/acl/default', { policy: 'path "cubbyhole/*" { capabilities = ["read"] }' });
    await leader.write('sys/quotas/config', { enable_rate_limit_response_headers: true });
    await leader.write('sys/quotas/rate-limit/secret', { path: 'secret/', rate: 5, block_interval: '2s' });
    await leader.write('sys/quotas/rate-limit/global', { rate: 10, block_interval: '2s' });
  },
});

it('recovers a disabled PKI engine', async () => {
  const host = await cluster.prepareHost();
  await cluster.administer('POST', 'sys/mounts/pki', { type: 'pki' });
  const root = { common_name: 'root', key_type: 'ec' };
  const { certificate } = await cluster.administer('POST', 'pki/root/generate/internal', root);
  await host.take();
  await cluster.administer('DELETE', 'sys/mounts/pki');

  const args = ['recover', 'pki/', '--keys', host.keys, '--confirm', await cluster.confirmation()];
  expectSuccess(await host.run(args, await cluster.logIn('admin')));

  expect(await cluster.administer('GET', 'pki/cert/ca')).toMatchObject({ certificate });
});

it('recovers a secret if "addr" is a standby', async () => {
  const host = await cluster.prepareHost();
  await cluster.writePassword('standby', 'lost');
  await host.take();
  await cluster.administer('DELETE', 'secret/metadata/team/standby');
  const standbyHost = await cluster.prepareHost({ addr: standbys[0]?.address, local_storage: { path: host.destination } });

  const args = ['recover', 'secret/team/standby', '--keys', host.keys, '--yes'];
  expectSuccess(await standbyHost.run(args, await cluster.logIn('operator')));
});

describeRecoveries(cluster);
