// Tests how the daemon finds out whether its node is the leader, with fake Vault servers and a fake network.

import { describe, expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import type { Network } from '../../../../src/core/vault/leader.ts';
import type { VaultReply } from '../../../support/fakes/vault/http-vault.ts';
import {
  createVaultClientFixture,
  expectSnapshotError,
  LEADER_STATUS,
  ok,
  openVaultClient,
  refused,
  SEAL_STATUS,
} from '../../../support/fixtures/vault-client-fixture.ts';

const SEALED = {
  'sys/leader': refused(503, 'Vault is sealed'),
  'sys/seal-status': ok({ ...SEAL_STATUS, sealed: true }),
};
const NO_LEADER = { ha_enabled: true, is_self: false, performance_standby: false };
const STANDBY = { ...NO_LEADER, leader_address: 'https://10.0.0.2:8200' };
const healthReply = (ha_connection_healthy?: boolean) =>
  ok({ standby: true, sealed: false, ha_connection_healthy });

/**
 * This host is 10.0.0.1 and 2001:db8::1. `localhost` stands for a load balancer in front of the fake Vault.
 */
const NETWORK: Network = {
  localAddresses: () => ['127.0.0.1', '10.0.0.1', '2001:db8::1'],
  resolve: async (host) => ({ localhost: ['10.0.0.99'], node1: ['10.0.0.1'] })[host] ?? [host],
};

/**
 * Asks a fake Vault with these responses for its role. If `isLocal` is false, it appears to be behind a load
 * balancer.
 */
async function roleOf(responses: Record<string, VaultReply>, isLocal = true) {
  const { server } = await createVaultClientFixture(responses, {});
  const addr = isLocal ? server.address : server.address.replace('127.0.0.1', 'localhost');
  return await openVaultClient({ addr }, { network: NETWORK }).leadership(NEVER_ABORTED);
}

describe('leadership', () => {
  const ROLES = {
    leader: { role: 'leader', isAssumed: false },
    'assumed leader': { role: 'leader', isAssumed: true },
    standby: { role: 'standby' },
  };
  type Case = [role: keyof typeof ROLES, condition: string, leader: object, isHealthy?: boolean];
  const withLeaderAddress = (leader_address: string, node: object = STANDBY) => ({ ...node, leader_address });

  it.each<Case>([
    ['leader', 'the local node is the leader', LEADER_STATUS],
    ['standby', 'the local node is a standby', STANDBY],
    ['standby', 'a standby has the same api_addr as the leader', withLeaderAddress('http://127.0.0.1:8200')],
    ['leader', 'there is a single node without HA', { ha_enabled: false }],
    ['standby', 'a standby hides the leader address', NO_LEADER, true],
  ])('is "%s" if %s', async (role, _, leader, isHealthy) => {
    const leadership = await roleOf({ 'sys/leader': ok(leader), 'sys/health': healthReply(isHealthy) });
    expect(leadership).toMatchObject(ROLES[role]);
  });

  it.each<Case>([
    [
      'leader',
      'it forwards to the leader on this host',
      withLeaderAddress('https://10.0.0.1:8200', LEADER_STATUS),
    ],
    [
      'leader',
      'it forwards to a standby, but the leader is on this host',
      withLeaderAddress('https://node1:8200'),
    ],
    [
      'leader',
      "the leader has this host's IPv6 address, without a scheme",
      withLeaderAddress('[2001:0db8:0::1]:8200'),
    ],
    [
      'assumed leader',
      'it forwards to the leader on another host',
      withLeaderAddress('https://10.0.0.2:8200', LEADER_STATUS),
    ],
    ['assumed leader', 'all nodes have the same api_addr', LEADER_STATUS],
    ['assumed leader', 'the leader address is invalid', withLeaderAddress('https://%zz', LEADER_STATUS)],
    ['standby', 'it forwards to a standby, and the leader is on another host', STANDBY],
  ])('is "%s" behind a load balancer if %s', async (role, _, leader) => {
    const leadership = await roleOf({ 'sys/leader': ok(leader), 'sys/health': healthReply() }, false);
    expect(leadership).toMatchObject(ROLES[role]);
  });

  it("includes the leader's applied index and needs no token", async () => {
    const { client, calls } = await createVaultClientFixture();
    expect(await client.leadership(NEVER_ABORTED)).toMatchObject({ appliedIndex: 7 });
    expect(calls()).toEqual([]);
  });

  it('waits for an election', async () => {
    const fixture = await createVaultClientFixture({
      'sys/leader': ok(NO_LEADER),
      'sys/health': healthReply(),
    });
    const role = fixture.client.leadership(NEVER_ABORTED);
    await fixture.clock.untilAsleep();
    fixture.answers = {};
    await fixture.clock.passWait();
    expect(await role).toMatchObject({ role: 'leader' });
  });

  it.each([
    ['names no leader', NO_LEADER, healthReply()],
    ['has lost the connection to its leader', STANDBY, healthReply(false)],
  ])('fails after ten seconds if the node %s', async (_, leader, status) => {
    const { client, clock } = await createVaultClientFixture({
      'sys/leader': ok(leader),
      'sys/health': status,
    });
    const failed = expectSnapshotError(client.leadership(NEVER_ABORTED));
    for (let elapsedMs = 0; elapsedMs < 10_000; ) elapsedMs += await clock.passWait();
    expect((await failed).code).toBe('vault_no_leader');
  });

  it('fails after ten seconds if an OpenBao standby names a leader that is sealed', async () => {
    const { server } = await createVaultClientFixture({
      'sys/health': { status: 503, json: { sealed: true, standby: true } },
    });
    const { client, clock } = await createVaultClientFixture({
      'sys/leader': ok({ ha_enabled: true, is_self: false, leader_address: server.address }),
    });
    const failed = expectSnapshotError(client.status(NEVER_ABORTED));
    for (let elapsedMs = 0; elapsedMs < 10_000; ) elapsedMs += await clock.passWait();
    expect((await failed).code).toBe('vault_no_leader');
  });

  it.each([
    { name: 'is sealed', responses: SEALED, code: 'vault_sealed' },
    {
      name: 'is not initialized',
      responses: { ...SEALED, 'sys/seal-status': ok({ ...SEAL_STATUS, initialized: false, sealed: true }) },
      code: 'vault_sealed',
    },
    {
      name: 'does not use raft storage',
      responses: { 'sys/seal-status': ok({ ...SEAL_STATUS, storage_type: 'consul' }) },
      code: 'config_invalid',
    },
    { name: 'is not a Vault', responses: { 'sys/seal-status': ok({}) }, code: 'vault_unreachable' },
  ])('fails if the node $name', async ({ responses, code }) => {
    const { client } = await createVaultClientFixture(responses);
    for (const request of [
      client.leadership(NEVER_ABORTED),
      client.describe(NEVER_ABORTED),
      client.status(NEVER_ABORTED),
    ])
      expect((await expectSnapshotError(request)).code).toBe(code);
  });

  it('says to join a new node to the cluster, before it mentions a new cluster', async () => {
    const { client } = await createVaultClientFixture({
      ...SEALED,
      'sys/seal-status': ok({ ...SEAL_STATUS, initialized: false, sealed: true }),
    });
    const { advice } = await expectSnapshotError(client.status(NEVER_ABORTED));
    expect(String(advice)).toMatch(/^join it to your cluster/);
  });

  it('stops when the signal aborts, even if DNS is unreachable', async () => {
    const { server } = await createVaultClientFixture();
    const stop = new AbortController();
    const resolve = () => {
      stop.abort();
      return new Promise<never>(() => undefined);
    };
    const client = openVaultClient({ addr: server.address }, { network: { ...NETWORK, resolve } });
    expect((await expectSnapshotError(client.leadership(stop.signal))).code).toBe('stopped');
  });
});

describe('a list of nodes in "addr"', () => {
  const standby = { 'sys/leader': ok(STANDBY) };

  /** Starts one fake Vault for each set of responses, and a client that has all their URLs in "addr". */
  async function startNodes(...servers: readonly Record<string, VaultReply>[]) {
    const fixtures = await Promise.all(servers.map((responses) => createVaultClientFixture(responses)));
    const addr = fixtures.map(({ server }) => server.address);
    return { addr, scenes: fixtures, client: openVaultClient({ addr }) };
  }

  it('follows the leader, wherever the daemon runs', async () => {
    const { client, addr, scenes: fixtures } = await startNodes(standby, {}, standby);
    expect(await client.leadership(NEVER_ABORTED)).toEqual({
      role: 'leader',
      reason: `${addr[1]} is the leader`,
      isAssumed: false,
      appliedIndex: 7,
    });

    fixtures[1]!.answers = standby;
    fixtures[2]!.answers = {};
    await client.leadership(NEVER_ABORTED);
    expect((await client.describe(NEVER_ABORTED)).cluster_id).toBe('c-1');
    expect(
      fixtures.map(({ server }) => server.requests.some(({ path }) => path === 'sys/seal-status')),
    ).toEqual([false, false, true]);
  });

  it('describes the cluster of the leader', async () => {
    const { client } = await startNodes(standby, {
      'sys/seal-status': ok({ ...SEAL_STATUS, cluster_id: 'c-2' }),
    });
    expect(await client.status(NEVER_ABORTED)).toMatchObject({
      leadership: { role: 'leader' },
      facts: { cluster_id: 'c-2', product: 'vault' },
    });
  });

  it('can be a single host name for all nodes', async () => {
    const { server } = await createVaultClientFixture();
    const addr = [server.address.replace('127.0.0.1', 'vault-internal')];
    const network = { localAddresses: () => [], resolve: async () => ['127.0.0.9', '127.0.0.1'] };
    expect(await openVaultClient({ addr }, { network }).leadership(NEVER_ABORTED)).toMatchObject({
      role: 'leader',
    });
  });

  it('reports the state of each node if there is no leader', async () => {
    const { client, addr, scenes: fixtures } = await startNodes(SEALED, SEALED);
    await fixtures[1]!.server.close();
    const { code, message, advice } = await expectSnapshotError(client.leadership(NEVER_ABORTED));
    expect([code, advice]).toEqual(['vault_sealed', 'unseal Vault']);
    expect(message).toBe(
      `vault: none of the nodes in "addr" is the leader: ${addr[0]}: sys/leader: status 503, Vault is sealed; ${addr[1]}: connection refused (ECONNREFUSED)`,
    );
  });
});
