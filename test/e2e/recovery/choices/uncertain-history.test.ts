// Tests histories in which the obvious version is the wrong one.

import { afterAll, beforeAll, expect, it } from 'vitest';
import { removeVault, startVault } from '../../../support/servers/vault/vault.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';
import { createEngineFixture, mountClock, printedCommands, readServerTime } from './engine-fixture.ts';

let node: VaultNode;

beforeAll(async () => {
  node = await startVault();
  await mountClock(node);
});

afterAll(() => node && removeVault(node));

it('needs a choice if max_versions has removed the versions around the chosen time', async () => {
  const { mount, host, put, served, recover, runPrinted } = await createEngineFixture(node);
  await node.write(`${mount}/metadata/db`, { max_versions: 2 });
  await put('db', 'first');
  await host.take();
  await put('db', 'wanted');
  const time = await readServerTime(node);
  for (const value of ['garbage', 'more garbage']) await put('db', value);

  const refused = await recover(`${mount}/db`, '--before', time);

  expect([refused.code, await served('db')]).toEqual([5, ['more garbage']]);
  expect(refused.problems[0]?.message).toContain('max_versions has removed them');
  expect((await runPrinted(printedCommands(refused)[0])).code).toBe(0);
  expect(await served('db')).toEqual(['first']);
});

it('keeps the expiry of a version that only a later snapshot has, in which it is deleted', async () => {
  const { mount, host, put, softDelete, send, served, recover } = await createEngineFixture(node);
  await host.take();
  await node.write(`${mount}/metadata/db`, { delete_version_after: '1h' });
  await put('db', 'temporary');
  const time = await readServerTime(node);
  await softDelete('db');
  await host.take();

  const output = await recover(`${mount}/`, '--before', time);

  expect([output.code, await served('db')]).toEqual([0, ['temporary']]);
  expect((await send('GET', `${mount}/data/db`)).json).toMatchObject({
    data: { metadata: { deletion_time: expect.stringMatching(/^\d{4}-/) } },
  });
});

it('lists both changes of a secret in a folder that was overwritten and then deleted', async () => {
  const { mount, host, put, softDelete, recover } = await createEngineFixture(node);
  await put('db', 'right');
  await host.take();
  await put('db', 'garbage');
  await readServerTime(node);
  await softDelete('db');

  const { problems } = await recover(`${mount}/`);

  expect(problems.filter(({ code }) => code).map(({ message }) => message)).toEqual([
    expect.stringContaining('1 secret deleted'),
    expect.stringContaining('1 secret overwritten'),
  ]);
});

it('needs a state to copy an unchanged secret to another path', async () => {
  const { mount, host, put, served, recover, runPrinted } = await createEngineFixture(node);
  await put('db', 'value');
  await host.take();

  const refused = await recover(`${mount}/db`, '--to', `${mount}/copy`);

  expect([refused.code, await served('copy')]).toEqual([5, [undefined]]);
  expect((await runPrinted(printedCommands(refused)[0])).code).toBe(0);
  expect(await served('copy')).toEqual(['value']);
});

it('asks again after a typo in the choice, without asking for the keys again', async () => {
  const { mount, host, put, purge, served, recoverInTerminal } = await createEngineFixture(node);
  await put('db', 'right');
  await host.take();
  await purge('db');

  const { questions } = await recoverInTerminal([`${mount}/`], ['11', '1', 'all']);

  expect([questions, await served('db')]).toEqual([['key', 'change', 'change', 'secrets'], ['right']]);
});
