// Tests that the errors of a destination contain no secrets, because they appear in logs, alerts and reports.

import { inspect } from 'node:util';
import { expect, it } from 'vitest';
import { toStorageError } from '../../../src/core/storage/errors.ts';
import { type Reply, respondWith, WebReceiver } from '../../support/fakes/web-receiver.ts';
import { type DestinationOptions, openStorage } from '../../support/storage/open-storage.ts';
import { contentOf, keysOf, put } from '../../support/storage/operations.ts';

const SECRET_KEY = 'wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY';
const ACCOUNT_KEY = Buffer.alloc(64, 'an account key').toString('base64');
const SAS =
  'sv=2026-02-06&ss=b&srt=sco&sp=rwdl&se=2027-01-01T00%3A00%3A00Z&sig=c2lnbmF0dXJlIG9mIHRoZSB0b2tlbg%3D%3D';

/** Returns the reply of a server or proxy that includes the whole request in its response. */
const echo =
  (type: string, render: (text: string) => string): Reply =>
  (outgoing) => {
    const { url, headers } = outgoing.req;
    const headerLines = Object.entries(headers).map(([name, value]) => `${name}: ${value}`);
    respondWith(403, { 'content-type': type }, render([url, ...headerLines].join('\n')))(outgoing);
  };
const asXml = echo('application/xml', (text) => {
  const escaped = text.replaceAll('&', '&amp;').replaceAll('<', '&lt;');
  return `<?xml version="1.0"?><Error><Code>AccessDenied</Code><Message>${escaped}</Message></Error>`;
});
const asJson = echo('application/json', (message) => JSON.stringify({ error: { code: 403, message } }));

const S3 = { s3_bucket: 'bucket', s3_region: 'eu-west-3', s3_force_path_style: true };
const S3_LOGIN = {
  access_key_id: 'AKIAIOSFODNN7EXAMPLE',
  secret_access_key: SECRET_KEY,
  session_token: `FwoGZXIvYXdz${SECRET_KEY}`,
};
const azure = (keys: object) => ({ kind: 'azure', block: { container_name: 'box', ...keys } }) as const;

it.each<[string, Reply, (endpoint: string) => DestinationOptions]>([
  ['S3', asXml, (s3_endpoint) => ({ kind: 'aws', block: { ...S3, ...S3_LOGIN, s3_endpoint } })],
  ['Azure, key', asXml, (endpoint) => azure({ endpoint, account_name: 'acme', account_key: ACCOUNT_KEY })],
  [
    'Azure, SAS',
    asXml,
    (endpoint) => azure({ account_key: `BlobEndpoint=${endpoint}/acme;SharedAccessSignature=${SAS}` }),
  ],
  ['Google', asJson, (endpoint) => ({ kind: 'gcp', block: { bucket: 'bucket', endpoint } })],
])('hides secrets from a server response that includes the request: %s', async (_, reply, destinationAt) => {
  const server = await WebReceiver.start();
  server.replies = [reply];
  const storage = openStorage(destinationAt(server.address));
  for (const call of [() => keysOf(storage), () => contentOf(storage), () => put(storage, 'x')]) {
    const error = await call().then(
      () => expect.fail('succeeded'),
      (thrown: unknown) => thrown,
    );
    const printedError = inspect(error, { depth: 20, showHidden: true });
    expect(printedError).toContain('storage_denied');
    const sentSecrets = server.received.flatMap(({ url, headers }) => [
      /sig=([^&]+)/.exec(url)?.[1],
      /(?:Signature=|SharedKey \w+:)(\S+)/.exec(headers.authorization ?? '')?.[1],
      headers['x-amz-security-token'],
    ]);
    for (const secret of [SECRET_KEY, ACCOUNT_KEY, ...sentSecrets].flatMap((value) => value ?? []))
      expect(printedError).not.toContain(secret);
  }
  storage.close();
});

it.each([
  ['a password in an address', 'cannot reach https://backup:hunter2@nas.example.com/x', 'hunter2'],
  ['a bearer token', 'Authorization: Bearer ya29.a0Af', 'ya29'],
  ['basic auth credentials', 'authorization: Basic YmFja3VwOmh1bnRlcjI=', 'YmFja3Vw'],
  ['a cookie', 'rejected Cookie: session=abc123; user=7', 'abc123'],
  ['an access key', 'The key AKIAIOSFODNN7EXAMPLE does not exist', 'AKIA'],
  ['a secret key', `SignatureDoesNotMatch for ${SECRET_KEY}`, 'K7MDENG'],
  ['an account key', `AccountName=acme;AccountKey=${ACCOUNT_KEY};`, ACCOUNT_KEY.slice(0, 20)],
  ['a shared access signature', `GET /box?${SAS} failed`, 'c2lnbmF0'],
  ['a signed URL', 'GET /b/o?X-Amz-Credential=AKIB%2F1&X-Amz-Signature=00ff failed', '00ff'],
  ['an SSE-C key', 'x-amz-server-side-encryption-customer-key: BwcHBwcHBwcH=', 'BwcH'],
  ['an upload session', 'PUT /upload?upload_id=ABPnzm failed', 'ABPnzm'],
  ['a Google token', '{"access_token":"ya29.short","expires_in":3600}', 'ya29'],
])('hides %s', (_, message, secret) => {
  const error = toStorageError(
    Object.assign(new Error(message), { code: 'Odd', config: { message } }),
    undefined,
  );
  expect(inspect(error, { depth: 20, showHidden: true })).not.toContain(secret);
});

it('translates an error code that is also a property of every object', () => {
  const error = { code: 'constructor', statusCode: 503 };
  expect(toStorageError(error, undefined)).toMatchObject({ code: 'storage_unavailable' });
});

it('keeps paths in messages', () => {
  const message =
    "EACCES: permission denied, open '/var/lib/vault-snapshotd/production/snapshots/.partial-vault-0-77'";
  expect(toStorageError(Object.assign(new Error(message), { code: 'EACCES' }), undefined).message).toBe(
    message,
  );
});
