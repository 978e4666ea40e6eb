// Tests how the isolated server gets the address of its KMS and its credentials. Vault and the SDKs are real,
// and the clouds are the stand-ins in fake-clouds.ts.

import { execFile } from 'node:child_process';
import { generateKeyPairSync } from 'node:crypto';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { createRecoveryFixture, expectNothingLeft } from '../../support/fixtures/recovery-fixture.ts';
import { freePorts } from '../../support/helpers/ports.ts';
import { serve } from '../../support/helpers/serve.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { BUNDLE_COMMAND } from '../../support/program/program.ts';
import { MOTO_REGION, Moto } from '../../support/servers/storage/moto.ts';
import { awsKmsServerBinary, awsKmsStanza, startAwsKmsVault } from '../../support/servers/vault/aws-kms.ts';
import { removeVault } from '../../support/servers/vault/vault.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';
import { startFakeClouds } from './fake-clouds.ts';

const moto = await Moto.start();
afterAll(() => moto.stop());
const clouds = await startFakeClouds(moto);
afterAll(() => clouds.stop());
const server = await awsKmsServerBinary();
const program = await clouds.wrap(BUNDLE_COMMAND);

interface HostSetup {
  readonly stanza: string;
  readonly env?: Readonly<Record<string, string>>;
  /** Files in the directory of the configuration, which is also the home and the working directory. */
  readonly files?: Readonly<Record<string, string>>;
  readonly allow?: readonly string[];
}

/** Starts a cluster for the enclosing `describe`. Returns a function that runs a command on a recovery host. */
function useCluster(clusterStanza: string, clusterEnv: NodeJS.ProcessEnv = {}) {
  let source: VaultNode;
  beforeAll(async () => {
    source = await startAwsKmsVault(clusterStanza, { binary: await clouds.wrap([server]), env: clusterEnv });
    return () => removeVault(source);
  });

  return async ({ stanza, env, files, allow }: HostSetup, [command = 'drill', ...args]: string[] = []) => {
    const { directory, config, state, take } = await createRecoveryFixture(source);
    await take();
    const drill = { server, seal_file: join(directory, 'seal.hcl'), allow };
    const allFiles = { ...files, 'seal.hcl': stanza, 'host.json': JSON.stringify({ base: config, drill }) };
    for (const [name, text] of Object.entries(allFiles))
      await writeFile(join(directory, name), text, { mode: 0o600 });

    Object.assign(clouds.seen, { kmsCredentials: [], stsActions: [] });
    const hostEnv = { PATH: '/usr/sbin:/usr/bin:/bin', HOME: directory, NODE_EXTRA_CA_CERTS: clouds.caFile };
    const options = { cwd: directory, env: { ...hostEnv, AWS_EC2_METADATA_DISABLED: 'true', ...env } };
    const result = await new Promise<{ code: unknown; output: string }>((resolve) =>
      execFile(
        program,
        [command, '--config', `${directory}/host.json`, ...args],
        options,
        (error, stdout, stderr) => resolve({ code: error?.code ?? 0, output: stdout + stderr }),
      ),
    );
    await expectNothingLeft(state);
    return { ...result, credentials: [...new Set(clouds.seen.kmsCredentials)], sts: clouds.seen.stsActions };
  };
}

const RESTORED = { code: 0, output: expect.stringContaining('restored and read') };

const keyId = await moto.createKmsKey();

