// Tests the usual obstacles of a first setup in a cloud: proxies, metadata services, scopes and denials.

import google from 'google-auth-library';
import { describe, expect, it, vi } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { proveSafeguards } from '../../../../src/check/proofs/prove.ts';
import { probe } from '../../../../src/core/storage/probe.ts';
import { startConnectProxy } from '../../../support/fakes/gcs/connect-proxy.ts';
import { startProxiedGoogle } from '../../../support/fakes/gcs/proxied-google.ts';
import { TokenServer } from '../../../support/fakes/gcs/token-server.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';
import { serve } from '../../../support/helpers/serve.ts';
import { onTestFinished } from '../../../support/helpers/test-end.ts';
import { startProtectingAzure } from '../../../support/proxies/protecting-proxy.ts';
import { AZURITE_ACCOUNT, AZURITE_KEY, sharedAzurite } from '../../../support/servers/storage/azurite.ts';
import { KEY, PREFIX, put } from '../../../support/storage/operations.ts';
import { storageForTest } from '../../../support/storage/storage-for-test.ts';

/** Sets environment variables until the test ends, and hides the credential files of this machine. */
async function stubEnv(env: Readonly<Record<string, string>>): Promise<void> {
  vi.stubEnv('HOME', await scratchDirectory());
  for (const [name, value] of Object.entries(env)) vi.stubEnv(name, value);
  onTestFinished(() => void vi.unstubAllEnvs());
}

async function startServer(handle: Parameters<typeof serve>[0]): Promise<string> {
  const { address, close } = await serve(handle);
  onTestFinished(close);
  return address;
}

