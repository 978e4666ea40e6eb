// A cluster that follows HashiCorp's production hardening guide. This profile runs for every change, so keep it short.

import { once } from 'node:events';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { Authority } from '../../../support/helpers/certificates.ts';
import { OPENBAO, TESTED_SERVER } from '../../../support/servers/install/binaries.ts';
import { removeVault, startEmptyVault, startVault } from '../../../support/servers/vault/vault.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';
import { describeRecoveries, directoryForFile, ProfileCluster, send } from './profile.ts';

const directory = await directoryForFile();
const authority = await Authority.create(directory);
const { caFile } = authority;
const client = await authority.issue('client', { usage: 'client' });
const certificate = await authority.issue('server', { usage: 'server', names: ['IP:127.0.0.1'] });

const auditSocket = join(directory, 'audit.sock');
const auditCollector = createServer((connection) => connection.on('error', () => undefined).resume());
await once(auditCollector.listen(auditSocket), 'listening');
afterAll(() => void auditCollector.close());

const options = {
  tls: { ...certificate, caFile, clientCaFile: caFile, client },
  listener: `tls_min_version = "tls13"
    redact_addresses = true
    redact_cluster_name = true
    redact_version = true
    custom_response_headers {
      "default" = { "Strict-Transport-Security" = ["max-age=31536000"] }
    }`,
  extraConfig: `default_lease_ttl = "10m"
    max_lease_ttl = "30m"
    deny_slash_in_templated_paths = true
    ${TESTED_SERVER === OPENBAO ? 'unsafe_allow_api_audit_creation = true' : ''}
    user_lockout "all" {
      lockout_threshold = "3"
      lockout_duration = "1h"
    }`,
};
const vault = await startVault({ ...options, shares: 5, threshold: 3 });
afterAll(() => removeVault(vault));

const ONLY_THIS_HOST = { token_bound_cidrs: ['127.0.0.1/32'], secret_id_bound_cidrs: ['127.0.0.1/32'] };
const cluster = await ProfileCluster.create({
  nodes: [vault],
  startEmptyNode: () => startEmptyVault({ ...options, nodeId: 'new' }),
  daemonSettings: { tls: { ca_cert: caFile, client_cert: client.certFile, client_key: client.keyFile } },
  daemonRole: ONLY_THIS_HOST,
  operatorRole: ONLY_THIS_HOST,
  async configure(leader) {
    await leader.write('sys/audit/disk', {
      type: 'file',
      options: { file_path: join(directory, 'audit.log') },
    });
    await leader.write('sys/audit/socket', {
      type: 'socket',
      options: { address: auditSocket, socket_type: 'unix' },
    });
    await leader.write('secret/config', { cas_required: true, max_versions: 2 });
    await leader.write('sys/rotate');
    await leader.write('sys/auth/userpass', { type: 'userpass' });
    await leader.write('identity/mfa/login-enforcement/people', {
      mfa_method_ids: [await createMfaMethod(leader)],
      auth_method_types: ['userpass'],
    });
  },
});

async function createMfaMethod(leader: VaultNode): Promise<string> {
  const { data } = await send(
    leader,
    'POST',
    'identity/mfa/method/totp',
    { issuer: 'acme' },
    leader.rootToken,
  );
  return (data as { readonly method_id: string }).method_id;
}

it("says what to change if login MFA also applies to the daemon's role", async () => {
  const host = await cluster.prepareHost();
  const { mfa_method_ids } = await cluster.administer('GET', 'identity/mfa/login-enforcement/people');
  const enforcement = 'identity/mfa/login-enforcement/machines';
  const token = await cluster.logIn('admin');
  await send(vault, 'POST', enforcement, { mfa_method_ids, auth_method_types: ['approle'] }, token);

  const { code, problems } = await host.runAsDaemon('--once');
  await send(vault, 'DELETE', enforcement, undefined, token);

  expect(code).not.toBe(0);
  expect(problems[0]?.fix).toBe('exempt this role from the MFA login enforcement');
});

describeRecoveries(cluster);
