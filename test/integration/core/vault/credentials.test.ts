// Tests on a real server that the client finds out when its credentials will stop working. Only the client's
// clock is moved, so a credential "expires" for the client while the server still accepts it.

import { randomUUID } from 'node:crypto';
import { rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../../src/base/units.ts';
import { checkVault } from '../../../../src/check/check-vault.ts';
import { fileSecret } from '../../../../src/configuration/local-secrets.ts';
import {
  type CredentialState,
  needsAttention,
  toCredentialError,
} from '../../../../src/core/vault/auth/expiry.ts';
import type { VaultSettings } from '../../../../src/core/vault/vault.ts';
import { advise, policyRule } from '../../../../src/errors.ts';
import { ShiftedClock } from '../../../support/fakes/shifted-clock.ts';
import { sharedVault } from '../../../support/fixtures/program-fixture.ts';
import {
  DEFAULT_SETTINGS,
  openVaultClient,
  testSecret,
} from '../../../support/fixtures/vault-client-fixture.ts';
import { Authority } from '../../../support/helpers/certificates.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';
import { until } from '../../../support/helpers/wait.ts';
import { proxyForTest } from '../../../support/proxies/proxy-for-test.ts';
import { readRepositoryFile } from '../../../support/repository/root.ts';
import { appRole, createToken, SNAPSHOT_POLICY } from '../../../support/servers/vault/vault-data.ts';

const { vault } = await sharedVault();

const VAULT_POLICY = readRepositoryFile('docs/policy.hcl');

type Fields = Record<string, unknown>;

/** A client behind a proxy that records its requests. */
async function openNode(settings: Partial<VaultSettings>, saved: readonly CredentialState[] = []) {
  const paths: string[] = [];
  const faults = { shouldFail: (_path: string) => false };
  const proxy = await proxyForTest(vault.address, async (exchange) => {
    paths.push(exchange.path);
    if (faults.shouldFail(exchange.path)) return void exchange.outgoing.writeHead(502).end();
    await exchange.relay(await exchange.forward());
  });
  const clock = new ShiftedClock();
  const client = openVaultClient({ addr: proxy.address, ...settings }, { clock });
  const node = {
    client,
    faults,
    credentials: saved,
    countRequests: (ending: string) => paths.filter((path) => path.endsWith(ending)).length,
    logIn: () => client.readMounts(NEVER_ABORTED),
    /** Returns the warnings at this time after the start. */
    async warningsAfter(offsetMs: number) {
      clock.offsetMs = offsetMs;
      node.credentials = await client.checkCredentials(node.credentials, NEVER_ABORTED);
      return node.credentials
        .filter((credential) => needsAttention(credential, clock.now()))
        .map((credential) =>
          toCredentialError(credential, clock.now()).message.replace(/\d{4}-.*?Z/, 'TIME'),
        );
    },
  };
  return node;
}

async function writeSecret(text: string): Promise<string> {
  const file = join(await scratchDirectory(), 'secret');
  await writeFile(file, text, { mode: 0o600 });
  return file;
}

/** Creates a role whose policy is the one from `init`, or else has no permission to look up a secret ID. */
async function createRole(settings: Fields, { canLookUp = true } = {}) {
  const role = randomUUID();
  const policy = canLookUp ? VAULT_POLICY.replace('role/vault-snapshotd/', `role/${role}/`) : VAULT_POLICY;
  const { roleId, secretId } = await appRole(vault, { role, policy, settings });
  const path = `auth/approle/role/${role}/secret-id`;
  const file = await writeSecret(secretId);
  return {
    path,
    file,
    roleId,
    secretId,
    login: { role_id: testSecret(roleId), secret_id: fileSecret(file) },
    destroy: () => vault.write(`${path}/destroy`, { secret_id: secretId }),
    rotate: async () => writeFile(file, Object((await vault.write(path)).data).secret_id),
    usesLeft: async () =>
      Object((await vault.write(`${path}/lookup`, { secret_id: secretId })).data).secret_id_num_uses,
  };
}

async function openLoggedIn(settings: Partial<VaultSettings>) {
  const node = await openNode(settings);
  await node.logIn();
  return node;
}

/** Returns in how many hours each credential is reported, and in how many it ends. */
function scheduleOf(credentials: readonly CredentialState[]) {
  const hoursUntil = (time = '') => Math.round((Date.parse(time) - Date.now()) / HOUR_MS);
  return credentials.map(({ status, warn_at, expires_at }) => ({
    status,
    warnsIn: hoursUntil(warn_at),
    endsIn: hoursUntil(expires_at),
  }));
}

const IMPACT = 'so snapshots stop at the next restart or login';
const GONE = `has expired, is used up or was destroyed, ${IMPACT}`;

describe('a secret ID', () => {
  it('is reported a week before its real end, although Vault has cut its 90 days to 32', async () => {
    const role = await createRole({ secret_id_ttl: '2160h' });
    const node = await openLoggedIn(role.login);
    expect(await node.warningsAfter(25 * DAY_MS - 2 * HOUR_MS)).toEqual([]);
    expect(await node.warningsAfter(25 * DAY_MS + MINUTE_MS)).toEqual(['expires at TIME']);
    expect(JSON.stringify(node.credentials)).not.toContain(role.secretId);
  });

  it('is reported once it is destroyed, even after a restart, and until it is replaced', async () => {
    const role = await createRole({});
    const node = await openLoggedIn(role.login);
    expect(await node.warningsAfter(0)).toEqual([]);
    await role.destroy();
    expect(await node.warningsAfter(HOUR_MS)).toEqual([GONE]);

    const restarted = await openNode(role.login, node.credentials);
    expect(await restarted.warningsAfter(HOUR_MS)).toEqual([GONE]);
    expect(restarted.countRequests('/login')).toBe(0);

    await role.rotate();
    expect(await node.warningsAfter(HOUR_MS)).toEqual([]);
    expect(await restarted.warningsAfter(HOUR_MS)).toEqual([]);
  });

  it('is looked up again as soon as its file changes', async () => {
    const role = await createRole({});
    const node = await openLoggedIn(role.login);
    await node.warningsAfter(0);
    await node.warningsAfter(MINUTE_MS);
    expect(node.countRequests('/secret-id/lookup')).toBe(1);
    await writeFile(role.file, randomUUID());
    expect(await node.warningsAfter(2 * MINUTE_MS)).toEqual([GONE]);
  });

  it('is reported before its last use, which the checks do not spend', async () => {
    const role = await createRole({ secret_id_num_uses: 3 });
    const node = await openLoggedIn({ ...role.login, vault_auth_options: { unlimited_uses: true } });
    expect(await node.warningsAfter(0)).toEqual([]);
    await vault.write('auth/approle/login', { role_id: role.roleId, secret_id: role.secretId });
    expect(await node.warningsAfter(2 * DAY_MS)).toEqual(['allows only one more login']);
    expect(await role.usesLeft()).toBe(1);
  });

  it('is not reported if a new one for a single login is waiting', async () => {
    const role = await createRole({ secret_id_num_uses: 1 });
    const node = await openLoggedIn(role.login);
    expect(await node.warningsAfter(0)).toEqual([GONE]);
    await role.rotate();
    expect(await node.warningsAfter(0)).toEqual([]);
  });

  it('is only reported after its end if it lasts a day', async () => {
    const node = await openLoggedIn((await createRole({ secret_id_ttl: '24h' })).login);
    expect(await node.warningsAfter(DAY_MS - 5 * MINUTE_MS)).toEqual([]);
    expect(await node.warningsAfter(DAY_MS + MINUTE_MS)).toEqual([`expired at TIME, ${IMPACT}`]);
  });

  it('is reported if its file is gone', async () => {
    const role = await createRole({});
    const node = await openLoggedIn(role.login);
    await rm(role.file);
    expect(await node.warningsAfter(0)).toEqual([expect.stringContaining(role.file)]);
  });

  async function openWithWrapped(settings: Fields) {
    const role = await createRole({ secret_id_num_uses: 1, ...settings });
    const wrap = async () => {
      const headers = { 'X-Vault-Token': vault.rootToken, 'X-Vault-Wrap-TTL': '10m' };
      const response = await fetch(`${vault.address}/v1/${role.path}`, { method: 'POST', headers });
      await writeFile(role.file, Object(await response.json()).wrap_info.token);
    };
    await wrap();
    return { wrap, node: await openLoggedIn({ ...role.login, vault_auth_options: { wrapped: true } }) };
  }

  it.each([
    { token_period: '1h' },
    { token_ttl: '1h' },
  ])('that was wrapped and is used up is not reported while the token lasts: %j', async (settings) => {
    const { node } = await openWithWrapped(settings);
    await node.warningsAfter(0);
    expect([node.credentials, node.countRequests('/lookup')]).toEqual([[], 2]);
  });

  it('that was wrapped and is used up is due before the token ends, unless a new one is waiting', async () => {
    const { node, wrap } = await openWithWrapped({ token_ttl: '10h', token_max_ttl: '120h' });
    await node.warningsAfter(0);
    expect(scheduleOf(node.credentials)).toEqual([
      { status: 'needs wrapping token', warnsIn: 114, endsIn: 120 },
    ]);

    await wrap();
    await node.warningsAfter(HOUR_MS);
    expect([node.credentials, node.countRequests('/unwrap')]).toEqual([[], 1]);
  });
});

describe('a secret ID that the token cannot look up', () => {
  it('is never tested with a login, unless its uses are declared as unlimited', async () => {
    const role = await createRole({ secret_id_num_uses: 5 }, { canLookUp: false });
    const node = await openLoggedIn(role.login);
    for (const days of [0, 2, 4]) expect(await node.warningsAfter(days * DAY_MS)).toEqual([]);
    expect(await role.usesLeft()).toBe(4);
  });

  it('is tested with one login a day, even after a rejection, and the extra token is revoked', async () => {
    const role = await createRole({}, { canLookUp: false });
    const node = await openLoggedIn({ ...role.login, vault_auth_options: { unlimited_uses: true } });
    for (const hours of [0, 12, 25, 27]) expect(await node.warningsAfter(hours * HOUR_MS)).toEqual([]);
    expect([node.countRequests('/login'), node.countRequests('/revoke-self')]).toEqual([2, 1]);

    await role.destroy();
    for (const hours of [50, 51, 52, 53, 54, 55])
      expect(await node.warningsAfter(hours * HOUR_MS)).toEqual([
        expect.stringMatching(/^was rejected, .*invalid role or secret ID/),
      ]);
    expect(node.countRequests('/login')).toBe(3);

    await role.rotate();
    expect(await node.warningsAfter(55 * HOUR_MS)).toEqual([]);
  });

  it('is shown as not checked if Vault does not tell the permissions', async () => {
    const node = await openNode((await createRole({})).login);
    node.faults.shouldFail = (path) => path.endsWith('/capabilities-self');
    expect((await checkVault(node.client, {}, NEVER_ABORTED)).at(-1)).toEqual({
      check: 'secret_id',
      result: 'note',
      detail: expect.stringMatching(/^not checked: .*502/),
    });
  });

  it('gets a note from "check" with the missing permission', async () => {
    const role = await createRole({}, { canLookUp: false });
    const { client } = await openNode(role.login);
    expect((await checkVault(client, {}, NEVER_ABORTED)).at(-1)).toEqual({
      check: 'secret_id',
      result: 'note',
      detail: advise`no warning before it expires. Add this to the policy:
        ${policyRule(`path "${role.path}/lookup" { capabilities = ["update"] }`)}`,
    });
  });
});

describe('a configured token', () => {
  const FINAL = 'expires at TIME, and cannot be renewed any further';
  const openWithToken = async (token: string) =>
    await openLoggedIn({ token_path: fileSecret(await writeSecret(token)) });
  const ttlOf = async (token: string) => Object((await vault.write('auth/token/lookup', { token })).data).ttl;

  it('is reported a week before its end if it cannot be renewed, and until it is replaced', async () => {
    const file = await writeSecret(await createToken(vault, { renewable: false }));
    const node = await openLoggedIn({ token_path: fileSecret(file) });
    expect(await node.warningsAfter(25 * DAY_MS - HOUR_MS)).toEqual([]);
    expect(await node.warningsAfter(25 * DAY_MS + HOUR_MS)).toEqual([FINAL]);
    await writeFile(file, await createToken(vault, { period: '24h' }));
    expect(await node.warningsAfter(25 * DAY_MS + HOUR_MS)).toEqual([]);
  });

  it('reveals a maximum TTL that no lookup shows, and keeps its short TTL', async () => {
    await vault.write('sys/auth/token/tune', { max_lease_ttl: '144h', default_lease_ttl: '1h' });
    try {
      const token = await createToken(vault, { ttl: '1h' });
      const node = await openWithToken(token);
      expect(await node.warningsAfter(0)).toEqual([]);
      expect(scheduleOf(node.credentials)).toEqual([{ status: 'valid', warnsIn: 96, endsIn: 144 }]);
      expect(await ttlOf(token)).toBeLessThanOrEqual(3600);
    } finally {
      await vault.write('sys/auth/token/tune', { max_lease_ttl: '768h', default_lease_ttl: '768h' });
    }
  });

  it.each([
    'running',
    'closing',
  ])('gets its short TTL back after a failed renewal, while %s', async (when) => {
    const token = await createToken(vault, { ttl: '1h' });
    const node = await openWithToken(token);
    node.faults.shouldFail = () => node.countRequests('/renew-self') > 1;
    await node.warningsAfter(0);
    await node.warningsAfter(MINUTE_MS);
    expect(node.credentials).toMatchObject([{ status: 'not checked' }]);
    expect(await ttlOf(token)).toBeGreaterThan(3600);

    node.faults.shouldFail = () => false;
    if (when === 'closing') await node.client.close();
    await until('the short TTL', async () => (await ttlOf(token)) <= 3600);
  });

  it('has no end if it is periodic, even if only its role says so', async () => {
    await vault.write('auth/token/roles/periodic', { token_period: '1h' });
    const fromRole = await vault.write('auth/token/create/periodic', { policies: ['default'] });
    for (const token of [await createToken(vault, { period: '1h' }), Object(fromRole.auth).client_token]) {
      const node = await openWithToken(token);
      await node.warningsAfter(0);
      expect([node.credentials, node.countRequests('/renew-self')]).toEqual([[], 2]);
    }
  });

  it('from the login of an agent is only reported after the agent should have replaced it', async () => {
    const settings = { token_type: 'batch', token_ttl: '100h' };
    const { roleId, secretId } = await appRole(vault, { role: 'agent', policy: SNAPSHOT_POLICY, settings });
    const { auth } = await vault.write('auth/approle/login', { role_id: roleId, secret_id: secretId });
    const node = await openWithToken(Object(auth).client_token);
    expect(await node.warningsAfter(91 * HOUR_MS)).toEqual([]);
    expect(await node.warningsAfter(96 * HOUR_MS)).toEqual([FINAL]);
  });
});

it('does not report a token that the daemon replaces by logging in again', async () => {
  const node = await openLoggedIn((await createRole({ token_ttl: '1h', token_max_ttl: '1h' })).login);
  expect(await node.warningsAfter(50 * MINUTE_MS)).toEqual([]);
  expect(node.credentials.map(({ kind }) => kind)).toEqual(['secret_id']);
});

it.each([
  { lifetimeHours: 365 * 24, hoursLeft: 169, warnings: [] },
  { lifetimeHours: 365 * 24, hoursLeft: 167, warnings: ['expires at TIME'] },
  { lifetimeHours: 90 * 24, hoursLeft: 167, warnings: ['expires at TIME'] },
  { lifetimeHours: 30 * 24, hoursLeft: 48, warnings: [] },
  { lifetimeHours: 24, hoursLeft: 2, warnings: [] },
  { lifetimeHours: 24, hoursLeft: 1, warnings: ['expires at TIME'] },
  { lifetimeHours: 24, hoursLeft: -1, warnings: ['expired at TIME'] },
])('judges a client certificate with $hoursLeft of $lifetimeHours hours left', async ({
  lifetimeHours,
  hoursLeft,
  warnings,
}) => {
  const notAfter = new Date(Date.now() + hoursLeft * HOUR_MS);
  const notBefore = new Date(notAfter.getTime() - lifetimeHours * HOUR_MS);
  const authority = await Authority.create(await scratchDirectory());
  const { certFile } = await authority.issue('daemon', { usage: 'client', notBefore, notAfter });
  const node = await openNode({
    addr: 'https://127.0.0.1:1',
    tls: { ...DEFAULT_SETTINGS.tls, client_cert: certFile },
  });
  expect(await node.warningsAfter(0)).toEqual(warnings);
});
