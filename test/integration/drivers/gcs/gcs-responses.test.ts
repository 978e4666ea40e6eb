// Tests how the driver handles the error responses that others have reported from Google Cloud Storage. A
// fake server replays them.

import { beforeEach, expect, it, onTestFinished } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { probe } from '../../../../src/core/storage/probe.ts';
import type { Storage } from '../../../../src/core/storage/storage.ts';
import { type GcsStep, HostileGcs } from '../../../support/fakes/gcs/hostile-gcs.ts';
import { GCS_RESPONSES } from '../../../support/fixtures/responses/gcs.ts';
import { openStorage } from '../../../support/storage/open-storage.ts';
import { contentOf, KEY, keysOf, PREFIX, put } from '../../../support/storage/operations.ts';

type ResponseName = keyof typeof GCS_RESPONSES;

let google: HostileGcs;
let storage: Storage;

beforeEach(async () => {
  google = await HostileGcs.start();
  storage = openStorage({ kind: 'gcp', block: { bucket: 'bucket', endpoint: google.endpoint } });
  onTestFinished(() => storage.close());
  return () => google.close();
});

function replay(step: GcsStep, name: ResponseName): void {
  const { status, reason, message } = GCS_RESPONSES[name];
  google.inject(step, { kind: 'answer', status, reason, message });
}

function errorWith(code: string, name: ResponseName, advice: string) {
  const message = expect.stringContaining(GCS_RESPONSES[name].message.slice(-40));
  return { code, message, advice: expect.stringContaining(advice) };
}

it.each<[ResponseName, string]>([
  ['temporaryHold', 'release the hold'],
  ['eventBasedHold', 'release the hold'],
  ['retentionPolicy', 'when its lock expires'],
])('reports a deletion that %s prevents as locked', async (name, advice) => {
  replay('delete', name);
  await expect(storage.delete(KEY, NEVER_ABORTED)).rejects.toMatchObject(
    errorWith('storage_locked', name, advice),
  );
});

it('does not fail a check because the bucket keeps the probe', async () => {
  replay('delete', 'retentionPolicy');
  const result = await probe({ storage, prefix: PREFIX }, { name: 'probe' }, NEVER_ABORTED);
  expect(result).toMatchObject({ isLocked: true });
});

// Google can refuse an upload when it starts, or when it is complete.
it.each(
  (['open', 'end'] as const).flatMap((step): [ResponseName, GcsStep, string, string][] => [
    ['retentionPolicyOnUpload', step, 'storage_locked', 'lock'],
    ['kmsKeyDenied', step, 'storage_denied', 'gcloud storage service-agent'],
    ['requesterPays', step, 'storage_misconfigured', '"options.userProject"'],
    ['uniformAccess', step, 'storage_misconfigured', '"options.acl"'],
  ]),
)('reports %s at the step "%s" of an upload as %s', async (name, step, code, advice) => {
  replay(step, name);
  await expect(put(storage, 'snapshot')).rejects.toMatchObject(errorWith(code, name, advice));
});

it.each<[GcsStep, () => Promise<unknown>]>([
  ['list', () => keysOf(storage)],
  ['stat', () => storage.stat(KEY, NEVER_ABORTED)],
  ['read', () => contentOf(storage)],
  ['delete', () => storage.delete(KEY, NEVER_ABORTED)],
])('names the option for a requester pays bucket if "%s" fails', async (step, call) => {
  replay(step, 'requesterPays');
  const expected = errorWith('storage_misconfigured', 'requesterPays', '"options.userProject"');
  await expect(call()).rejects.toMatchObject(expected);
});

it('does not mistake a missing permission for a lock', async () => {
  const message = 'backup@acme.example does not have storage.objects.delete access to the object.';
  google.inject('delete', { kind: 'answer', status: 403, reason: 'forbidden', message });
  await expect(storage.delete(KEY, NEVER_ABORTED)).rejects.toMatchObject({ code: 'storage_denied' });
});
