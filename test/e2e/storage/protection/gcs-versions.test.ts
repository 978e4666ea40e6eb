// Tests the recovery of deleted and replaced snapshots from a bucket with versioning, on fake-gcs-server.

import { expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { objectKey } from '../../../../src/base/object-key.ts';
import {
  createProgramFixture,
  sharedVault,
  takeSnapshots,
} from '../../../support/fixtures/program-fixture.ts';
import { runProgram } from '../../../support/program/program.ts';
import { sharedFakeGcs } from '../../../support/servers/storage/fake-gcs.ts';
import { newBucket } from '../../../support/storage/buckets.ts';
import { put } from '../../../support/storage/operations.ts';
import { storageForTest } from '../../../support/storage/storage-for-test.ts';

interface ListOutput {
  readonly rows: readonly { readonly name: string; readonly state: string }[];
}

const { vault, role } = await sharedVault();

it('lists and restores snapshots that an attacker has deleted or replaced in Google Cloud Storage', async () => {
  const server = await sharedFakeGcs();
  const bucket = newBucket();
  await server.createBucket(bucket, { hasVersions: true });
  const google_storage = { bucket, endpoint: server.endpoint };
  const fixture = await createProgramFixture(vault.address, role, {
    local_storage: undefined,
    google_storage,
  });
  const configArgs = ['--config', fixture.config];
  const list = async (...flags: readonly string[]) => {
    const { stdout } = await runProgram(['list', '--json', ...flags, ...configArgs]);
    return (JSON.parse(stdout) as ListOutput).rows;
  };
  await takeSnapshots(fixture, 2);
  const before = await list();
  expect(before.map(({ state }) => state)).toEqual(['verified', 'verified']);

  const [replaced = '', deleted = ''] = before.map(({ name }) => name);
  const attacker = storageForTest({ kind: 'gcp', block: google_storage });
  for (const key of [deleted, `manifests/${deleted}.json`])
    await attacker.delete(objectKey(key), NEVER_ABORTED);
  await put(attacker, 'give me money', { key: objectKey(replaced), replaces: true });
  expect((await list()).map(({ state }) => state)).not.toContain('verified');
  // The failed verification marks the attacker's version as damaged.
  expect(await runProgram(['verify', replaced, ...configArgs])).toMatchObject({ code: 65 });
  expect(await list('--deleted')).toEqual([
    { ...before[0], now: 'replaced' },
    { ...before[1], now: 'deleted' },
  ]);

  for (const name of [deleted, replaced]) {
    const args = ['restore', '--dry-run', '--snapshot', name, ...configArgs];
    const restored = await runProgram(args, { VAULT_TOKEN: vault.rootToken });
    expect(restored).toMatchObject({ code: 0, stdout: expect.stringContaining(name) });
  }
});