describe('AWS KMS', () => {
  const run = useCluster(awsKmsStanza(moto.endpoint, keyId));
  const stanzaWith = (line: string) => `seal "awskms" {\n  kms_key_id = "${keyId}"\n  ${line}\n}`;
  const stanza = stanzaWith(`region = "${MOTO_REGION}"`);
  const accessKeys = { AWS_ACCESS_KEY_ID: 'AKIAHOST', AWS_SECRET_ACCESS_KEY: 'long-lived-secret' };
  const role = 'arn:aws:iam::123456789012:role/drill';
  const podIdentity = { AWS_CONTAINER_CREDENTIALS_FULL_URI: `${clouds.metadataUrl}/pod-identity` };
  const fromSts = [expect.not.stringContaining('HOST')];

  it.each<[string, HostSetup, object]>([
    [
      'access keys, the region and the key in an environment file',
      {
        stanza: 'seal "awskms" {}',
        files: {
          'host.env': Object.entries({
            ...accessKeys,
            AWS_REGION: MOTO_REGION,
            VAULT_AWSKMS_SEAL_KEY_ID: keyId,
          })
            .map((entry) => entry.join('='))
            .join('\n'),
        },
      },
      { sts: ['GetSessionToken'], credentials: fromSts },
    ],
    [
      'a profile',
      {
        stanza: stanzaWith(''),
        env: { AWS_PROFILE: 'drill', AWS_CONFIG_FILE: 'aws' },
        files: {
          aws: `[profile drill]\nregion=${MOTO_REGION}\naws_access_key_id=AKIAHOST\naws_secret_access_key=secret`,
        },
      },
      { sts: ['GetSessionToken'], credentials: fromSts },
    ],
    [
      'a web identity',
      { stanza, env: { AWS_ROLE_ARN: role, AWS_WEB_IDENTITY_TOKEN_FILE: 'jwt' }, files: { jwt: 'token' } },
      { sts: ['AssumeRoleWithWebIdentity'], credentials: fromSts },
    ],
    ['a pod identity', { stanza, env: podIdentity }, { sts: [], credentials: ['ASIAPOD'] }],
    [
      'the role and the region of an instance',
      {
        stanza: stanzaWith(''),
        env: { AWS_EC2_METADATA_DISABLED: 'false', AWS_EC2_METADATA_SERVICE_ENDPOINT: clouds.metadataUrl },
      },
      { sts: [], credentials: ['ASIAINSTANCE'] },
    ],
    [
      'the role in the stanza',
      { stanza: stanzaWith(`role_arn = "${role}"`), env: { ...accessKeys, AWS_REGION: MOTO_REGION } },
      { sts: ['AssumeRole'], credentials: fromSts },
    ],
  ])('drills with short-lived credentials from %s', async (_, host, expected) => {
    const result = await run(host);
    expect(result, result.output).toMatchObject({ ...RESTORED, ...expected });
    expect(result.output).not.toContain('has no effect');
  });

  it('exchanges access keys at the endpoint of a KMS that does not belong to AWS', async () => {
    const result = await run({ stanza, env: { ...accessKeys, AWS_KMS_ENDPOINT: moto.endpoint } });
    expect(result, result.output).toMatchObject({ ...RESTORED, sts: [], credentials: [] });
  });

  it('gives the server new credentials before the old ones expire', async () => {
    const result = await run({
      stanza,
      env: { AWS_CONTAINER_CREDENTIALS_FULL_URI: `${clouds.metadataUrl}/expiring` },
    });
    expect(result, result.output).toMatchObject(RESTORED);
    expect(result.credentials.length).toBeGreaterThan(1);
  });

  it('keeps credentials out of the files, arguments and environment of the server, and out of a shell', async () => {
    const script = `
      directory=$(dirname "\${VAULT_ADDR#unix://}")
      cat "$directory/server.hcl"
      for pid in $(pgrep -f "config=$directory/server.hcl"); do cat /proc/$pid/cmdline /proc/$pid/environ; done
      env`;
    const files = { 'host.env': 'AWS_ACCESS_KEY_ID=AKIAHOST\nAWS_SECRET_ACCESS_KEY=long-lived-secret' };
    const { code, output, credentials } = await run({ stanza, files }, ['shell', '--', 'sh', '-c', script]);
    expect(code, output).toBe(0);
    expect(output).toContain('seal "awskms"');
    expect(output).toContain('AWS_CONTAINER_CREDENTIALS_FULL_URI');
    expect(credentials).toHaveLength(1);
    for (const secret of ['AKIAHOST', 'long-lived-secret', ...credentials])
      expect(output).not.toContain(secret);
  });

  it('reports once that it cannot renew the credentials', async () => {
    let requests = 0;
    const agent = await serve(async (_, response) => {
      if (++requests > 1) return response.writeHead(403).end();
      return response.end(await (await fetch(`${clouds.metadataUrl}/expiring`)).text());
    });
    onTestFinished(() => agent.close());
    const { output } = await run({ stanza, env: { AWS_CONTAINER_CREDENTIALS_FULL_URI: agent.address } });
    expect(output.match(/no credentials for AWS KMS/g), output).toHaveLength(1);
  });

  it('says so if the host has no credentials', async () => {
    const { output } = await run({ stanza });
    expect(output).toContain('no credentials for AWS KMS: Could not load credentials from any providers');
    expect(output).toContain('give this host or pod a role');
  });

  it('does not give long-lived keys to the server if there is no STS', async () => {
    const env = { ...accessKeys, AWS_ENDPOINT_URL_STS: clouds.metadataUrl };
    const { output, credentials } = await run({ stanza, env });
    expect(output).toMatch(
      /cannot exchange the access key for AWS KMS at .*: unexpected response with status 404/,
    );
    expect(credentials).toEqual([]);
  });

  it('names the address of a KMS that this host cannot reach', async () => {
    const [port] = await freePorts('127.0.0.1', 1);
    const { output } = await run({ stanza: awsKmsStanza(`http://127.0.0.1:${port}`, keyId) });
    expect(output).toContain(`cannot reach the KMS at 127.0.0.1:${port}: connection refused`);
  });

  it('blocks an address that the stanza does not name, and says how to allow it', async () => {
    const { host } = new URL(clouds.metadataUrl);
    const standby = await serve((_, response) =>
      response.writeHead(307, { location: `http://${host}/v1` }).end(),
    );
    onTestFinished(() => standby.close());
    const transit = `seal "transit" { address = "${standby.address}" key_name = "a" mount_path = "transit" }`;
    const { output } = await run({ stanza: transit });
    expect(output).toContain(`its seal needs ${host}, which is blocked`);
    expect(output).toContain(`add "${host}" to "drill.allow"`);
    expect((await run({ stanza: transit, allow: [host] })).output).toContain('Code: 404');
  });
});

