// Tests that a recovery writes the latest data or nothing, judged by what Vault serves afterwards.
// test/endurance/recovery/ does the same with random histories.

import { readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { fieldOf } from '../../../../src/base/fields.ts';
import {
  clusterNameOf,
  createRecoveryFixture,
  runRestore,
  runSuggested,
} from '../../../support/fixtures/recovery-fixture.ts';
import { passThrough } from '../../../support/proxies/proxy.ts';
import { proxyForTest } from '../../../support/proxies/proxy-for-test.ts';
import { removeVault, startVault } from '../../../support/servers/vault/vault.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';

let node: VaultNode;
let clusterName: string;
let engineCount = 0;

beforeAll(async () => {
  node = await startVault();
  clusterName = await clusterNameOf(node);
});

afterAll(() => node && removeVault(node));

const send = (method: string, path: string) => node.request(method, path, undefined, node.rootToken);

/** Enables a new secrets engine, and creates a host that takes snapshots. */
async function createFixture(type: 'kv-v2' | 'kv' | 'transit' = 'kv-v2', settings = {}) {
  const mount = `engine-${++engineCount}`;
  await node.write(`sys/mounts/${mount}`, { type });
  const host = await createRecoveryFixture(node, settings);
  const isVersioned = type === 'kv-v2';
  const args = ['recover', '--json', '--config', host.config];
  return {
    mount,
    host,
    put: (name: string, value: string, engine = mount) =>
      isVersioned
        ? node.write(`${engine}/data/${name}`, { data: { value } })
        : node.write(`${engine}/${name}`, { value }),
    erase: (name: string, engine = mount) =>
      send('DELETE', `${engine}/${isVersioned ? 'metadata/' : ''}${name}`),
    async served(name: string, engine = mount) {
      const { data } = (await send('GET', `${engine}/${isVersioned ? 'data/' : ''}${name}`)).json;
      return fieldOf(isVersioned ? fieldOf(data, 'data') : data, 'value');
    },
    recover: (...words: string[]) => host.call([...args, '--yes', '--confirm', clusterName, ...words]),
    recoverInTerminal: (path: string, answers: string[]) =>
      host.call([...args, path], {}, async () => answers.shift() ?? ''),
  };
}

async function moveEngine(from: string, to: string): Promise<void> {
  const id = fieldOf((await node.write('sys/remount', { from, to })).data, 'migration_id');
  await node.until('the move', async () =>
    (await send('GET', `sys/remount/status/${id}`)).text.includes('success'),
  );
}

describe('a destroyed version', () => {
  it('comes back from the snapshot that still has it, with its number and time, and only once', async () => {
    const { mount, host, put, served, recover } = await createFixture();
    await put('db', 'old');
    const written = new Date(String(fieldOf((await put('db', 'new')).data, 'created_time'))).toISOString();
    await host.take();
    await node.write(`${mount}/destroy/db`, { versions: [2] });
    await host.take();

    const plan = await recover(`${mount}/db`, '--dry-run');
    const result = await recover(`${mount}/db`);

    expect(await served('db')).toBe('new');
    for (const output of [plan, result])
      expect(output).toMatchObject({ code: 0, rows: [{ version: 2, written }] });
    expect(await recover(`${mount}/db`)).toMatchObject({ code: 5, rows: [{ result: 'needs a choice' }] });
    expect((await send('GET', `${mount}/metadata/db`)).json.data).toMatchObject({ current_version: 3 });
  });

  it.each([
    'Vault',
    'a snapshot',
  ])('that only %s knows of is not replaced by the previous one without a choice', async (witness) => {
    const { mount, host, put, erase, served, recover } = await createFixture();
    await put('db', 'old');
    if (witness === 'Vault') await host.take();
    await put('db', 'new');
    await node.write(`${mount}/destroy/db`, { versions: [2] });
    if (witness === 'a snapshot') {
      await host.take();
      await erase('db');
    }

    const refused = await recover(`${mount}/db`);

    expect([refused.code, await served('db')]).toEqual([5, undefined]);
    expect(refused.problems[0]?.message).toContain('but the last one was version 2');
    expect(await runSuggested(host, refused)).toMatchObject({ code: 0, rows: [{ version: 1 }] });
    expect(await served('db')).toBe('old');
  });
});

const FAULTS: Readonly<Record<string, (snapshot: string, manifest: string) => Promise<unknown>>> = {
  'is damaged': async (snapshot) => await writeFile(snapshot, (await readFile(snapshot)).reverse()),
  'is truncated': (snapshot) => writeFile(snapshot, 'short'),
  'is missing': (snapshot, manifest) => Promise.all([rm(snapshot), rm(manifest)]),
  'has no manifest': (_, manifest) => rm(manifest),
};

describe.each(Object.entries(FAULTS))('if the snapshot with the last value %s', (_, breakFiles) => {
  async function loseSnapshot() {
    const fixture = await createFixture();
    const { host, put } = fixture;
    await put('db', 'old');
    await host.take();
    await put('db', 'new');
    const name = await host.take();
    await breakFiles(join(host.destination, name), join(host.destination, 'manifests', `${name}.json`));
    return { ...fixture, name };
  }

  it.each(['secret', 'folder', 'engine'])('an older %s needs a choice', async (wanted) => {
    const { mount, host, name, erase, served, recover } = await loseSnapshot();
    await (wanted === 'engine' ? send('DELETE', `sys/mounts/${mount}`) : erase('db'));
    // This run can exit with an error, because it notices the fault.
    await host.call(['--once', '--config', join(host.directory, 'snapshot.json')]);

    const output = await recover(wanted === 'secret' ? `${mount}/db` : `${mount}/`);
    const refused = wanted === 'folder' ? await runSuggested(host, output) : output;

    expect([refused.code, await served('db')], refused.stderr).toEqual([5, undefined]);
    expect(refused.problems[0]?.message).toContain(name);
    expect((await runSuggested(host, refused)).code).toBe(0);
    expect(await served('db')).toBe('old');
  });

  it('restore refuses, and --versions names that snapshot', async () => {
    const { mount, host, name, served, recover } = await loseSnapshot();
    const refused = await runRestore(host, '--confirm', clusterName);
    expect([refused.code, await served('db')]).toEqual([5, 'new']);
    expect((await recover(`${mount}/db`, '--versions')).problems[0]?.message).toContain(name);
  });
});

it('only refuses the path that might be outdated, and suggests a command for that path alone', async () => {
  const { mount, host, put, erase, served, recover } = await createFixture();
  for (const name of ['db', 'api']) await put(name, 'old');
  await host.take();
  const damaged = await host.take();
  await erase('db');
  await put('api', 'new');
  await host.take();
  await erase('api');
  await writeFile(join(host.destination, damaged), 'short');

  const refused = await recover(`${mount}/api`, `${mount}/db`);
  expect([refused.code, await served('api'), await served('db')]).toEqual([5, 'new', undefined]);

  await runSuggested(host, refused);
  expect([await served('api'), await served('db')]).toEqual(['new', 'old']);
});

it('only overwrites a newer value in Vault after an answer in a terminal, not with --yes', async () => {
  const { mount, host, put, served, recover, recoverInTerminal } = await createFixture();
  await put('db', 'old');
  await host.take();
  await put('db', 'new');
  expect([(await recover(`${mount}/db`)).code, await served('db')]).toEqual([5, 'new']);
  expect([(await recoverInTerminal(`${mount}/db`, ['1', 'y'])).code, await served('db')]).toEqual([0, 'old']);
});

it('finds the last value in the safety snapshot of a restore', async () => {
  const { mount, host, put, served, recover } = await createFixture('kv');
  const empty = await host.take();
  await put('db', 'old');
  await host.take();
  await put('db', 'new');
  expect((await runRestore(host, '--confirm', clusterName, '--snapshot', empty)).code).toBe(0);

  expect([(await recover(`${mount}/db`)).code, await served('db')]).toEqual([0, 'new']);
  expect((await recover(`${mount}/db`, '--versions')).rows).toHaveLength(2);
});

it.each([
  'the list of changes',
  '--versions',
])('finds a value that a restore has rolled back in %s', async (list) => {
  const { mount, host, put, served, recover } = await createFixture();
  await put('db', 'old');
  await host.take();
  await put('db', 'new');
  expect((await runRestore(host, '--confirm', clusterName)).code).toBe(0);

  if (list === '--versions') {
    const { rows } = await recover(`${mount}/db`, '--versions');
    await recover(`${mount}/db`, '--snapshot', String(rows.find(({ version }) => version === 2)?.name));
  } else await runSuggested(host, await recover(`${mount}/db`));

  expect(await served('db')).toBe('new');
});

it('does not take a snapshot that is stored during the command for one on another node', async () => {
  const canary = 'birds/canary';
  await node.write('sys/mounts/birds', { type: 'kv' });
  const proxy = await proxyForTest(node.address, async (exchange) => {
    if (exchange.path === `/v1/${canary}-latest`) await host.take();
    await passThrough(exchange);
  });
  const { mount, host, put, erase, served, recover } = await createFixture('kv', {
    canary,
    addr: proxy.address,
  });
  await put('db', 'new');
  await host.take();
  await erase('db');
  expect([(await recover(`${mount}/db`)).code, await served('db')]).toEqual([0, 'new']);
});

describe('a folder', () => {
  it('from a chosen snapshot leaves a newer version alone that Vault can undelete', async () => {
    const { mount, host, put, served, recover } = await createFixture();
    await put('db', 'old');
    await host.take();
    const before = String(fieldOf((await put('db', 'new')).data, 'created_time'));
    await send('DELETE', `${mount}/data/db`);

    const { problems } = await recover(`${mount}/`, '--before', before);

    expect(await served('db')).toBeUndefined();
    expect(problems).toMatchObject([{ fix: expect.stringContaining('recovering this path without a time') }]);
    expect([(await recover(`${mount}/db`)).code, await served('db')]).toEqual([0, 'new']);
  });

  it.each([
    ['an old', 0],
    ['the latest', 1],
  ])('that seems complete names %s snapshot that is damaged', async (_, index) => {
    const { mount, host, put, recover } = await createFixture();
    await put('db', 'value');
    const damaged = [await host.take(), await host.take()][index]!;
    await writeFile(join(host.destination, damaged), 'short');
    expect(await recover(`${mount}/`)).toMatchObject({
      code: 5,
      problems: [{ message: expect.stringContaining(damaged) }, { message: 'metadata was not compared' }],
    });
  });
});

describe('an engine that was moved', () => {
  it('has its earlier secrets under the new path, which the old path points to', async () => {
    const { mount, host, put, erase, served, recover } = await createFixture();
    const moved = `${mount}-moved`;
    await put('db', 'value');
    await host.take();
    await erase('db');
    await moveEngine(mount, moved);

    expect([(await recover(`${moved}/db`)).code, await served('db', moved)]).toEqual([0, 'value']);
    expect((await recover(`${moved}/db`, '--versions')).rows).toMatchObject([{ path: `${moved}/db` }]);
    expect((await recover(`${mount}/`)).problems).toMatchObject([{ fix: `write ${moved}/` }]);
  });

  it('to the path of a disabled one only gets a secret from that one by choice', async () => {
    const { mount, host, put, served, recover } = await createFixture();
    await put('db', 'old');
    await host.take();
    await put('db', 'new');
    const { mount: successor } = await createFixture();
    const name = await host.take();
    await send('DELETE', `sys/mounts/${mount}`);
    await moveEngine(successor, mount);
    expect([(await recover(`${mount}/db`)).code, await served('db')]).toEqual([1, undefined]);
    await recover(`${mount}/db`, '--snapshot', name);
    expect(await served('db')).toBe('new');
  });

  it('and disabled does not come back with the older data from its old path', async () => {
    const { mount, host, put, served, recover } = await createFixture();
    const moved = `${mount}-moved`;
    await put('db', 'old');
    await host.take();
    await moveEngine(mount, moved);
    await put('db', 'new', moved);
    await host.take();
    await send('DELETE', `sys/mounts/${moved}`);

    expect([(await recover(`${mount}/`)).code, await served('db')]).toEqual([1, undefined]);
    expect([(await recover(`${moved}/`)).code, await served('db', moved)]).toEqual([0, 'new']);
  });
});

describe('a transit key', () => {
  it.each([
    false,
    true,
  ])('that was trimmed decrypts old data under another name, with a later snapshot: %s', async (hasLaterSnapshot) => {
    const { mount, host, recover } = await createFixture('transit');
    const key = `${mount}/keys/orders`;
    await node.write(key);
    const { data: encrypted } = await node.write(`${mount}/encrypt/orders`, { plaintext: 'YQ==' });
    await node.write(`${key}/rotate`);
    await host.take();
    await node.write(`${key}/config`, { min_decryption_version: 2, min_encryption_version: 2 });
    await node.write(`${key}/trim`, { min_available_version: 2 });
    if (hasLaterSnapshot) await host.take();

    const refused = await runSuggested(host, await recover(key));

    const problem = {
      message: expect.stringContaining('trimmed'),
      fix: expect.stringContaining(`--to ${key}-old`),
    };
    expect(refused).toMatchObject({ code: 5, problems: [problem] });
    await runSuggested(host, refused);
    expect((await node.write(`${mount}/decrypt/orders-old`, encrypted)).data).toEqual({ plaintext: 'YQ==' });
  });

  it('is never written into a KV engine, neither with --to nor at its old path', async () => {
    const { mount, host, recover } = await createFixture('transit');
    const key = `${mount}/keys/orders`;
    const copy = `${(await createFixture('kv')).mount}/orders`;
    await node.write(key);
    await host.take();
    expect([(await recover(key, '--to', copy)).code, (await send('GET', copy)).status]).toEqual([5, 404]);

    await send('DELETE', `sys/mounts/${mount}`);
    await node.write(`sys/mounts/${mount}`, { type: 'kv' });
    expect([(await recover(key)).code, (await send('GET', key)).status]).toEqual([5, 404]);
  });
});
