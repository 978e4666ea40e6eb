// Tests recoveries of a cluster with auto-unseal whose KMS is unavailable. An emergency kit is a file that,
// together with the recovery keys, opens a snapshot without the KMS.

import { createReadStream } from 'node:fs';
import { readFile, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { Secret } from '../../../src/base/secret.ts';
import { verifyArchive } from '../../../src/core/snapshot/archive/archive.ts';
import { parseKit, replaceKms } from '../../../src/recovery/barrier/emergency-kit.ts';
import { type AutoUnsealed, startAutoUnsealed } from '../../e2e/recovery/auto-unsealed.ts';
import {
  clusterNameOf,
  createRecoveryFixture,
  mountSecret,
  type RecoveryFixture,
  runRestore,
  secretOf,
} from '../../support/fixtures/recovery-fixture.ts';
import { OPENBAO, TESTED_SERVER } from '../../support/servers/install/binaries.ts';
import { fillVault } from '../../support/servers/vault/vault-data.ts';
import { emptyVaultForTest } from '../../support/servers/vault/vault-for-test.ts';

let cluster: AutoUnsealed;

beforeAll(async () => {
  cluster = await startAutoUnsealed();
  await mountSecret(cluster.source);
});

afterAll(() => cluster?.remove());

/** Prepares a host that has the recovery keys and access to the KMS. */
async function prepareHost(): Promise<RecoveryFixture> {
  const { source, keys, sealFile: seal_file } = cluster;
  // Without `drill.server`, the program looks for the server binary in PATH.
  return await createRecoveryFixture(Object.assign(source, { keys }), {
    drill: { seal_file, server: undefined },
  });
}

async function createKit(fixture: RecoveryFixture, name: string): Promise<string> {
  const kit = join(fixture.directory, name);
  const clusterName = await clusterNameOf(cluster.source);
  const args = ['emergency-kit', kit, '--json', '--config', fixture.config];
  const created = await fixture.call(args, {}, async () => clusterName);
  expect(created, created.stderr).toMatchObject({ code: 0, problems: [] });
  expect(created.stderr).toContain('This file and 2 of 3 recovery keys open every snapshot');
  return kit;
}

it('opens a later, encrypted snapshot without the KMS, and bootstraps a cluster from it', async () => {
  const { source, keys } = cluster;
  const fixture = await prepareHost();
  await fixture.take();
  const kit = await createKit(fixture, 'kit.json');
  expect((await stat(kit)).mode & 0o777).toBe(0o600);
  const identity = join(fixture.directory, 'identity');
  const { stderr } = await fixture.call(['keygen', identity]);
  expect(stderr).toBe('');
  const [encrypt] = /age1\w+/.exec(await readFile(identity, 'utf8')) ?? [];
  const daemonConfig = join(fixture.directory, 'encrypting.json');
  await writeFile(daemonConfig, JSON.stringify({ base: join(fixture.directory, 'snapshot.json'), encrypt }), {
    mode: 0o600,
  });
  await source.write('app/secret', { value: 'later' });
  await source.write('sys/rotate');
  expect((await fixture.call(['--once', '--json', '--config', daemonConfig])).code).toBe(0);

  // This host has no access to the KMS.
  const emptyServer = await emptyVaultForTest({ nodeId: 'first' });
  const settings = { local_storage: { path: fixture.destination }, identity: { file: identity } };
  const host = await createRecoveryFixture(Object.assign(emptyServer, { keys }), settings);
  const call = (command: string, ...args: readonly string[]) =>
    host.call([command, '--json', '--config', host.config, ...args]);
  const refused = await call('bootstrap');
  expect(refused.code).toBe(5);
  expect(refused.problems[0]?.fix).toContain('add --keys FILE with the emergency kit');
  const drilled = await call('drill', '--without-kms', '--keys', kit);
  expect(drilled, drilled.stderr).toMatchObject({ code: 0, rows: [{ result: 'restored and read' }] });
  expect((await call('list')).summary?.[0]).toMatch(/^the emergency kit .* opens the latest snapshot$/);

  const restored = await call('bootstrap', '--keys', kit);
  expect(restored, restored.stderr).toMatchObject({ code: 0, rows: [{ result: 'restored' }] });
  emptyServer.adopt(source);
  expect(await secretOf(emptyServer)).toBe('later');
});

it('names the snapshot that it has opened with a new kit', async () => {
  const fixture = await prepareHost();
  const older = await fixture.take();
  await fixture.take();
  const kit = join(fixture.directory, 'kit.json');
  const args = ['emergency-kit', kit, '--json', '--config', fixture.config, '--snapshot', older];
  const { summary, stderr } = await fixture.call(args, {}, () => clusterNameOf(cluster.source));
  expect(summary, stderr).toEqual([expect.stringContaining(`Opened ${older} without the KMS.`)]);
});

it('needs a new kit after the root key was rotated, and the old one for older snapshots', async () => {
  const { source, keys } = cluster;
  const fixture = await prepareHost();
  const rotateRootKey = async () => {
    const path = TESTED_SERVER === OPENBAO ? 'sys/rotate/root' : 'sys/rekey';
    const rotation = await source.write(`${path}/init`, { secret_shares: 1, secret_threshold: 1 });
    const { nonce } = (rotation.data ?? rotation) as { readonly nonce: string };
    for (const key of keys.slice(0, 2)) await source.write(`${path}/update`, { key, nonce });
  };
  /** Returns the index of the kit that opens the snapshot. Rejects if none does. */
  const indexOfOpeningKit = async (snapshot: string, ...kits: readonly string[]) => {
    const summary = await verifyArchive(createReadStream(join(fixture.destination, snapshot)));
    const parsed = await Promise.all(kits.map(async (kit) => parseKit(await readFile(kit, 'utf8'), kit)!));
    const { kit } = replaceKms(summary, { keys: keys.map((key) => new Secret(key)), kits: parsed });
    return parsed.indexOf(kit!);
  };
  const older = await fixture.take();
  const oldKit = await createKit(fixture, 'former.json');
  await rotateRootKey();
  await rotateRootKey();
  const latest = await fixture.take();
  const { summary } = await fixture.call(['list', '--json', '--config', fixture.config]);
  expect(summary?.[0]).toMatch(/does not open the latest snapshot, because the root key was rotated/);
  await expect(indexOfOpeningKit(latest, oldKit)).rejects.toThrow('its keyring has another root key');

  const newKit = await createKit(fixture, 'current.json');
  expect(await indexOfOpeningKit(latest, oldKit, newKit)).toBe(1);
  expect(await indexOfOpeningKit(older, newKit, oldKit)).toBe(1);
});

it('changes nothing while the KMS is down, and restores the cluster when it is back', async () => {
  const { source, kms } = cluster;
  const fixture = await prepareHost();
  await fillVault(source, 2_000_000);
  await source.write('app/secret', { value: 'before' });
  await fixture.take();
  await source.write('app/secret', { value: 'after' });
  await kms.kill();
  const daemonConfig = join(fixture.directory, 'snapshot.json');
  const failed = await fixture.call(['--once', '--json', '--config', daemonConfig]);
  expect(failed.problems).toMatchObject([
    { message: 'Vault cannot use its KMS key (transit)', fix: expect.stringContaining('Do not restart') },
  ]);
  const name = await clusterNameOf(source);
  const refused = await runRestore(fixture, '--confirm', name);
  expect(refused.problems).toMatchObject([
    {
      message: expect.stringMatching(/KMS key.*nothing was changed$/),
      fix: expect.stringMatching(/^get the KMS back/),
    },
  ]);
  expect(await secretOf(source)).toBe('after');

  await kms.restart();
  const restored = await runRestore(fixture, '--confirm', name);
  expect(restored.code, restored.stderr).toBe(0);
  expect(await secretOf(source)).toBe('before');
});