describe('Google Cloud KMS', () => {
  const stanza =
    'seal "gcpckms" { project = "acme" region = "global" key_ring = "vault" crypto_key = "unseal" }';
  const machine = { GCE_METADATA_HOST: new URL(clouds.metadataUrl).host };
  const run = useCluster(stanza, machine);
  const { privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });
  const private_key = privateKey.export({ format: 'pem', type: 'pkcs8' });
  const files = {
    key: JSON.stringify({ type: 'service_account', client_email: 'drill@acme.test', private_key }),
  };

  it.each<[string, HostSetup]>([
    ['from-machine', { stanza, env: machine }],
    ['from-key-file', { stanza, env: { GOOGLE_APPLICATION_CREDENTIALS: 'key' }, files }],
  ])("drills on a stand-in for Google's KMS with the token %s", async (token, host) => {
    const result = await run(host);
    expect(result, result.output).toMatchObject({ ...RESTORED, credentials: [token] });
  });

  it('does not quote an invalid key file', async () => {
    const { output } = await run({ stanza, env: { GOOGLE_CREDENTIALS: 'key' }, files: { key: '{private' } });
    expect(output).toContain('no credentials for Google Cloud KMS: key: must be a service account key');
    expect(output).not.toContain('{private');
  });
});

describe('Azure Key Vault', () => {
  const stanza = 'seal "azurekeyvault" { vault_name = "acme" key_name = "unseal" }';
  const machine = { IDENTITY_ENDPOINT: `${clouds.metadataUrl}/azure`, IDENTITY_HEADER: 'header' };
  const run = useCluster(stanza, machine);
  const pod = { AZURE_TENANT_ID: 'tenant', AZURE_CLIENT_ID: 'client', AZURE_FEDERATED_TOKEN_FILE: 'jwt' };
  const clientSecret = 'tenant_id = "tenant" client_id = "client" client_secret = "long-lived-secret" }';

  it.each<[string, HostSetup]>([
    ['from-machine', { stanza, env: machine }],
    ['from-pod', { stanza, env: pod, files: { jwt: 'token' } }],
    ['from-client-secret', { stanza: stanza.replace('}', clientSecret) }],
  ])("drills on a stand-in for Azure's Key Vault with the token %s", async (token, host) => {
    const result = await run(host);
    expect(result, result.output).toMatchObject({ ...RESTORED, credentials: [token] });
  });
});
