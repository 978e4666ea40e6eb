// Tests that `recovered` means the same namespace, expiry and settings, and that `recover` refuses otherwise.

import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { Fields } from '../../../../src/base/fields.ts';
import {
  clusterNameOf,
  createRecoveryFixture,
  type RecoveryFixture,
  type RecoveryOutput,
  runSuggested,
} from '../../../support/fixtures/recovery-fixture.ts';
import { until } from '../../../support/helpers/wait.ts';
import { OPENBAO, TESTED_SERVER } from '../../../support/servers/install/binaries.ts';
import { removeVault, startVault } from '../../../support/servers/vault/vault.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';

const IS_OPENBAO = TESTED_SERVER === OPENBAO;
const KV_V2 = { type: 'kv', options: { version: '2' } };
const data = { password: 'old' };
const policy = 'path "a" { capabilities = ["read"] }';

let node: VaultNode;

beforeAll(async () => {
  node = await startVault({ extraConfig: 'raw_storage_endpoint = true' });
  await node.write('sys/mounts/secret', KV_V2);
  await node.write('sys/mounts/plain', { type: 'kv' });
});

afterAll(() => node && removeVault(node));

const remove = (path: string) => node.request('DELETE', path, undefined, node.rootToken);
const get = (path: string) => node.request('GET', path, undefined, node.rootToken);
const read = async (path: string) => (await get(path)).json.data as Fields | undefined;
const untilGone = (path: string) => until(`no ${path}`, async () => (await get(path)).status === 404);
const resultsOf = ({ rows }: RecoveryOutput) => rows.map(({ in_vault, result }) => `${in_vault}: ${result}`);

async function recover(fixture: RecoveryFixture, ...args: readonly string[]) {
  const flags = ['--json', '--yes', '--confirm', await clusterNameOf(node), '--config', fixture.config];
  return await fixture.call(['recover', ...args, ...flags]);
}

async function readExpiryMs(path: string): Promise<number> {
  const metadata = (await read(path))?.metadata as { readonly deletion_time: string };
  return Date.parse(metadata.deletion_time);
}

describe('a KV secret', () => {
  it('expires when it would have, and keeps its settings', async () => {
    const fixture = await createRecoveryFixture(node);
    await node.write('secret/metadata/lease', { delete_version_after: '1h' });
    await node.write('secret/data/lease', { data });
    const settings = {
      max_versions: 3,
      cas_required: true,
      ...(IS_OPENBAO && { metadata_cas_required: true }),
    };
    // This duration only applies to later versions.
    await node.write('secret/metadata/lease', { ...settings, delete_version_after: '5h' });
    const expiryMs = await readExpiryMs('secret/data/lease');
    await fixture.take();
    await remove('secret/metadata/lease');

    const output = await recover(fixture, 'secret/lease');

    expect(resultsOf(output), JSON.stringify(output)).toEqual(['missing: recovered']);
    expect(Math.abs((await readExpiryMs('secret/data/lease')) - expiryMs)).toBeLessThan(60_000);
    expect(await read('secret/metadata/lease')).toMatchObject({
      ...settings,
      delete_version_after: '5h0m0s',
    });
  });

  it('gets its settings back if it was created again with others', async () => {
    const fixture = await createRecoveryFixture(node);
    await node.write('secret/metadata/again', { custom_metadata: { owner: 'ada' } });
    await node.write('secret/data/again', { data });
    const snapshot = await fixture.take();
    await remove('secret/metadata/again');
    await node.write('secret/metadata/again', { delete_version_after: '1h', metadata_cas_required: true });
    await node.write('secret/data/again', { data });

    const output = await recover(fixture, 'secret/again', '--snapshot', snapshot);

    expect(resultsOf(output), JSON.stringify(output)).toEqual(['changed: recovered']);
    expect(output.problems[0]?.message).toMatch(/^its settings are replaced, too: .*delete_version_after/);
    expect(await read('secret/data/again')).toMatchObject({ data, metadata: { deletion_time: '' } });
    expect(await read('secret/metadata/again')).toMatchObject({
      custom_metadata: { owner: 'ada' },
      delete_version_after: '0s',
    });
  });

  it('stays away once it has expired, without failing its folder', async () => {
    const fixture = await createRecoveryFixture(node);
    await node.write('secret/metadata/brief/a', { delete_version_after: '3s' });
    for (const name of ['a', 'b']) await node.write(`secret/data/brief/${name}`, { data });
    const snapshot = await fixture.take();
    await untilGone('secret/data/brief/a');
    for (const name of ['a', 'b']) await remove(`secret/metadata/brief/${name}`);

    const named = await recover(fixture, 'secret/brief/a');
    expect(named).toMatchObject({ code: 5, problems: [{ message: expect.stringMatching(/^expired at /) }] });
    const { code, summary } = await recover(fixture, 'secret/brief/', '--snapshot', snapshot);
    expect([code, summary?.at(-1)]).toEqual([
      0,
      expect.stringMatching(/^1 secret recovered, 1 expired, 0 left, 0 failed /),
    ]);
    expect(await read('secret/metadata/brief?list=true')).toEqual({ keys: ['b'] });
  });

  it('is refused by an engine that would change its expiry or drop its settings', async () => {
    const fixture = await createRecoveryFixture(node);
    await node.write('sys/mounts/expiring', KV_V2);
    await node.write('expiring/config', { delete_version_after: '1h' });
    await node.write('secret/data/lasting', { data });
    await node.write('secret/metadata/lasting', { max_versions: 3 });
    const snapshot = await fixture.take();

    for (const [target, message] of [
      [
        'expiring/lasting',
        'would expire at another time, because of delete_version_after in expiring/config',
      ],
      ['plain/lasting', 'KV version 1 cannot keep its max_versions'],
    ] as const)
      expect(await recover(fixture, 'secret/lasting', '--snapshot', snapshot, '--to', target)).toMatchObject({
        code: 5,
        problems: [{ message }],
      });
    expect([await read('expiring/data/lasting'), await read('plain/lasting')]).toEqual([
      undefined,
      undefined,
    ]);
  });
});

