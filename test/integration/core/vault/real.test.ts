// Tests the Vault client against a real server: the states of a node, and the auth methods that need no
// cloud.

import { generateKeyPairSync, sign } from 'node:crypto';
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { fieldOf } from '../../../../src/base/fields.ts';
import { MINUTE_MS } from '../../../../src/base/units.ts';
import { checkVault } from '../../../../src/check/check-vault.ts';
import { fileSecret } from '../../../../src/configuration/local-secrets.ts';
import type { VaultClient, VaultSettings } from '../../../../src/core/vault/vault.ts';
import { FakeClock } from '../../../support/fakes/fake-clock.ts';
import { RecordingLog } from '../../../support/fakes/recording-log.ts';
import { startClosingProxy } from '../../../support/fakes/vault/closing-proxy.ts';
import {
  downloadSnapshot,
  expectSnapshotError,
  openVaultClient,
  testSecret,
} from '../../../support/fixtures/vault-client-fixture.ts';
import { verifyArchiveBuffer } from '../../../support/fixtures/verify-archive-buffer.ts';
import { Authority } from '../../../support/helpers/certificates.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';
import { until } from '../../../support/helpers/wait.ts';
import { OPENBAO, TESTED_SERVER, VAULT_2 } from '../../../support/servers/install/binaries.ts';
import { removeVault, startVault } from '../../../support/servers/vault/vault.ts';
import { appRole, createToken, SNAPSHOT_POLICY } from '../../../support/servers/vault/vault-data.ts';
import { emptyVaultForTest } from '../../../support/servers/vault/vault-for-test.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';

const IS_OPENBAO = TESTED_SERVER === OPENBAO;
const SERVER = IS_OPENBAO
  ? { product: 'openbao', server_version: '2.7.2' }
  : { product: 'vault', server_version: TESTED_SERVER === VAULT_2 ? '2.0.1' : '1.21.4' };

async function expectSnapshot(client: VaultClient): Promise<void> {
  const { meta } = await verifyArchiveBuffer(await downloadSnapshot(client));
  expect(meta.index).toBeGreaterThan(0);
}

it('detects whether a node is uninitialized, unsealed, sealed, restarted or unreachable', async () => {
  const socket = join(await scratchDirectory(), 'server.sock');
  const node = await emptyVaultForTest({ extraConfig: `listener "unix" { address = "${socket}" }` });
  const anonymous = openVaultClient({ addr: node.address });
  expect((await expectSnapshotError(anonymous.leadership(NEVER_ABORTED))).code).toBe('vault_sealed');
  await node.init(5, 3);
  await node.unseal();

  const clients = [node.address, `unix://${socket}`].map((addr) =>
    openVaultClient({ addr, token: testSecret(node.rootToken) }),
  );
  for (const client of clients) {
    const getLeadershipIfLeader = async () => {
      const leadership = await client.leadership(NEVER_ABORTED);
      return leadership.role === 'leader' && leadership;
    };
    const { isAssumed, appliedIndex } = await until('the leader', getLeadershipIfLeader);
    expect([isAssumed, appliedIndex! > 0]).toEqual([false, true]);
    expect(await client.describe(NEVER_ABORTED)).toMatchObject({
      ...SERVER,
      seal_type: 'shamir',
      seal_shares: 5,
      seal_threshold: 3,
    });
    await expectSnapshot(client);
  }

  const proxy = await startClosingProxy([node.address]);
  await expectSnapshot(openVaultClient({ addr: proxy, token: testSecret(node.rootToken) }));

  const [client] = clients;
  await node.seal();
  for (const method of ['leadership', 'describe', 'status', 'openSnapshot'] as const)
    expect((await expectSnapshotError(client![method](NEVER_ABORTED), node.rootToken)).code).toBe(
      'vault_sealed',
    );

  await node.restart();
  await until(
    'the leader to be back',
    async () => (await client!.leadership(NEVER_ABORTED)).role === 'leader',
  );

  await node.kill();
  expect((await expectSnapshotError(anonymous.leadership(NEVER_ABORTED))).code).toBe('vault_unreachable');
});

