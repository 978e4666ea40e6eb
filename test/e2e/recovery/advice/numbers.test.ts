// Both versions of KV store a number as it was written. Version 1 also serves it like that, but version 2 serves
// the nearest 64-bit float.

import { afterAll, beforeAll, expect, it } from 'vitest';
import { createRecoveryFixture, type RecoveryFixture } from '../../../support/fixtures/recovery-fixture.ts';
import { removeVault, startVault } from '../../../support/servers/vault/vault.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';

const NUMBERS = '{"id":12345678901234567890123,"list":[1e3,-0,{"price":1.10}],"ratio":1.0}';

let node: VaultNode;

beforeAll(async () => {
  node = await startVault();
  await node.write('sys/mounts/secret', { type: 'kv', options: { version: '2' } });
  await node.write('sys/mounts/plain', { type: 'kv' });
});

afterAll(() => node && removeVault(node));

const send = (method: string, path: string) => node.request(method, path, undefined, node.rootToken);

/** Sends the JSON as text, because JavaScript would change its numbers. */
async function write(path: string, body: string): Promise<void> {
  const headers = { 'x-vault-token': node.rootToken };
  const response = await fetch(`${node.address}/v1/${path}`, { method: 'POST', headers, body });
  expect(response.ok, await response.text()).toBe(true);
}

async function recover(fixture: RecoveryFixture, ...args: readonly string[]) {
  const { rows } = await fixture.call(['recover', ...args, '--json', '--yes', '--config', fixture.config]);
  return rows.map(({ in_vault, result }) => `${in_vault}: ${result}`);
}

it('recovers numbers that KV version 2 serves in another form, and keeps all their digits', async () => {
  const fixture = await createRecoveryFixture(node);
  await write('secret/data/numbers', `{"data":${NUMBERS}}`);
  const snapshot = await fixture.take();
  await send('DELETE', 'secret/metadata/numbers');

  expect(await recover(fixture, 'secret/numbers')).toEqual(['missing: recovered']);
  expect(await recover(fixture, 'secret/numbers', '--snapshot', snapshot)).toEqual(['same: skipped']);

  // A copy in KV version 1 shows what the recovery has stored.
  await recover(fixture, 'secret/numbers', '--snapshot', await fixture.take(), '--to', 'plain/copy');
  expect((await send('GET', 'plain/copy')).text).toContain(NUMBERS);
});

it.each([
  ['plain/id', 'plain/id', '{"id":9007199254740993}', '{"id":9007199254740992}'],
  ['secret/ratio', 'secret/data/ratio', '{"data":{"a":1.0}}', '{"data":{"a":1.0000000000000002}}'],
  ['secret/text', 'secret/data/text', '{"data":{"a":1.0}}', '{"data":{"a":"1.0"}}'],
])('notices that a number in %s has changed', async (path, apiPath, before, after) => {
  const fixture = await createRecoveryFixture(node);
  await write(apiPath, before);
  const snapshot = await fixture.take();
  await write(apiPath, after);

  expect(await recover(fixture, path, '--snapshot', snapshot)).toEqual(['changed: recovered']);
});
