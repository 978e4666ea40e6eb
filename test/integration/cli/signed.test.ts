// Tests how far commands trust a stored snapshot whose manifest is unsigned or gone.

import { copyFile, readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { createSigningKey } from '../../support/catalog/program-host.ts';
import { initializedVaultEntries } from '../../support/fixtures/archive.ts';
import {
  type CliFixture,
  createCliFixture,
  nameHoursAgo,
  runJson,
  startFakeLeader,
  timeHoursAgo,
} from '../../support/fixtures/cli-fixture.ts';
import { ok, SEAL_STATUS } from '../../support/fixtures/vault-client-fixture.ts';
import { vaultForTest } from '../../support/servers/vault/vault-for-test.ts';

const manifestPath = ({ folderOf }: CliFixture, name: string) =>
  join(folderOf('local'), 'manifests', `${name}.json`);

describe.each(['with', 'without'])('verify %s a signing key', (key) => {
  it('fails for a snapshot that has lost its manifest, but not for one of an earlier backup tool', async () => {
    const { address: addr } = await startFakeLeader();
    const signing_key = key === 'with' ? await createSigningKey() : undefined;
    const fixture = await createCliFixture({ settings: { addr, signing_key } });
    await fixture.put(5, { lacksManifest: true });
    const name = String((await runJson(fixture, '--once')).rows[0]?.name);
    expect(await runJson(fixture, 'verify', '--all')).toMatchObject({ code: 0, problems: [] });

    await copyFile(join(fixture.folderOf('local'), nameHoursAgo(5)), join(fixture.folderOf('local'), name));
    await rm(manifestPath(fixture, name));
    await rm(join(fixture.home, 'state'), { recursive: true });
    const problems = [{ code: 'storage_mismatch', message: `${name}: has lost its manifest` }];
    expect(await runJson(fixture, 'verify', name)).toMatchObject({ code: 65, rows: [], problems });
    expect(await runJson(fixture, 'verify', '--all')).toMatchObject({
      code: 65,
      rows: [{ name: nameHoursAgo(5), result: 'intact, but without a manifest' }],
      problems,
    });
  });

  it('notes a missing snapshot only if it is newer than the verified one', async () => {
    const { address: addr } = await startFakeLeader();
    const signing_key = key === 'with' ? await createSigningKey() : undefined;
    const fixture = await createCliFixture({ settings: { addr, signing_key } });
    const take = async () => String((await runJson(fixture, '--once')).rows[0]?.name);
    const [first, second, latest] = [await take(), await take(), await take()];

    await rm(join(fixture.folderOf('local'), first));
    expect(await runJson(fixture, 'verify')).toMatchObject({ code: 0, problems: [] });
    await rm(join(fixture.folderOf('local'), latest));
    expect(await runJson(fixture, 'verify')).toMatchObject({
      code: 0,
      rows: [{ name: second }],
      problems: [{ destination: 'local', message: `a newer snapshot is missing: ${latest}` }],
    });
  });
});

describe('verify --sign', () => {
  it.each([
    { what: 'a lower raft index', options: { archive: { index: 7 } }, reason: 'it has raft index 7' },
    { what: 'another time', options: { archive: { writtenAt: timeHoursAgo(9) } }, reason: 'Vault wrote it' },
  ])('only signs a snapshot with $what if you name it', async ({ options, reason }) => {
    const fixture = await createCliFixture({ settings: { signing_key: await createSigningKey() } });
    const name = nameHoursAgo(0);
    await fixture.put(1);
    await fixture.put(0, options);

    const message = expect.stringMatching(`^${name}: not signed: .*${reason}`);
    expect(await runJson(fixture, 'verify', '--all', '--sign')).toMatchObject({
      code: 5,
      rows: [{ name: nameHoursAgo(1), signed: 'now' }],
      problems: [{ message, fix: expect.stringContaining(`vault-snapshotd verify ${name} --sign`) }],
    });
    expect(await readFile(manifestPath(fixture, name), 'utf8')).not.toContain('signature');

    expect(await runJson(fixture, 'verify', name, '--sign')).toMatchObject({
      code: 0,
      rows: [{ name, signed: 'now' }],
      problems: [{ message: expect.stringContaining(reason) }],
    });
    expect(await runJson(fixture, 'verify', '--all', '--sign')).toMatchObject({ code: 0, problems: [] });
  });

  it('does not sign a snapshot that is dated in the future', async () => {
    const fixture = await createCliFixture({ settings: { signing_key: await createSigningKey() } });
    await fixture.put(-5);
    expect(await runJson(fixture, 'verify', '--all', '--sign')).toMatchObject({
      code: 5,
      rows: [],
      problems: [{ message: `${nameHoursAgo(-5)}: not signed: is dated in the future` }],
    });
  });

  it('compares a snapshot with those at the other destinations', async () => {
    const settings = { signing_key: await createSigningKey() };
    const fixture = await createCliFixture({ destinations: ['a', 'b'], settings });
    await fixture.put(1, { at: ['a'] });
    await fixture.put(0, { at: ['b'], archive: { index: 7 } });
    const output = await runJson(fixture, 'verify', '--all', '--sign', '--destination', 'b');
    expect(output).toMatchObject({ code: 5, rows: [] });
  });
});

it.each([
  { manifest: { raft_index: 7 }, reason: 'raft_index does not match the manifest' },
  { manifest: { product: 'openbao' }, reason: 'the snapshot is from openbao' },
  { manifest: { server_version: '99.0.0' }, reason: 'the snapshot is from 99.0.0' },
] as const)('lets an unsigned manifest refuse a named snapshot: $reason', async ({ manifest, reason }) => {
  const { address: addr } = await startFakeLeader({
    'sys/seal-status': ok({ ...SEAL_STATUS, initialized: false, sealed: true }),
    'sys/health': ok({ initialized: false, sealed: true, standby: true, version: '1.21.0' }),
  });
  const fixture = await createCliFixture({ settings: { addr } });
  await fixture.put(0, { manifest });
  for (const signing_key of [undefined, await createSigningKey()]) {
    await fixture.configure({ signing_key });
    const { stdout, stderr } = await fixture.call(['bootstrap', '--dry-run', '--snapshot', nameHoursAgo(0)]);
    expect(stdout + stderr, signing_key ? 'with a key' : 'without a key').toContain(reason);
  }
});

it('warns of an unsigned snapshot, whether you give its name or its path', async () => {
  const { address: addr } = await startFakeLeader({
    'sys/seal-status': ok({ ...SEAL_STATUS, initialized: false, sealed: true }),
    'sys/health': ok({ initialized: false, sealed: true, standby: true, version: '1.21.0' }),
  });
  const fixture = await createCliFixture({ settings: { addr, signing_key: await createSigningKey() } });
  await fixture.put(0);
  for (const snapshot of [nameHoursAgo(0), join(fixture.folderOf('local'), nameHoursAgo(0))]) {
    const { stderr } = await fixture.call(['bootstrap', '--dry-run', '--snapshot', snapshot]);
    expect(stderr, snapshot).toContain('has no valid signature, so it might have been replaced');
  }
});

describe('with an unsigned manifest and a seal that the archive hides', () => {
  async function expectRefusal(command: string, addr: string, VAULT_TOKEN: string, reason: string) {
    const fixture = await createCliFixture({ settings: { addr } });
    const entries = initializedVaultEntries().map((entry) =>
      entry.key === 'core/seal-config' ? { ...entry, value: 'encrypted' } : entry,
    );
    await fixture.put(0, { archive: { entries }, manifest: { seal_type: 'awskms' } });
    for (const signing_key of [undefined, await createSigningKey()]) {
      await fixture.configure({ signing_key });
      const args = [command, '--dry-run', '--snapshot', nameHoursAgo(0)];
      const { stdout, stderr } = await fixture.call(args, { env: { VAULT_TOKEN } });
      expect(stdout + stderr, signing_key ? 'with a key' : 'without a key').toContain(reason);
    }
  }

  it('refuses a bootstrap with another KMS', async () => {
    const { address } = await startFakeLeader({
      'sys/seal-status': ok({ ...SEAL_STATUS, type: 'gcpckms', initialized: false, sealed: true }),
      'sys/health': ok({ initialized: false, sealed: true, standby: true, version: '1.21.0' }),
    });
    await expectRefusal('bootstrap', address, '', 'the snapshot needs awskms');
  });

  it('refuses a restore into a cluster with Shamir keys', async () => {
    const { address, rootToken } = await vaultForTest();
    await expectRefusal('restore', address, rootToken, 'the snapshot needs the seal "awskms"');
  });
});
