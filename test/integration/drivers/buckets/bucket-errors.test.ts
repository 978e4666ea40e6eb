// Tests which error the drivers report for each error response of a cloud provider. A fake server responds.

import { expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import type { Storage } from '../../../../src/core/storage/storage.ts';
import type { ErrorCode } from '../../../../src/errors.ts';
import {
  closeConnection,
  hang,
  type Reply,
  respondWith,
  WebReceiver,
} from '../../../support/fakes/web-receiver.ts';
import { runInTestContext } from '../../../support/helpers/test-end.ts';
import { AZURITE_ACCOUNT, AZURITE_KEY } from '../../../support/servers/storage/azurite.ts';
import { s3Destination } from '../../../support/storage/buckets.ts';
import type { DestinationOptions } from '../../../support/storage/open-storage.ts';
import { contentOf, KEY, keysOf, put } from '../../../support/storage/operations.ts';
import { storageForTest } from '../../../support/storage/storage-for-test.ts';

const SECRET = 'aVerySecretKeyThatNobodyMaySee0123456789';

type Refuse = (status: number, name: string) => Reply;

const PROVIDERS = {
  s3: {
    destination: (endpoint: string): DestinationOptions =>
      s3Destination({ endpoint, accessKeyId: 'AKIA', secretAccessKey: SECRET }, 'bucket'),
    refuse: (status, name) =>
      respondWith(
        status,
        { 'content-type': 'application/xml' },
        `<Error><Code>${name}</Code><Message>no</Message></Error>`,
      ),
  },
  gcs: {
    destination: (endpoint: string): DestinationOptions => ({
      kind: 'gcp',
      block: { bucket: 'bucket', endpoint },
    }),
    refuse: (status, reason) =>
      respondWith(
        status,
        { 'content-type': 'application/json' },
        JSON.stringify({ error: { code: status, message: 'no', errors: [{ reason }] } }),
      ),
  },
  azure: {
    destination: (endpoint: string): DestinationOptions => ({
      kind: 'azure',
      block: { container_name: 'box', endpoint, account_name: AZURITE_ACCOUNT, account_key: AZURITE_KEY },
    }),
    refuse: (status, name) =>
      respondWith(
        status,
        { 'x-ms-error-code': name },
        `<Error><Code>${name}</Code><Message>no</Message></Error>`,
      ),
  },
} as const satisfies Record<string, { destination(endpoint: string): DestinationOptions; refuse: Refuse }>;

type ProviderName = keyof typeof PROVIDERS;

/** Opens a bucket whose server sends these replies in order, and then repeats the last one. */
async function openBucketWithReplies(kind: ProviderName, ...replies: readonly Reply[]): Promise<Storage> {
  const server = await WebReceiver.start();
  server.replies = replies;
  // The timeout is only short for a server that hangs, because a busy machine can need longer to load the
  // SDK.
  const idleMs = replies.includes(hang) ? 500 : 60_000;
  return storageForTest({ ...PROVIDERS[kind].destination(server.address), idleMs });
}

const CALLS = {
  list: (storage: Storage) => keysOf(storage),
  read: (storage: Storage) => contentOf(storage),
  stat: (storage: Storage) => storage.stat(KEY, NEVER_ABORTED),
  put: (storage: Storage) => put(storage, 'snapshot'),
  delete: (storage: Storage) => storage.delete(KEY, NEVER_ABORTED),
};

type ErrorCase = [ProviderName, keyof typeof CALLS, number, string, ErrorCode, RegExp];
const ANY_ADVICE = /./;

// These tests run concurrently, because the SDKs wait before they retry.
it.concurrent.for<ErrorCase>([
  ['s3', 'list', 404, 'NoSuchBucket', 'storage_misconfigured', /bucket/],
  ['s3', 'list', 301, 'PermanentRedirect', 'storage_misconfigured', /s3_region/],
  ['s3', 'list', 400, 'AuthorizationHeaderMalformed', 'storage_misconfigured', /s3_region/],
  ['s3', 'list', 403, 'AccessDenied', 'storage_denied', ANY_ADVICE],
  ['s3', 'list', 403, 'InvalidAccessKeyId', 'storage_login_failed', /credentials/],
  ['s3', 'list', 403, 'SignatureDoesNotMatch', 'storage_login_failed', /credentials/],
  ['s3', 'list', 403, 'RequestTimeTooSkewed', 'storage_login_failed', /clock/],
  ['s3', 'list', 400, 'ExpiredToken', 'storage_login_failed', /credentials/],
  ['s3', 'list', 503, 'SlowDown', 'storage_unavailable', ANY_ADVICE],
  ['s3', 'read', 403, 'InvalidObjectState', 'object_cold', /aws s3api restore-object/],
  ['s3', 'put', 501, 'NotImplemented', 'storage_misconfigured', /s3_options/],
  ['s3', 'put', 400, 'InvalidDigest', 'storage_mismatch', ANY_ADVICE],
  ['s3', 'put', 507, 'XMinioStorageFull', 'storage_no_space', ANY_ADVICE],
  ['gcs', 'list', 404, 'notFound', 'storage_misconfigured', /bucket/],
  ['gcs', 'list', 301, 'movedPermanently', 'storage_misconfigured', /^correct the settings/],
  ['gcs', 'list', 401, 'authError', 'storage_login_failed', /credentials/],
  ['gcs', 'list', 403, 'forbidden', 'storage_denied', ANY_ADVICE],
  ['gcs', 'list', 400, 'required', 'storage_misconfigured', ANY_ADVICE],
  ['gcs', 'list', 429, 'rateLimitExceeded', 'storage_unavailable', ANY_ADVICE],
  ['gcs', 'list', 503, 'backendError', 'storage_unavailable', ANY_ADVICE],
  ['gcs', 'put', 403, 'quotaExceeded', 'storage_no_space', ANY_ADVICE],
  ['gcs', 'put', 400, 'invalid', 'storage_misconfigured', ANY_ADVICE],
  ['gcs', 'delete', 403, 'retentionPolicyNotMet', 'storage_locked', ANY_ADVICE],
  ['azure', 'list', 404, 'ContainerNotFound', 'storage_misconfigured', /container/],
  ['azure', 'list', 403, 'AuthenticationFailed', 'storage_login_failed', /credentials/],
  [
    'azure',
    'list',
    403,
    'AuthorizationPermissionMismatch',
    'storage_denied',
    /^if you use a SAS, .*"rcwdl".*"cw".*"rl".* Otherwise, .*Data Contributor.*Data Reader/,
  ],
  ['azure', 'read', 409, 'BlobArchived', 'object_cold', ANY_ADVICE],
  ['azure', 'delete', 409, 'BlobImmutableDueToPolicy', 'storage_locked', ANY_ADVICE],
  ['azure', 'delete', 409, 'SnapshotsPresent', 'storage_locked', ANY_ADVICE],
])('%s, %s: reports %i %s as %s', ([kind, call, status, name, code, advice], context) =>
  runInTestContext(context, async () => {
    const refuse = PROVIDERS[kind].refuse(status, name);
    // `store()` first checks whether the object exists.
    const storage = await openBucketWithReplies(
      kind,
      ...(call === 'put' ? [respondWith(404), refuse] : [refuse]),
    );
    await expect(CALLS[call](storage)).rejects.toMatchObject({ code, advice: expect.stringMatching(advice) });
  }));

const REPLIES: Readonly<Record<string, Reply>> = {
  'does not respond': hang,
  'closes the connection': closeConnection,
  'returns the login page of a proxy': respondWith(
    200,
    { 'content-type': 'text/html' },
    '<html>Please log in</html>',
  ),
  redirects: respondWith(302, { location: 'http://127.0.0.1:1/' }),
};
const FAILURES = (Object.keys(PROVIDERS) as ProviderName[]).flatMap((kind) =>
  Object.entries(REPLIES).flatMap(([what, reply]) =>
    (['list', 'put'] as const).map((call) => ({ kind, what, reply, call })),
  ),
);

it.concurrent.for(FAILURES)('$kind, $call: reports a server that $what', ({ kind, reply, call }, context) =>
  runInTestContext(context, async () => {
    const error: unknown = await CALLS[call](await openBucketWithReplies(kind, reply)).catch(
      (thrown: unknown) => thrown,
    );
    expect(error).toMatchObject({
      code: expect.stringMatching(/^storage_(unavailable|misconfigured|failed)$/),
    });
    expect(String(error)).not.toContain(SECRET);
  }));
