// Tests secrets and unseal keys in AWS Secrets Manager. The emulator moto stands in for AWS.

import { chmod, chown, mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import {
  CreateSecretCommand,
  type CreateSecretRequest,
  DeleteSecretCommand,
} from '@aws-sdk/client-secrets-manager';
import { afterAll, describe, expect, it } from 'vitest';
import { writeAndLoad } from '../../support/configuration/load-files.ts';
import { FakeInfisical, infisicalReference, toEnvFile } from '../../support/fakes/fake-infisical.ts';
import { startConnectProxy } from '../../support/fakes/gcs/connect-proxy.ts';
import { WebReceiver } from '../../support/fakes/web-receiver.ts';
import {
  createProgramFixture,
  type Settings,
  sharedVault,
  snapshotsIn,
} from '../../support/fixtures/program-fixture.ts';
import { NOBODY } from '../../support/helpers/child.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { filesBelow, leaksIn } from '../../support/program/leaks.ts';
import { runProgram } from '../../support/program/program.ts';
import { MOTO_REGION, Moto } from '../../support/servers/storage/moto.ts';

const moto = await Moto.start();
afterAll(() => moto.stop());
const { vault, role } = await sharedVault();

const MOTO_ENV = { AWS_ENDPOINT_URL: moto.endpoint, AWS_REGION: MOTO_REGION };
const READER_ENV = { ...MOTO_ENV, ...(await moto.createUser('reader', 'secretsmanager:GetSecretValue')) };
const LISTER_ENV = { ...MOTO_ENV, ...(await moto.createUser('lister', 'secretsmanager:ListSecrets')) };
/** Keeps the SDK from asking the EC2 metadata service for credentials. */
const NO_METADATA_SERVICE = { AWS_EC2_METADATA_DISABLED: 'true' };

async function createSecret(request: CreateSecretRequest): Promise<string> {
  return String((await moto.secretsManager.send(new CreateSecretCommand(request))).ARN);
}

const approleArn = await createSecret({
  Name: 'vault/approle',
  SecretString: JSON.stringify({ secret_id: role.secretId }),
});
await createSecret({ Name: 'plain', SecretString: 'hidden\n' });
await createSecret({ Name: 'binary', SecretBinary: Buffer.from('hidden') });
await createSecret({ Name: 'bytes', SecretBinary: Buffer.from([0xff, 0xfe]) });
await createSecret({ Name: 'deleted', SecretString: 'hidden' });
await moto.secretsManager.send(new DeleteSecretCommand({ SecretId: 'deleted' }));
await createSecret({ Name: 'vault/init', SecretString: JSON.stringify({ unseal_keys_b64: vault.keys }) });

const SECRET_ID = { aws_secretsmanager: { id: 'vault/approle', key: 'secret_id' } };
const SHARES = [{ aws_secretsmanager: { id: 'vault/init', key: 'unseal_keys_b64' } }];

/** Makes moto check IAM policies until the current test ends. */
async function enforcePolicies(): Promise<void> {
  await moto.enforcePolicies(true);
  onTestFinished(() => moto.enforcePolicies(false));
}

/** Writes the daemon's configuration, with these variables in `snapshot.env`. */
async function createFixture(env: Record<string, string>, settings: Settings = {}) {
  const fixture = await createProgramFixture(vault.address, role, { secret_id: SECRET_ID, ...settings });
  await writeFile(join(fixture.directory, 'snapshot.env'), toEnvFile(env), { mode: 0o600 });
  return fixture;
}

/**
 * Loads a configuration whose `token` is a reference with these fields, and returns the value of the secret.
 */
async function readSecret(fields: object): Promise<string | undefined> {
  const settings = { local_storage: { path: '/srv/snapshots' }, token: { aws_secretsmanager: fields } };
  const loaded = await writeAndLoad({ 'snapshot.json': settings }, { env: READER_ENV });
  if (typeof loaded === 'string') throw new Error(loaded);
  return (await loaded.values.token?.read())?.reveal();
}

describe('a secret in AWS Secrets Manager', () => {
  it.each([
    ['a string', { id: 'plain' }, 'hidden'],
    ['text in a binary secret', { id: 'binary' }, 'hidden'],
    ['a key of a JSON object, by ARN', { id: approleArn, key: 'secret_id' }, role.secretId],
  ])('can be %s', async (_, fields, expected) => {
    expect(await readSecret(fields)).toBe(expected);
  });

  it.each([
    [{ id: 'plain', region: 'us-west-2' }, 'plain: not found'],
    [{ id: 'plain', region: 'EU (Frankfurt)' }, 'plain: no valid AWS region'],
    [{ id: 'deleted' }, 'deleted: cannot be read in its current state'],
    [{ id: 'bytes' }, 'bytes: contains binary data'],
    [{ id: 'plain', key: 'password' }, 'plain: is not a JSON object'],
    [{ id: 'vault/approle', key: 'password' }, 'vault/approle: has no key "password" with a string'],
  ])('has a clear error for %j', async (fields, message) => {
    await expect(readSecret(fields)).rejects.toMatchObject({ message: `aws_secretsmanager ${message}` });
  });

  it('is the secret_id for a snapshot, with access keys from snapshot.env, and reaches no log or file', async () => {
    await enforcePolicies();
    const { config, state, destination } = await createFixture(READER_ENV, { log: { level: 'debug' } });

    const { code, stdout, stderr } = await runProgram(['--once', '--config', config]);

    expect(code, stderr).toBe(0);
    expect(await snapshotsIn(destination)).toHaveLength(1);
    const outputs = { stdout, stderr, files: await filesBelow(state, destination) };
    expect(leaksIn(outputs, [role.secretId, READER_ENV.AWS_SECRET_ACCESS_KEY])).toEqual([]);
  });

  it('is read with the web identity of a pod, which also logs in through the proxy', async () => {
    const { config, directory } = await createFixture({});
    const tokenFile = join(directory, 'web-identity');
    await writeFile(tokenFile, 'token');
    const proxy = await startConnectProxy({ 'sts.test:80': moto.endpoint, 'secrets.test:80': moto.endpoint });
    const env = {
      ...NO_METADATA_SERVICE,
      AWS_REGION: MOTO_REGION,
      AWS_ROLE_ARN: 'arn:aws:iam::123456789012:role/snapshots',
      AWS_WEB_IDENTITY_TOKEN_FILE: tokenFile,
      AWS_ENDPOINT_URL_STS: 'http://sts.test',
      AWS_ENDPOINT_URL_SECRETS_MANAGER: 'http://secrets.test',
      HTTP_PROXY: proxy.address,
    };

    const { code, stdout } = await runProgram(['check', '--config', config], env);

    expect(code, stdout).toBe(0);
    expect(stdout).toMatch(/secret_id +ok +read aws_secretsmanager vault\/approle \(secret_id\)/);
    expect(proxy.requestedHosts).toEqual(['sts.test:80', 'secrets.test:80']);
  });

  it.each([
    { cause: 'a wrong name', env: READER_ENV, id: 'vault/aprole', reason: 'not found' },
    // Unlike AWS, moto sends this error as XML, so the SDK only knows its status.
    {
      cause: 'a missing permission',
      env: LISTER_ENV,
      id: 'vault/approle',
      reason: 'access denied (status 403)',
    },
    { cause: 'missing credentials', env: MOTO_ENV, id: 'vault/approle', reason: 'no AWS credentials found' },
    {
      cause: 'a missing region',
      env: { ...READER_ENV, AWS_REGION: '' },
      id: 'vault/approle',
      reason: 'no valid AWS region',
    },
  ])('makes "check" print one failure for $cause', async ({ env, id, reason }) => {
    await enforcePolicies();
    const { config } = await createFixture(env, {
      secret_id: { aws_secretsmanager: { id, key: 'secret_id' } },
    });

    const { code, stdout, stderr } = await runProgram(['check', '--config', config], NO_METADATA_SERVICE);

    expect({ code, stderr }).toEqual({ code: 78, stderr: '' });
    expect(stdout.split('\n').filter((line) => line.startsWith('FAIL'))).toEqual([
      `FAIL  secret_id: aws_secretsmanager ${id}: ${reason} (secret_unavailable)`,
    ]);
  });
});

describe('unseal keys in AWS Secrets Manager', () => {
  it("open a snapshot, with the operator's profile instead of the daemon's access keys", async () => {
    await enforcePolicies();
    const { config, directory, state, destination } = await createFixture(LISTER_ENV, {
      secret_id: role.secretId,
    });
    expect(await runProgram(['--once', '--config', config])).toMatchObject({ code: 0 });
    const recoveryConfig = join(directory, 'recovery.json');
    const shares = [{ aws_secretsmanager: { ...SHARES[0]!.aws_secretsmanager, profile: 'recovery' } }];
    await writeFile(recoveryConfig, JSON.stringify({ base: config, recovery: { shares } }));
    const credentials = join(directory, 'credentials');
    const profile = `[recovery]\naws_access_key_id=${READER_ENV.AWS_ACCESS_KEY_ID}\naws_secret_access_key=${READER_ENV.AWS_SECRET_ACCESS_KEY}\n`;
    await writeFile(credentials, profile);
    await vault.write('sys/policies/acl/added-later', { policy: 'path "a" { capabilities = ["read"] }' });
    expect(await runProgram(['--once', '--config', config])).toMatchObject({ code: 0 });

    const env = { AWS_SHARED_CREDENTIALS_FILE: credentials, ...NO_METADATA_SERVICE };
    const { code, stdout, stderr } = await runProgram(
      ['diff', ...(await snapshotsIn(destination)), '--config', recoveryConfig],
      env,
    );

    expect(code, stdout + stderr).toBe(0);
    expect(stdout).toContain('added-later');
    expect(leaksIn({ stdout, stderr, files: await filesBelow(state) }, vault.keys)).toEqual([]);
  });

  it("are refused in the daemon's configuration, and never requested", async () => {
    const server = await WebReceiver.start();
    const { config } = await createFixture(
      { ...READER_ENV, AWS_ENDPOINT_URL: server.address },
      { recovery: { shares: SHARES } },
    );
    const { code, stderr } = await runProgram(['--config', config]);
    expect(code).toBe(78);
    expect(stderr).toContain("recovery.shares: not allowed in the daemon's configuration");
    expect(server.received).toEqual([]);
  });
});

describe('root, with a configuration that another user can change', () => {
  /** Runs `check --send-alert` with a webhook that would receive the secrets from both stores. */
  async function sendSecrets(rootEnv: Record<string, string>, userEnv: Record<string, string>) {
    const receiver = await WebReceiver.start();
    const parent = await scratchDirectory();
    await chmod(parent, 0o755);
    const directory = join(parent, 'theirs');
    await mkdir(directory);
    const references = [{ aws_secretsmanager: { id: 'plain' } }, infisicalReference('TOKEN')];
    const webhook = references.map((secret, index) => ({
      url: `${receiver.address}/${index}`,
      headers: { 'x-secret': secret },
    }));
    const settings = { addr: vault.address, local_storage: { path: directory }, notify: { webhook } };
    await writeFile(join(directory, 'snapshot.json'), JSON.stringify(settings));
    await writeFile(join(directory, 'snapshot.env'), toEnvFile(userEnv));
    for (const name of ['.', 'snapshot.json']) await chown(join(directory, name), NOBODY, NOBODY);
    const args = ['check', '--send-alert', '--config', join(directory, 'snapshot.json')];
    const { stdout } = await runProgram(args, { STATE_DIRECTORY: join(parent, 'state'), ...rootEnv });
    return { stdout, received: receiver.received.map(({ headers }) => headers['x-secret']) };
  }

  it('does not use its own credentials for a secret store', async () => {
    const infisical = await FakeInfisical.start({ 'prod/TOKEN': 'hidden' });
    const userEnv = { ...MOTO_ENV, INFISICAL_API_URL: infisical.address };
    const { stdout, received } = await sendSecrets(
      { ...READER_ENV, ...infisical.env, ...NO_METADATA_SERVICE },
      userEnv,
    );
    expect(received).toEqual([]);
    expect(infisical.requests).toEqual([]);
    expect(stdout).toContain('no AWS credentials');
  });

  it("uses the credentials in that user's snapshot.env", async () => {
    const infisical = await FakeInfisical.start({ 'prod/TOKEN': 'hidden' });
    const { received } = await sendSecrets({}, { ...READER_ENV, ...infisical.env });
    expect(received).toEqual(['hidden', 'hidden']);
  });
});
