// Vault's listener can hide the server's version and the leader's address. OpenBao has no such settings, so these
// tests always use Vault.

import { expect, it } from 'vitest';
import { createRecoveryFixture, runRestore } from '../../../support/fixtures/recovery-fixture.ts';
import { freePorts } from '../../../support/helpers/ports.ts';
import { onTestFinished } from '../../../support/helpers/test-end.ts';
import { serverBinary, VAULT, VAULT_2 } from '../../../support/servers/install/binaries.ts';
import { startCluster } from '../../../support/servers/vault/cluster.ts';
import { emptyVaultForTest, vaultForTest } from '../../../support/servers/vault/vault-for-test.ts';

it('refuses to downgrade a snapshot even if the listeners hide their versions', async () => {
  const listener = 'redact_version = true';
  const source = await vaultForTest({ listener, binary: await serverBinary(VAULT_2) });
  const sourceHost = await createRecoveryFixture(source);
  await sourceHost.take();
  await source.kill();
  const local_storage = { path: sourceHost.destination };
  const older = await emptyVaultForTest({ listener, binary: await serverBinary(VAULT) });
  older.adopt(source);
  const host = await createRecoveryFixture(older, { local_storage });

  const bootstrapped = await host.call(['bootstrap', '--json', '--config', host.config]);

  expect(bootstrapped.problems[0]?.message).toContain('runs version 1.21.4, but the snapshot is from 2.0.1');
});

it('compares the version of a running cluster with that of the snapshot', async () => {
  const vault = await vaultForTest({ listener: 'redact_version = true', binary: await serverBinary(VAULT) });
  const host = await createRecoveryFixture(vault);
  await host.take();

  const { rows } = await runRestore(host, '--dry-run');

  expect(rows).toContainEqual({ guard: 'version', result: 'ok', found: 'vault 1.21.4' });
});

it('asks for more nodes in "addr" if a standby hides its leader, and then finds the leader', async () => {
  const cluster = await startCluster(2, { binary: await serverBinary(VAULT) });
  onTestFinished(() => cluster.remove());
  const leader = await cluster.leader();
  const standby = (await cluster.followers())[0]!;
  // The helpers need the leader's address, so only a second listener hides it.
  const { ip } = standby.settings;
  const [port, clusterPort] = await freePorts(ip, 2);
  const extraConfig = `listener "tcp" {
    address = "${ip}:${port}"
    cluster_address = "${ip}:${clusterPort}"
    tls_disable = true
    redact_addresses = true
  }`;
  Object.assign(standby.settings, { extraConfig });
  await standby.restart();
  const isConnected = async () =>
    (await standby.request('GET', 'sys/health')).json.ha_connection_healthy === true;
  await standby.until('the standby to reach the leader', isConnected);
  await leader.write('sys/mounts/app', { type: 'kv' });
  await leader.write('app/db', { password: 'lost' });
  const leaderHost = await createRecoveryFixture(leader);
  await leaderHost.take();
  await leader.request('DELETE', 'app/db', undefined, leader.rootToken);
  const recoverWith = async (addr: string | readonly string[]) => {
    const host = await createRecoveryFixture(
      leader,
      { local_storage: { path: leaderHost.destination } },
      { addr },
    );
    return await host.call(['recover', 'app/db', '--yes', '--json', '--config', host.config]);
  };

  const { problems } = await recoverWith(`http://${ip}:${port}`);
  expect(problems[0]?.fix).toContain('If one is active, add it to "addr"');
  const recovered = await recoverWith([`http://${ip}:${port}`, leader.address]);
  expect(recovered.code, recovered.stderr).toBe(0);
  expect((await leader.request('GET', 'app/db', undefined, leader.rootToken)).json.data).toEqual({
    password: 'lost',
  });
});
