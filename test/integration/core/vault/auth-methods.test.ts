// Tests the login request of each auth method, with a fake Vault and fake cloud identity services.

import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import type { VaultSettings } from '../../../../src/core/vault/vault.ts';
import { startAzureIdentity } from '../../../support/fakes/azure-identity.ts';
import { startConnectProxy } from '../../../support/fakes/gcs/connect-proxy.ts';
import { FakeGoogleAuth } from '../../../support/fakes/gcs/fake-google-auth.ts';
import { respondWith, WebReceiver } from '../../../support/fakes/web-receiver.ts';
import {
  createVaultClientFixture,
  downloadSnapshot,
  expectSnapshotError,
  openVaultClient,
  testSecret,
} from '../../../support/fixtures/vault-client-fixture.ts';
import { Authority } from '../../../support/helpers/certificates.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';

describe('a login', () => {
  it.each<{ settings: Partial<VaultSettings>; path: string; body: object }>([
    { settings: { role_id: testSecret('role\n') }, path: 'approle/login', body: { role_id: 'role' } },
    {
      settings: { role_id: testSecret('role'), secret_id: testSecret('id\n'), vault_auth_path: 'team/apps' },
      path: 'team/apps/login',
      body: { role_id: 'role', secret_id: 'id' },
    },
    {
      settings: { vault_auth_method: 'ldap', vault_auth_role: 'back/up', secret_id: testSecret('right') },
      path: 'ldap/login/back%2Fup',
      body: { password: 'right' },
    },
    {
      settings: {
        vault_auth_method: 'userpass',
        vault_auth_role: "o'neil&<co>=1",
        secret_id: testSecret('right'),
      },
      path: 'userpass/login/o%27neil%26%3Cco%3E%3D1',
      body: { password: 'right' },
    },
    {
      settings: { vault_auth_method: 'cert', vault_auth_role: 'snap', vault_auth_path: 'team/hosts' },
      path: 'team/hosts/login',
      body: { name: 'snap' },
    },
  ])('sends $body to auth/$path', async ({ settings, path, body }) => {
    const { client, server } = await createVaultClientFixture({}, settings);
    await downloadSnapshot(client);
    expect(server.requests[0]).toMatchObject({ method: 'POST', path: `auth/${path}` });
    expect(server.requests[0]?.json).toEqual(body);
  });

  it('reads the service account token each time in Kubernetes', async () => {
    const jwt_path = join(await scratchDirectory(), 'token');
    const { client, server, validTokens } = await createVaultClientFixture(
      {},
      { vault_auth_role: 'snap', vault_auth_options: { jwt_path } },
    );
    expect((await expectSnapshotError(downloadSnapshot(client))).code).toBe('secret_unavailable');
    for (const text of ['first\n', 'second\n']) {
      await writeFile(jwt_path, text);
      validTokens.clear();
      await downloadSnapshot(client);
    }
    const bodies = server.requests
      .filter(({ path }) => path === 'auth/kubernetes/login')
      .map(({ json }) => json);
    expect(bodies).toEqual([
      { role: 'snap', jwt: 'first' },
      { role: 'snap', jwt: 'second' },
    ]);
  });

  it('signs a request for AWS without sending the secret key', async () => {
    vi.stubEnv('AWS_ACCESS_KEY_ID', 'AKIAEXAMPLE');
    vi.stubEnv('AWS_SECRET_ACCESS_KEY', 'hunter2');
    onTestFinished(() => void vi.unstubAllEnvs());
    const settings = {
      vault_auth_method: 'aws',
      vault_auth_role: 'snap',
      vault_auth_options: { region: 'cn-north-1', server_id: 'vault.test' },
    } as const;
    const { client, server } = await createVaultClientFixture({}, settings);
    await downloadSnapshot(client);

    const { role, ...signed } = server.requests[0]?.json as Readonly<Record<string, string>>;
    const [method, url, body, headers = ''] = Object.values(signed);
    const decode = (text = '') => Buffer.from(text, 'base64').toString();
    expect([role, method, decode(url), decode(body)]).toEqual([
      'snap',
      'POST',
      'https://sts.cn-north-1.amazonaws.com.cn/',
      'Action=GetCallerIdentity&Version=2011-06-15',
    ]);
    expect(JSON.parse(decode(headers))).toMatchObject({
      host: 'sts.cn-north-1.amazonaws.com.cn',
      'x-vault-aws-iam-server-id': 'vault.test',
      authorization: expect.stringMatching(
        /^AWS4-HMAC-SHA256 Credential=AKIAEXAMPLE\/\d+\/cn-north-1\/sts\/aws4_request, SignedHeaders=.*x-vault-aws-iam-server-id/,
      ),
    });
    expect(JSON.stringify(server.requests) + decode(headers)).not.toContain('hunter2');
  });

  it('gets the AWS credentials of a pod through HTTPS_PROXY', async () => {
    const directory = await scratchDirectory();
    const authority = await Authority.create(directory);
    const sts = await WebReceiver.start(
      await authority.issue('sts', { usage: 'server', names: ['DNS:localhost'] }),
    );
    const keys = '<AccessKeyId>ASIAPOD</AccessKeyId><SecretAccessKey>key</SecretAccessKey>';
    const result = 'AssumeRoleWithWebIdentityResult';
    sts.replies = [
      respondWith(200, {}, `<Response><${result}><Credentials>${keys}</Credentials></${result}></Response>`),
    ];
    const proxy = await startConnectProxy({ 'localhost:1': sts.address });
    await writeFile(join(directory, 'token'), 'token-of-the-pod');
    vi.stubEnv('HOME', directory);
    vi.stubEnv('AWS_ENDPOINT_URL_STS', 'https://localhost:1');
    vi.stubEnv('AWS_WEB_IDENTITY_TOKEN_FILE', join(directory, 'token'));
    vi.stubEnv('AWS_ROLE_ARN', 'arn:aws:iam::123456789012:role/snapshots');
    onTestFinished(() => void vi.unstubAllEnvs());
    const { server, clock, log } = await createVaultClientFixture();
    const settings = { addr: server.address, vault_auth_method: 'aws', vault_auth_role: 'snap' } as const;
    const env = { HTTPS_PROXY: proxy.address, AWS_CA_BUNDLE: authority.caFile };

    await downloadSnapshot(openVaultClient(settings, { clock, log, env }));

    expect(atob(Object(server.requests[0]?.json).iam_request_headers)).toContain('Credential=ASIAPOD/');
  });

  it('sends the identity token of a Google virtual machine', async () => {
    const google = await FakeGoogleAuth.start();
    for (const [name, value] of Object.entries(google.env)) vi.stubEnv(name, value);
    onTestFinished(() => void vi.unstubAllEnvs());
    const { client, server } = await createVaultClientFixture(
      {},
      { vault_auth_method: 'gcp', vault_auth_role: 'snap' },
    );
    await downloadSnapshot(client);
    const { role, jwt } = server.requests[0]?.json as Readonly<Record<string, string>>;
    const claims = JSON.parse(Buffer.from(jwt?.split('.')[1] ?? '', 'base64url').toString());
    expect([role, claims.aud]).toEqual(['snap', 'http://vault/snap']);
  });

  it('sends the token and name of an Azure virtual machine, and reports a missing identity', async () => {
    const json = { 'content-type': 'application/json' };
    const expires_on = `${Math.floor(Date.now() / 1000) + 3600}`;
    const issued = JSON.stringify({ access_token: 'signed', expires_on });
    const metadata = await startAzureIdentity([respondWith(200, json, issued)]);
    const createFixture = (options: object) =>
      createVaultClientFixture(
        {},
        { vault_auth_method: 'azure', vault_auth_role: 'snap', vault_auth_options: { ...options } },
      );

    const machine = { subscription_id: 's', resource_group_name: 'g', vm_name: 'one' };
    const { client: clientWithIdentity, server } = await createFixture({
      resource: 'https://vault.test/',
      ...machine,
    });
    await downloadSnapshot(clientWithIdentity);
    expect(server.requests[0]?.json).toEqual({ role: 'snap', jwt: 'signed', ...machine });
    expect(metadata.lines[0]).toContain(`resource=${encodeURIComponent('https://vault.test/')}`);

    metadata.replies = [
      respondWith(400, json, '{"error":"invalid_request","error_description":"Identity not found"}'),
    ];
    const { client } = await createFixture({ resource: 'https://other.test/' });
    expect(await expectSnapshotError(downloadSnapshot(client))).toMatchObject({
      code: 'secret_unavailable',
      message: expect.stringMatching(/^auth method azure: /),
      advice: expect.stringContaining('identity of this host'),
    });
  });
});
