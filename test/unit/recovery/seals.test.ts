import { once } from 'node:events';
import { get } from 'node:http';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { NEVER_ABORTED } from '../../../src/base/async/timeout.ts';
import type { Environment } from '../../../src/base/secret.ts';
import { formatHostPort } from '../../../src/recovery/sandbox/isolation.ts';
import { startCredentialService } from '../../../src/recovery/sandbox/seals/credential-service.ts';
import { splitSeals } from '../../../src/recovery/sandbox/seals/seal-stanzas.ts';
import { prepareSeals } from '../../../src/recovery/sandbox/seals/seals.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';

function prepare(hcl: string, variables: Environment = {}) {
  const env = { AWS_EC2_METADATA_DISABLED: 'true', AWS_CONFIG_FILE: '/nonexistent', ...variables };
  return prepareSeals(splitSeals(hcl).seals, { env, trustedUsers: 'everyone', signal: NEVER_ABORTED });
}

const BUCKET_REGION = { AWS_REGION: 'eu-west-1' };

it.each<[string, Environment, string]>([
  ['seal "awskms" { region = "eu-central-1" }', BUCKET_REGION, 'kms.eu-central-1.amazonaws.com:443'],
  [
    'seal "awskms" { kms_key_id = "arn:aws-cn:kms:cn-north-1:1:key/a" }',
    BUCKET_REGION,
    'kms.cn-north-1.amazonaws.com.cn:443',
  ],
  ['seal "awskms" {}', { AWS_DEFAULT_REGION: 'us-gov-west-1' }, 'kms.us-gov-west-1.amazonaws.com:443'],
  ['seal "awskms" {}', { AWS_USE_FIPS_ENDPOINT: 'true' }, 'kms-fips.us-east-1.amazonaws.com:443'],
  [
    'seal "awskms" { endpoint = "vpce-1.example.com" }',
    { AWS_KMS_ENDPOINT: 'http://other' },
    'vpce-1.example.com:443',
  ],
  ['seal "awskms" {}', { AWS_KMS_ENDPOINT: 'http://[::1]:4566' }, '[::1]:4566'],
  ['', { VAULT_SEAL_TYPE: 'awskms', ...BUCKET_REGION }, 'kms.eu-west-1.amazonaws.com:443'],
  ['seal "gcpckms" {}', {}, 'cloudkms.googleapis.com:443'],
  ['seal "azurekeyvault" {}', { VAULT_AZUREKEYVAULT_VAULT_NAME: 'acme' }, 'acme.vault.azure.net:443'],
  ['seal "azurekeyvault" { vault_name = "a" environment = "AzureChinaCloud" }', {}, 'a.vault.azure.cn:443'],
  [
    'seal "azurekeyvault" { vault_name = "a" resource = "managedhsm.azure.net" }',
    {},
    'a.managedhsm.azure.net:443',
  ],
  ['seal "transit" {\n# address = "http://old" }\naddress = "https://kms:8200" // new\n}', {}, 'kms:8200'],
])('derives the address of the KMS from %j and %j', async (hcl, env, address) => {
  expect((await prepare(hcl, env)).targets.map(formatHostPort)).toEqual([address]);
});

it.each([
  'seal "awskms" { shared_creds_filename = "/private" web_identity_token_file = "/private" role_arn = "private" }',
  'seal "gcpckms" { credentials = "/private" }',
  'seal "azurekeyvault" { client_secret = "private}" }',
  'seal "transit" {}',
])('keeps what the login needs from the server: %s', async (hcl) => {
  const names = [
    'AWS_SECRET_ACCESS_KEY',
    'GOOGLE_CREDENTIALS',
    'AZURE_CLIENT_SECRET',
    'VAULT_TOKEN',
    'VAULT_ADDR',
  ];
  const { text } = await prepare(hcl, Object.fromEntries(names.map((name) => [name, 'private'])));
  expect(text).not.toContain('private');
});

it('leaves access keys in the stanza to the server', async () => {
  const { text, identities } = await prepare('seal "awskms" { access_key = "id" secret_key = "a\\"b//c" }');
  expect(text).toContain('access_key = "id" secret_key = "a\\"b//c"');
  expect(identities).toEqual([]);
});

it('keeps other stanzas, and settings that are not strings', async () => {
  const body = '\n  timeout = 10\n  ca = <<EOT\nab//cd#\nEOT\n';
  const hcl = `plugin_directory = "/plugins" /* seal "old" {} */\nseal "kmip" {${body}}`;
  expect(splitSeals(hcl).rest.trim()).toBe('plugin_directory = "/plugins"');
  expect((await prepare(hcl)).text).toContain(body);
});

it.each([
  ['seal "awskms" { endpoint = "https://a b" }', 'seal "awskms": invalid URL of the KMS'],
  ['seal "azurekeyvault" { environment = "Mars" }', 'unknown environment Mars'],
])('refuses %s', async (hcl, message) => {
  await expect(prepare(hcl)).rejects.toThrow(message);
});

it.each(['"true"', 'true'])('leaves out the old seal of a migration, with disabled = %s', async (value) => {
  const old = `seal "gcpckms" { disabled = ${value} }`;
  const { text, targets, identities } = await prepare(`${old}\nseal "awskms" { disabled = "false" }`);
  expect(text).not.toContain('gcpckms');
  expect(targets.map(formatHostPort)).toEqual(['kms.us-east-1.amazonaws.com:443']);
  expect(identities).toMatchObject([{ kmsName: 'AWS KMS' }]);
  await expect(prepare(old)).rejects.toThrow('every seal is disabled');
});

it('only accepts two seals of one cloud if they have the same identity', async () => {
  const seal = (region: string, role: string) =>
    `seal "awskms" { region = "${region}" role_arn = "${role}" }\n`;
  expect((await prepare(seal('eu-west-1', 'a') + seal('eu-west-2', 'a'))).identities).toHaveLength(1);
  await expect(prepare(seal('eu-west-1', 'a') + seal('eu-west-2', 'b'))).rejects.toThrow(
    'two seals need different credentials for AWS KMS',
  );
});

it.each([
  [300_000, 200],
  [-1, 503],
])('responds to a failed renewal of credentials with %i ms left with %i', async (remainingMs, status) => {
  const logins = [{ expiresAt: new Date(Date.now() + remainingMs), reveal: () => ({}) }];
  const { identities } = await prepare('seal "awskms" {}');
  const identity = {
    ...identities[0]!,
    logIn: async () => logins.pop() ?? Promise.reject(new Error('down')),
  };
  const socketPath = join(await scratchDirectory(), 'socket');
  const failures: string[] = [];
  onTestFinished(
    await startCredentialService([identity], socketPath, NEVER_ABORTED, ({ message }) =>
      failures.push(message),
    ),
  );
  const request = async () =>
    (await once(get({ socketPath, path: identity.path }), 'response'))[0].statusCode;
  expect([await request(), await request()]).toEqual([status, status]);
  expect(failures).toEqual(['no credentials for AWS KMS: down']);
});

it('exchanges access keys at its own KMS, not at the endpoint of a bucket, and says if that is down', async () => {
  const env = { AWS_ACCESS_KEY_ID: 'a', AWS_SECRET_ACCESS_KEY: 'b', AWS_ENDPOINT_URL: 'http://127.0.0.1:2' };
  const { identities } = await prepare('seal "awskms" { endpoint = "http://127.0.0.1:1" }', env);
  await expect(identities[0]!.logIn(NEVER_ABORTED)).rejects.toThrow('cannot reach the KMS at 127.0.0.1:1');
});