it('refuses a policy with a setting from a future version', async () => {
  const fixture = await createRecoveryFixture(node);
  const stored = { Version: 2, Raw: policy, Type: 0, OnlyOnWeekdays: true, Unused: false };
  await node.write('sys/raw/sys/policy/future', { value: JSON.stringify(stored) });
  await fixture.take();
  await remove('sys/raw/sys/policy/future');

  expect(await recover(fixture, 'sys/policies/acl/future')).toMatchObject({
    code: 5,
    problems: [{ message: 'has settings that this version cannot recover: OnlyOnWeekdays' }],
  });
  expect(await read('sys/policies/acl/future')).toBeUndefined();
});

it('recovers the tuning of an engine', async () => {
  const fixture = await createRecoveryFixture(node);
  const config = {
    default_lease_ttl: '1h',
    force_no_cache: true,
    listing_visibility: 'unauth',
    audit_non_hmac_request_keys: ['a'],
    allowed_response_headers: ['X-A'],
    trim_request_trailing_slashes: true,
  };
  await node.write('sys/mounts/tuned', {
    ...KV_V2,
    description: 'ours',
    local: true,
    seal_wrap: true,
    config,
  });
  await node.write('tuned/data/a', { data });
  const { uuid, accessor, ...settings } = (await read('sys/mounts/tuned'))!;
  await fixture.take();
  await remove('sys/mounts/tuned');

  const output = await recover(fixture, 'tuned/');

  expect(resultsOf(output), JSON.stringify(output)).toEqual(['missing: recovered']);
  expect(await read('sys/mounts/tuned')).toMatchObject(settings);
});

// Vault's policies have no settings, and its community edition has no namespaces.
if (IS_OPENBAO)
  describe('on OpenBao', () => {
    it('recovers the expiration and settings of a deleted or overwritten policy', async () => {
      const fixture = await createRecoveryFixture(node);
      const path = 'sys/policies/acl/guest';
      const flags = {
        cas_required: true,
        allow_slashes_in_identity_templates: true,
        allow_wildcards_in_identity_templates: true,
      };
      await node.write(path, { policy, ttl: '1h', cas: -1, ...flags });
      const expected = { policy, expiration: (await read(path))?.expiration, ...flags };
      const snapshot = await fixture.take();

      await remove(path);
      expect(resultsOf(await recover(fixture, path))).toEqual(['missing: recovered']);
      expect(await read(path)).toMatchObject(expected);

      await node.write(path, { policy, cas: 1, cas_required: true });
      expect(resultsOf(await recover(fixture, path, '--snapshot', snapshot))).toEqual(['changed: recovered']);
      expect(await read(path)).toMatchObject(expected);
    });

    it('does not bring back an expired policy, not even from a snapshot in which it had no expiration', async () => {
      const fixture = await createRecoveryFixture(node);
      const path = 'sys/policies/acl/temporary/access';
      await node.write(path, { policy });
      await fixture.take();
      await node.write(path, { policy, ttl: '2s' });
      await fixture.take();
      await untilGone(path);

      const named = await recover(fixture, path);
      expect(named).toMatchObject({ code: 5, rows: [{ in_vault: 'expired', result: 'skipped' }] });
      const choices = await recover(fixture, 'sys/policies/acl/temporary/');
      expect((await runSuggested(fixture, choices)).code).toBe(0);
      expect(await read(path)).toBeUndefined();
    });

    it('never recovers from a deleted namespace into another one, and shows the way back', async () => {
      const fixture = await createRecoveryFixture(node);
      const createNamespaces = async () => {
        await node.write('sys/namespaces/team');
        await node.write('team/sys/namespaces/eu');
      };
      await createNamespaces();
      await node.write('team/eu/sys/mounts/kv', KV_V2);
      await node.write('team/eu/kv/data/db', { data });
      await fixture.take();
      for (const path of ['team/sys/namespaces/eu', 'sys/namespaces/team']) {
        await remove(path);
        await untilGone(path);
      }

      const fix =
        'create the namespace if it is missing: bao namespace create team; bao namespace create -namespace=team eu. ' +
        'Then write kv/ --namespace team/eu';
      const message = 'was in the namespace team/eu';
      expect(await recover(fixture, 'team/eu/kv/')).toMatchObject({ code: 5, problems: [{ message, fix }] });
      expect(await read('sys/mounts')).not.toHaveProperty(['team/eu/kv/']);

      await node.write('sys/mounts/team/eu/kv', KV_V2);
      await node.write('team/eu/kv/data/other', { data });
      expect(await recover(fixture, 'team/eu/kv/db')).toMatchObject({ code: 5, problems: [{ message }] });
      await remove('sys/mounts/team/eu/kv');

      await createNamespaces();
      // The administrator cannot read sys/namespaces, so only root learns that the namespace is back.
      expect(await recover(fixture, 'team/eu/kv/')).toMatchObject({ code: 5, problems: [{ message, fix }] });
      const args = ['recover', 'team/eu/kv/', '--json', '--config', fixture.config];
      expect(await fixture.call(args, { VAULT_TOKEN: node.rootToken })).toMatchObject({
        problems: [{ fix: 'write kv/ --namespace team/eu' }],
      });
      expect(resultsOf(await recover(fixture, 'kv/', '--namespace', 'team/eu'))).toEqual([
        'missing: recovered',
      ]);
      expect(await read('team/eu/kv/data/db')).toMatchObject({ data });
    });
  });