describe('a login to a real node with TLS', () => {
  let directory: string;
  let vault: VaultNode;

  beforeAll(async () => {
    directory = await mkdtemp(join(tmpdir(), 'logins-'));
    const authority = await Authority.create(directory);
    const serverCertificate = await authority.issue('server', { usage: 'server', names: ['IP:127.0.0.1'] });
    await authority.issue('client', { usage: 'client' });
    vault = await startVault({ tls: { ...serverCertificate, caFile: authority.caFile } });
    await vault.write('sys/policies/acl/snapshot', { policy: SNAPSHOT_POLICY });
    for (const type of ['jwt', 'cert', 'userpass']) await vault.write(`sys/auth/${type}`, { type });
  });

  afterAll(async () => {
    await removeVault(vault);
    await rm(directory, { recursive: true });
  });

  const pathOf = (file: string) => join(directory, file);

  function openClient(settings: Partial<VaultSettings>, deps = {}, hasCertificate = false): VaultClient {
    const files = hasCertificate
      ? { client_cert: pathOf('client.crt'), client_key: fileSecret(pathOf('client.key')) }
      : {};
    const tls = { client_cert: undefined, client_key: undefined, ...files };
    return openVaultClient(
      {
        addr: vault.address,
        ...settings,
        tls: { ca_cert: pathOf('ca.crt'), server_name: undefined, skip_verify: false, ...tls },
      },
      deps,
    );
  }

  /** Returns the accessors of all tokens of this AppRole. */
  async function listTokenAccessors(role: string): Promise<readonly string[]> {
    const { json } = await vault.request('LIST', 'auth/token/accessors', undefined, vault.rootToken);
    const accessors: string[] = [];
    for (const accessor of (json.data as { readonly keys: readonly string[] }).keys) {
      const { json: token } = await vault.request(
        'PUT',
        'auth/token/lookup-accessor',
        { accessor },
        vault.rootToken,
      );
      if (JSON.stringify(token).includes(`"role_name":"${role}"`)) accessors.push(accessor);
    }
    return accessors;
  }

  async function createAppRole(name: string, settings: object): Promise<Partial<VaultSettings>> {
    const { roleId, secretId } = await appRole(vault, { role: name, settings: { ...settings } });
    return { role_id: testSecret(roleId), secret_id: testSecret(secretId) };
  }

  it.each([
    { name: 'plain', settings: { token_ttl: '1h' } },
    { name: 'batch', settings: { token_type: 'batch', token_ttl: '20m' } },
    { name: 'two-uses', settings: { token_num_uses: 2 } },
  ])('works with a $name AppRole, even after the token was revoked, and leaves no token behind', async ({
    name,
    settings,
  }) => {
    const client = openClient(await createAppRole(name, settings));
    await expectSnapshot(client);
    for (const accessor of await listTokenAccessors(name))
      await vault.write('auth/token/revoke-accessor', { accessor });
    for (let count = 0; count < 2; count++) await expectSnapshot(client);
    await client.close();
    expect(await listTokenAccessors(name)).toEqual([]);
  });

  it('renews its token and replaces it at the maximum TTL', async () => {
    const log = new RecordingLog();
    const clock = new FakeClock();
    const login = await createAppRole('short', { token_ttl: '1h', token_max_ttl: '2h' });
    const client = openClient(login, { log, clock });
    client.keepAlive();
    await clock.advance(70 * MINUTE_MS);
    expect(log.of('vault_login')).toHaveLength(1);

    // Vault's clock has hardly moved, so bring the maximum TTL closer instead. It limits the next renewal.
    await vault.write('auth/approle/role/short', { token_ttl: '20m', token_max_ttl: '20m' });
    await clock.advance(30 * MINUTE_MS);
    expect(log.of('vault_login')).toHaveLength(2);
    await expectSnapshot(client);
    expect(log.events()).toEqual([]);
    await client.close();
    expect(await listTokenAccessors('short')).toEqual([]);
  });

  it('only unwraps a secret_id from AppRole', async () => {
    const { role_id } = await createAppRole('wrapped', {});
    const wrap = async (...args: readonly string[]) => {
      const { stdout } = await vault.cli(['write', '-f', '-format=json', '-wrap-ttl=5m', ...args]);
      return JSON.parse(stdout).wrap_info.token as string;
    };
    const openWrappedClient = (token: string) =>
      openClient({ role_id, secret_id: testSecret(token), vault_auth_options: { wrapped: true } });

    const wrappingToken = await wrap('auth/approle/role/wrapped/secret-id');
    // The check must not unwrap the secret_id, because that only works once.
    expect(
      (await checkVault(openWrappedClient(wrappingToken), {}, NEVER_ABORTED)).map(({ result }) => result),
    ).not.toContain('FAIL');
    await expectSnapshot(openWrappedClient(wrappingToken));
    expect(
      (await expectSnapshotError(downloadSnapshot(openWrappedClient(wrappingToken)), wrappingToken)).message,
    ).toContain('already used');

    const foreignToken = await wrap('sys/wrapping/wrap', 'secret_id=chosen-by-someone');
    expect(
      (await expectSnapshotError(downloadSnapshot(openWrappedClient(foreignToken)), foreignToken)).message,
    ).toContain('sys/wrapping/wrap');
  });

  it('reports a wrong secret_id, a revoked token and a missing permission', async () => {
    const { role_id } = await createAppRole('wrong', {});
    const wrongClient = openClient({ role_id, secret_id: testSecret('not-the-secret') });
    expect(await expectSnapshotError(downloadSnapshot(wrongClient), 'not-the-secret')).toMatchObject({
      code: 'vault_login_failed',
    });

    const token = await createToken(vault, {}, 'path "sys/mounts" { capabilities = ["read"] }', 'powerless');
    const unprivileged = openClient({ token: testSecret(token) });
    expect((await expectSnapshotError(downloadSnapshot(unprivileged), token)).code).toBe('vault_denied');
    expect((await checkVault(unprivileged, {}, NEVER_ABORTED)).at(-1)).toMatchObject({
      check: 'snapshot policy',
      result: 'FAIL',
    });

    await vault.write('auth/token/revoke', { token });
    expect((await checkVault(unprivileged, {}, NEVER_ABORTED)).at(-1)).toMatchObject({
      check: 'auth method',
      error: { advice: expect.stringContaining('revoked') },
    });
  });

  it('names the CIDRs as a cause if a token is bound to another network', async () => {
    const elsewhere = ['10.0.0.0/8'];
    const login = await createAppRole('elsewhere', { token_bound_cidrs: elsewhere });
    await vault.write('auth/token/roles/elsewhere', { token_bound_cidrs: elsewhere });
    const { auth } = await vault.write('auth/token/create/elsewhere', { policies: ['elsewhere'] });
    const token = testSecret(String(fieldOf(auth, 'client_token')));
    for (const settings of [login, { token }]) {
      const { advice } = await expectSnapshotError(downloadSnapshot(openClient(settings)));
      expect(advice).toContain(`check that the token's "token_bound_cidrs" allow this host's address`);
    }
  });

  it('works with a JWT from a file', async () => {
    const { privateKey, publicKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
    await vault.write('auth/jwt/config', {
      jwt_validation_pubkeys: [publicKey.export({ type: 'spki', format: 'pem' })],
    });
    const bound = { role_type: 'jwt', bound_audiences: ['vault'], user_claim: 'sub' };
    await vault.write('auth/jwt/role/snap', { ...bound, token_policies: ['snapshot'] });
    const tokenFor = (audience: string) => {
      const now = Math.floor(Date.now() / 1000);
      const parts = [{ alg: 'ES256' }, { aud: audience, sub: 'ci', iat: now, exp: now + 600 }];
      const text = parts.map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.');
      const signature = sign('sha256', Buffer.from(text), { key: privateKey, dsaEncoding: 'ieee-p1363' });
      return `${text}.${signature.toString('base64url')}`;
    };

    const client = openClient({
      vault_auth_method: 'jwt',
      vault_auth_role: 'snap',
      secret_id: fileSecret(pathOf('token')),
    });

    const wrongJwt = tokenFor('another audience');
    await writeFile(pathOf('token'), wrongJwt, { mode: 0o600 });
    expect(await expectSnapshotError(downloadSnapshot(client), wrongJwt)).toMatchObject({
      code: 'vault_login_failed',
    });

    await writeFile(pathOf('token'), `${tokenFor('vault')}\n`);
    await expectSnapshot(client);
  });

  it('works with a client certificate', async () => {
    const certificate = await readFile(pathOf('ca.crt'), 'utf8');
    await vault.write('auth/cert/certs/snap', { certificate, token_policies: ['snapshot'] });
    for (const vault_auth_role of ['snap', undefined])
      await expectSnapshot(openClient({ vault_auth_method: 'cert', vault_auth_role }, {}, true));
    expect(
      await expectSnapshotError(downloadSnapshot(openClient({ vault_auth_method: 'cert' }))),
    ).toMatchObject({
      code: 'vault_login_failed',
    });
  });

  it('works with userpass', async () => {
    await vault.write('auth/userpass/users/backup.host', {
      password: 'a: b/c"',
      token_policies: ['snapshot'],
    });
    const user = { vault_auth_method: 'userpass', vault_auth_role: 'backup.host' } as const;
    await expectSnapshot(openClient({ ...user, secret_id: testSecret('a: b/c"') }));
    expect(
      await expectSnapshotError(
        downloadSnapshot(openClient({ ...user, secret_id: testSecret('hunter2') })),
        'hunter2',
      ),
    ).toMatchObject({
      code: 'vault_login_failed',
    });
  });
});
