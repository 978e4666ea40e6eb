// Tests that `recover` uses the versions that Vault still has, for which a single secret needs no keys.

import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { TESTED_PROGRAM } from '../../../support/servers/install/binaries.ts';
import { removeVault, startVault } from '../../../support/servers/vault/vault.ts';
import { createToken } from '../../../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';
import { createEngineFixture, mountClock, readServerTime } from './engine-fixture.ts';

let node: VaultNode;

beforeAll(async () => {
  node = await startVault();
  await mountClock(node);
});

afterAll(() => node && removeVault(node));

const now = () => readServerTime(node);

describe('a deleted secret', () => {
  async function deleteSecret() {
    const fixture = await createEngineFixture(node);
    for (const value of ['old', 'new']) await fixture.put('db', value);
    await fixture.softDelete('db');
    return fixture;
  }

  it('is undeleted after one question, without keys or snapshots', async () => {
    const { mount, send, served, recoverInTerminal } = await deleteSecret();

    const { code, questions } = await recoverInTerminal([`${mount}/db`], ['y']);

    expect([code, questions, await served('db')]).toEqual([0, ['write'], ['new']]);
    expect((await send('GET', `${mount}/metadata/db`)).json.data).toMatchObject({ current_version: 2 });
  });

  it('stays deleted without a confirmation, and in a dry run', async () => {
    const { mount, served, recoverInTerminal, recoverWithoutKeys } = await deleteSecret();

    const declined = await recoverInTerminal([`${mount}/db`], ['n']);
    const planned = await recoverWithoutKeys([`${mount}/db`, '--dry-run']);

    expect([declined.code, planned.code, await served('db')]).toEqual([5, 0, [undefined]]);
  });

  it('gets the command for Vault if the token cannot undelete it', async () => {
    const { mount, served, recoverWithoutKeys } = await deleteSecret();
    const rules = `path "${mount}/data/*" { capabilities = ["create", "read", "update"] }
      path "${mount}/metadata/*" { capabilities = ["read", "list"] }`;

    const refused = await recoverWithoutKeys([`${mount}/db`], await createToken(node, {}, rules, 'writer'));

    const command = `${TESTED_PROGRAM} kv undelete -mount=${mount} -versions=2 db`;
    expect(refused).toMatchObject({ code: 5, problems: [{ fix: expect.stringContaining(command) }] });
    expect(await served('db')).toEqual([undefined]);
  });

  it('is not undeleted if another version was written before the confirmation', async () => {
    const { mount, host, put, send, served } = await deleteSecret();

    const { code } = await host.call(['recover', `${mount}/db`, '--config', host.config], {}, async () => {
      await put('db', 'from a client');
      return 'y';
    });

    expect([code, await served('db')]).toEqual([5, ['from a client']]);
    expect((await send('GET', `${mount}/data/db?version=2`)).status).toBe(404);
  });

  it('is not undeleted if that would postpone its expiry, but comes back from a snapshot', async () => {
    const { mount, host, put, softDelete, served, recover } = await createEngineFixture(node);
    await node.write(`${mount}/metadata/db`, { delete_version_after: '1h' });
    await put('db', 'value');
    const snapshot = await host.take();
    await softDelete('db');

    const refused = await recover(`${mount}/db`);
    expect([refused.code, await served('db')]).toEqual([5, [undefined]]);
    expect(refused.problems[0]?.message).toContain('delete_version_after');

    const { code } = await recover(`${mount}/db`, '--snapshot', snapshot);
    expect([code, await served('db')]).toEqual([0, ['value']]);
  });
});

it('writes the version from a time again without keys, and changes nothing the second time', async () => {
  const { mount, host, send, put, served, recoverWithoutKeys } = await createEngineFixture(node);
  await put('db', 'first');
  await host.take();
  await put('db', 'second');
  const args = [`${mount}/db`, '--before', await now()];
  await put('db', 'third');
  await host.take();

  const codes = [(await recoverWithoutKeys(args)).code, (await recoverWithoutKeys(args)).code];

  expect([codes, await served('db')]).toEqual([[0, 0], ['second']]);
  expect((await send('GET', `${mount}/metadata/db`)).json.data).toMatchObject({ current_version: 4 });
});

it('never brings back a version that has expired', async () => {
  const { mount, host, put, served, recover } = await createEngineFixture(node);
  await node.write(`${mount}/metadata/own`, { delete_version_after: '2s' });
  await put('own', 'value');
  await node.write(`${mount}/config`, { delete_version_after: '2s' });
  await put('inherited', 'value');
  const snapshot = await host.take();
  const time = await now();
  await node.until('the expiry', async () => (await served('inherited'))[0] === undefined);

  for (const flags of [[], ['--before', time], ['--snapshot', snapshot]])
    for (const path of ['own', 'inherited', '']) {
      await recover(`${mount}/${path}`, ...flags);
      expect(await served('own', 'inherited'), `${path} ${flags}`).toEqual([undefined, undefined]);
    }
  expect(await recover(`${mount}/own`)).toMatchObject({
    code: 5,
    problems: [{ message: expect.stringContaining('expired') }],
  });
});
