// Tests standbys with an invalid secret ID against the user lockout of a real cluster, with its default
// settings. Vault's clock cannot be advanced, so it never resets its count during a test.

import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { NEVER_ABORTED } from '../../../src/base/async/timeout.ts';
import { HOUR_MS, MINUTE_MS } from '../../../src/base/units.ts';
import { FakeClock } from '../../support/fakes/fake-clock.ts';
import { type CliFixture, createCliFixture } from '../../support/fixtures/cli-fixture.ts';
import { openVaultClient, testSecret } from '../../support/fixtures/vault-client-fixture.ts';
import { until } from '../../support/helpers/wait.ts';
import { startCluster, type VaultCluster } from '../../support/servers/vault/cluster.ts';
import { appRole } from '../../support/servers/vault/vault-data.ts';

const INVALID = 'an-invalid-secret-id';

let cluster: VaultCluster;
beforeAll(async () => {
  cluster = await startCluster(2);
});
afterAll(() => cluster.remove());

async function createRole(role: string) {
  const leader = await cluster.leader();
  const standby = (await cluster.followers())[0]!;
  const { roleId: role_id, secretId } = await appRole(leader, { role });
  // An OpenBao standby checks logins against its own data, and has its own count of failures.
  const logIn = async (secret_id = secretId) =>
    (await standby.request('POST', 'auth/approle/login', { role_id, secret_id })).status;
  const untilReplicated = (secret_id: string) =>
    until('the secret ID on the standby', async () => {
      const path = `auth/approle/role/${role}/secret-id/lookup`;
      return (await standby.request('POST', path, { secret_id }, cluster.rootToken)).status === 200;
    });
  await untilReplicated(secretId);
  // With a canary, even `--once` logs in on a standby.
  const canary = { mount: 'secret', path: 'canary' };
  return {
    secretId,
    logIn,
    settings: { addr: standby.address, token: undefined, role_id, secret_id: INVALID, canary },
    async repair() {
      await leader.write(`auth/approle/role/${role}/custom-secret-id`, { secret_id: INVALID });
      await untilReplicated(INVALID);
    },
  };
}

async function startRejectedDaemon(fixture: CliFixture) {
  const daemon = fixture.start();
  const stop = async () => {
    daemon.host.send('SIGTERM');
    await daemon.ended;
  };
  onTestFinished(stop);
  const untilLogged = (text: string) => daemon.until(text, async () => daemon.host.stderr.includes(text));
  await untilLogged('vault_token_failed');
  return { stop, untilLogged };
}

it('runs on a server that locks a role after five failed logins', async () => {
  const { logIn } = await createRole('locked');
  for (let count = 0; count < 5; count++) expect(await logIn(INVALID)).toBe(400);
  expect(await logIn()).toBe(403);
});

it('keeps the role usable while four standbys report an invalid secret ID, and accepts a new one at once', async () => {
  const { settings, secretId, logIn } = await createRole('four');
  const clock = new FakeClock();
  let current = INVALID;
  const login = { role_id: testSecret(settings.role_id), secret_id: testSecret(() => current) };
  const standbys = [1, 2, 3, 4].map(() => openVaultClient({ addr: settings.addr, ...login }, { clock }));
  for (const [index, standby] of standbys.entries()) {
    standby.keepAlive();
    await clock.advance(HOUR_MS / 4, index + 1);
  }
  expect(await logIn()).toBe(200);
  for (const { tokenError } of standbys) expect(tokenError?.message).toContain('invalid role or secret ID');

  current = secretId;
  for (const standby of standbys) await standby.readMounts(NEVER_ABORTED);
  expect(standbys.filter(({ tokenError }) => tokenError)).toEqual([]);
});

it('keeps the role usable through restarts of a standby, and --once with and without its daemon', async () => {
  const { settings, logIn } = await createRole('restarts');
  const fixture = await createCliFixture({ settings });
  for (let count = 0; count < 5; count++) {
    expect((await fixture.call(['--once'])).code).toBe(0);
    const daemon = await startRejectedDaemon(fixture);
    expect((await fixture.call(['--once'])).stderr).toContain('daemon_asked');
    await daemon.stop();
  }
  expect(await logIn()).toBe(200);
});

it('notices a repair in Vault without any help', async () => {
  const { settings, repair } = await createRole('repaired');
  const clock = new FakeClock();
  const login = { role_id: testSecret(settings.role_id), secret_id: testSecret(INVALID) };
  const standby = openVaultClient({ addr: settings.addr, ...login }, { clock });
  standby.keepAlive();
  await clock.untilAsleep();
  await repair();
  await clock.advance(66 * MINUTE_MS);
  expect(standby.tokenExpiresAt).toBeDefined();
});

it('notices a repair in Vault at once if an operator runs "snapshot" on the standby', async () => {
  const { settings, repair } = await createRole('retried');
  const fixture = await createCliFixture({ settings });
  const daemon = await startRejectedDaemon(fixture);
  await repair();
  await fixture.call(['snapshot']);
  await daemon.untilLogged('vault_token_recovered');
});