describe('S3', () => {
  const BUCKET = { s3_bucket: 'backups', access_key_id: 'id', secret_access_key: 'secret' };

  it.each([
    ['backups.localhost', []],
    ['localhost', []],
    ['other.localhost', ['backups.localhost:1']],
  ])('with NO_PROXY=%s, asks the proxy for %j', async (NO_PROXY, hosts) => {
    const proxy = await startConnectProxy({});
    const block = { ...BUCKET, s3_endpoint: 'https://localhost:1', s3_force_path_style: false };
    const storage = storageForTest({ kind: 'aws', block, env: { HTTPS_PROXY: proxy.address, NO_PROXY } });

    await expect(storage.stat(KEY, NEVER_ABORTED)).rejects.toMatchObject({ code: 'storage_unavailable' });

    expect([...new Set(proxy.requestedHosts)]).toEqual(hosts);
  });

  it('names the hop limit if the token of the metadata service never arrives', async () => {
    const address = await startServer(({ method }, outgoing) => {
      if (method === 'GET') outgoing.writeHead(401).end();
    });
    await stubEnv({ AWS_EC2_METADATA_SERVICE_ENDPOINT: address });
    const storage = storageForTest({ kind: 'aws', block: { s3_bucket: 'backups', s3_region: 'eu-west-3' } });

    await expect(storage.stat(KEY, NEVER_ABORTED)).rejects.toMatchObject({
      advice: expect.stringContaining('--http-put-response-hop-limit 2'),
    });
  });

  it('names the .env files of the daemon and of recoveries if it finds no credentials for AWS', async () => {
    await stubEnv({ AWS_EC2_METADATA_DISABLED: 'true' });
    const block = { s3_bucket: 'backups', s3_region: 'eu-west-3' };

    await expect(storageForTest({ kind: 'aws', block }).stat(KEY, NEVER_ABORTED)).rejects.toMatchObject({
      code: 'storage_login_failed',
      advice: expect.stringMatching(/snapshot\.env.*recovery\.env/),
    });
  });

  it('only asks for an access key if a service other than AWS has none', async () => {
    await stubEnv({ AWS_EC2_METADATA_DISABLED: 'true' });
    const block = { s3_bucket: 'backups', s3_endpoint: 'http://127.0.0.1:1' };

    await expect(storageForTest({ kind: 'aws', block }).stat(KEY, NEVER_ABORTED)).rejects.toMatchObject({
      code: 'storage_login_failed',
      advice: expect.stringMatching(/^set "access_key_id" and "secret_access_key" \(\S+\)$/),
    });
  });

  const denialOf = (action: string) => `User: backup is not authorized to perform: ${action} on resource: x`;

  it.each([
    [denialOf('s3:PutObjectRetention'), /^allow s3:PutObjectRetention /],
    [denialOf('s3:PutObject'), /^allow s3:PutObject /],
    [denialOf('kms:GenerateDataKey'), /^allow kms:GenerateDataKey /],
    [
      `${denialOf('s3:PutObject')} because this bucket has blocked upload requests that specify ` +
        'Server Side Encryption with Customer provided keys (SSE-C).',
      /BlockedEncryptionTypes/,
    ],
    ['Forbidden: Invalid signature', /^check this destination's credentials/],
    ['Access Denied.', /"s3_key_prefix".*s3:PutObjectRetention$/],
  ])('explains why the upload of a locked snapshot gets "%s"', async (message, advice) => {
    const s3_endpoint = await startServer((incoming, outgoing) => {
      incoming.resume();
      const body = `<Error><Code>AccessDenied</Code><Message>${message}</Message></Error>`;
      outgoing.writeHead(incoming.method === 'HEAD' ? 404 : 403).end(body);
    });
    const storage = storageForTest({ kind: 'aws', block: { ...BUCKET, s3_endpoint, s3_object_lock: '30d' } });

    await expect(put(storage, 'snapshot', { role: 'snapshot' })).rejects.toMatchObject({
      advice: expect.stringMatching(advice),
    });
  });
});

describe('Google Cloud Storage', () => {
  async function openWithMachineIdentity() {
    const { authority, proxy, google: service } = await startProxiedGoogle();
    const metadata = await TokenServer.start();
    await stubEnv({ GCE_METADATA_HOST: new URL(metadata.address).host });
    // The library would not probe the metadata service if this test runs on Google's hardware.
    google.gcpMetadata.setGCPResidency(false);
    const env = { HTTPS_PROXY: proxy.address };
    const storage = storageForTest({
      kind: 'gcp',
      block: { bucket: 'bucket' },
      caCert: authority.caFile,
      env,
    });
    onTestFinished(google.gcpMetadata.resetIsAvailableCache);
    return { storage, metadata, service };
  }

  it('logs in once the metadata service is up, although it was not at first', async () => {
    const { storage, metadata } = await openWithMachineIdentity();
    metadata.refusal = { status: 404, body: '' };
    await expect(storage.stat(KEY, NEVER_ABORTED)).rejects.toThrow('no credentials');

    metadata.refusal = undefined;

    expect(await storage.stat(KEY, NEVER_ABORTED)).toBeUndefined();
  });

  it('asks for the scope that can release a hold', async () => {
    const { storage, metadata } = await openWithMachineIdentity();
    await storage.stat(KEY, NEVER_ABORTED);
    expect(metadata.requests.at(-1)).toContain('devstorage.full_control');
  });

  it('tells a missing access scope from a missing permission', async () => {
    const { storage, service } = await openWithMachineIdentity();
    const message = 'Provided scope(s) are not authorized';
    service.inject('delete', { kind: 'answer', status: 403, reason: 'forbidden', message });
    await expect(storage.delete(KEY, NEVER_ABORTED)).rejects.toMatchObject({
      advice: expect.stringContaining('access scope "cloud-platform"'),
    });
  });
});

describe('Azure', () => {
  it('says which part of a SAS URL it needs, without printing the signature', async () => {
    const endpoint = await startServer((_, outgoing) => void outgoing.writeHead(403).end());
    const account_key = `${endpoint}/acme/snapshots?sp=rcwdl&sig=hunter2`;
    const block = { endpoint: `${endpoint}/acme`, container_name: 'snapshots', account_key };

    await expect(storageForTest({ kind: 'azure', block }).stat(KEY, NEVER_ABORTED)).rejects.toMatchObject({
      code: 'storage_misconfigured',
      message: expect.not.stringContaining('hunter2'),
      advice: 'keep only the part after the "?", and set "account_name" and "container_name"',
    });
  });

  const NOTE = { result: 'note', detail: expect.stringContaining('set "policyMode" to "Locked"') };

  it.each([
    [{}, [NOTE]],
    [{ policyMode: 'Unlocked' }, [NOTE]],
    [{ policyMode: 'Locked' }, []],
  ])('only notes that a policy can be removed if it is unlocked: %j', async (mode, notes) => {
    const azurite = await sharedAzurite();
    const { origin, pathname } = new URL(azurite.endpoint);
    const block = {
      endpoint: `${(await startProtectingAzure(origin, 'enforces')).address}${pathname}`,
      container_name: await azurite.newContainer(),
      account_name: AZURITE_ACCOUNT,
      account_key: AZURITE_KEY,
      options: { immutabilityPolicy: { expiriesOn: '2100-01-01T00:00:00Z', ...mode } },
    };
    const target = { storage: storageForTest({ kind: 'azure', block }), prefix: PREFIX };

    const access = await probe(target, { name: 'probe' }, NEVER_ABORTED);

    expect(await proveSafeguards(target, access, NEVER_ABORTED)).toMatchObject([{ result: 'ok' }, ...notes]);
  });
});
