// A server as the official Helm charts and OpenBao's operator configure it, but outside of Kubernetes. It also
// has the settings that only matter with auto-unseal, or that contradict the other profiles.

import { afterAll, expect, it } from 'vitest';
import { Authority } from '../../../support/helpers/certificates.ts';
import { OPENBAO, TESTED_SERVER } from '../../../support/servers/install/binaries.ts';
import { removeVault, startEmptyVault, startVault } from '../../../support/servers/vault/vault.ts';
import { describeRecoveries, directoryForFile, expectSuccess, ProfileCluster } from './profile.ts';

const authority = await Authority.create(await directoryForFile());
const { caFile } = authority;
const SERVICE_NAME = 'vault.vault.svc';
const names = [`DNS:${SERVICE_NAME}`, 'IP:127.0.0.1'];
const certificate = await authority.issue('server', { usage: 'server', names });

const kms = await startVault();
afterAll(() => removeVault(kms));
await kms.write('sys/mounts/transit', { type: 'transit' });
await kms.write('transit/keys/unseal');
const seal = `seal "transit" {
  address = "${kms.address}"
  token = "${kms.rootToken}"
  mount_path = "transit/"
  key_name = "unseal"
  disable_renewal = "true"
}`;

// OpenBao declares its audit devices in the configuration, and can insist on a post-quantum key exchange.
const isOpenBao = TESTED_SERVER === OPENBAO;
const AUDIT_STANZA = `audit "file" "stdout" {
  options { file_path = "stdout" }
}`;
const options = {
  tls: { ...certificate, caFile },
  // Vault 1.21 can deadlock if autopilot runs during a restore.
  hasAutopilot: isOpenBao,
  storage: 'max_entry_size = 4194304',
  listener: `tls_client_ca_file = "${caFile}"
    max_request_duration = "90s"
    tls_min_version = "tls13"
    ${isOpenBao ? 'tls_key_exchange_preferences = ["X25519MLKEM768"]' : ''}`,
  extraConfig: `cluster_name = "production"
    ${isOpenBao ? AUDIT_STANZA : ''}
    ${seal}`,
};
const vault = await startEmptyVault(options);
afterAll(() => removeVault(vault));
await vault.initWithKms(5, 3);

const cluster = await ProfileCluster.create({
  nodes: [vault],
  seal,
  startEmptyNode: () => startEmptyVault({ ...options, nodeId: 'new' }),
  daemonSettings: { tls: { ca_cert: caFile, server_name: SERVICE_NAME } },
  daemonRole: {
    token_type: 'batch',
    token_bound_cidrs: ['127.0.0.1/32'],
    secret_id_bound_cidrs: ['127.0.0.1/32'],
  },
  operatorRole: { token_num_uses: 200 },
  async configure(leader) {
    if (isOpenBao)
      await leader.write('sys/storage/raft/autopilot/configuration', {
        cleanup_dead_servers: true,
        min_quorum: 3,
      });
    else await leader.write('sys/audit/stdout', { type: 'file', options: { file_path: 'stdout' } });
    await leader.write('sys/auth/kubernetes', { type: 'kubernetes' });
  },
});

it("recovers a secret that is larger than raft's default limit", async () => {
  const host = await cluster.prepareHost();
  const data = { first: 'a'.repeat(900_000), second: 'b'.repeat(900_000) };
  await cluster.administer('POST', 'secret/data/team/large', { data });
  await host.take();
  await cluster.administer('DELETE', 'secret/metadata/team/large');

  const args = ['recover', 'secret/team/large', '--keys', host.keys, '--yes'];
  expectSuccess(await host.run(args, await cluster.logIn('operator')));

  expect((await cluster.administer('GET', 'secret/data/team/large')).data).toEqual(data);
});

it('says which address to allow if "token_bound_cidrs" locks out a drill without keys', async () => {
  const role = 'auth/approle/role/drill';
  await cluster.administer('POST', role, {
    token_policies: ['vault-snapshotd'],
    token_bound_cidrs: ['10.0.0.0/8'],
  });
  const { role_id } = await cluster.administer('GET', `${role}/role-id`);
  const { secret_id } = await cluster.administer('POST', `${role}/secret-id`);
  const host = await cluster.prepareHost({}, { role_id, secret_id });
  await host.take();

  const { code, problems } = await host.run(['drill']);

  expect(code).toBe(77);
  expect(problems[0]?.fix).toContain('if its role has "token_bound_cidrs", add 127.0.0.1/32');
});

describeRecoveries(cluster);
