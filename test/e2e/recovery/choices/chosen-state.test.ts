// Tests that `--before` and `--snapshot` name one state, and what a secret or a folder gets back from it.

import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { run } from '../../../../src/cli/run.ts';
import { FakeHost } from '../../../support/fakes/fake-host.ts';
import { removeVault, startVault } from '../../../support/servers/vault/vault.ts';
import { createToken } from '../../../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';
import { createEngineFixture, mountClock, printedCommands, readServerTime } from './engine-fixture.ts';

let node: VaultNode;

beforeAll(async () => {
  node = await startVault();
  await mountClock(node);
});

afterAll(() => node && removeVault(node));

const now = () => readServerTime(node);

describe.each(['--before', '--snapshot'])('a folder with %s', (flag) => {
  it('gets back what was purged, deleted or destroyed since, and nothing that was already gone', async () => {
    const { mount, host, put, purge, softDelete, destroy, served, recover } = await createEngineFixture(node);
    const lost = ['purged', 'deleted', 'destroyed'];
    const retired = lost.map((name) => `${name}-earlier`);
    const lose = async (suffix: string) => {
      await purge(`purged${suffix}`);
      await softDelete(`deleted${suffix}`);
      await destroy(`destroyed${suffix}`, 1);
    };
    for (const name of [...lost, ...retired]) await put(name, name);
    await host.take();
    await lose('-earlier');
    const snapshot = await host.take();
    const args = [`${mount}/`, flag, flag === '--before' ? await now() : snapshot];
    await lose('');
    await host.take();

    const output = await recover(...args);

    expect(await served(...lost, ...retired)).toEqual([...lost, undefined, undefined, undefined]);
    expect(output).toMatchObject({ code: 0, problems: [] });
    const second = await recover(...args);
    expect([second.code, second.rows, await served(...retired)]).toEqual([
      0,
      [],
      retired.map(() => undefined),
    ]);
  });

  async function overwriteTwo() {
    const fixture = await createEngineFixture(node);
    const { mount, host, put, purge } = fixture;
    for (const name of ['db', 'api', 'mail']) await put(name, 'old');
    const snapshot = await host.take();
    const state = flag === '--before' ? await now() : snapshot;
    for (const name of ['db', 'api']) await put(name, 'new');
    await purge('mail');
    return { ...fixture, args: [`${mount}/`, flag, state] };
  }

  it.each([
    { flags: [], code: 5 },
    { flags: ['--no-overwrite'], code: 0 },
  ])('only lists overwritten secrets, with one command that replaces them: %j', async ({ flags, code }) => {
    const { args, served, recover, runPrinted } = await overwriteTwo();

    const output = await recover(...args, ...flags);

    expect([output.code, await served('api', 'db', 'mail')]).toEqual([code, ['new', 'new', 'old']]);
    expect(output.summary?.at(-1)).toMatch(/^1 secret recovered, 2 left, 0 failed /);
    expect(printedCommands(output)).toHaveLength(1);
    expect((await runPrinted(printedCommands(output)[0])).code).toBe(0);
    expect(await served('api', 'db')).toEqual(['old', 'old']);
  });

  it('succeeds in a dry run, and if the operator declines to replace the values', async () => {
    const { args, served, recover, recoverInTerminal } = await overwriteTwo();

    const planned = await recover(...args, '--dry-run');
    const { code, questions } = await recoverInTerminal(args, ['mail']);

    expect([planned.code, code, questions]).toEqual([0, 0, ['key', 'secrets']]);
    expect(await served('api', 'db', 'mail')).toEqual(['new', 'new', 'old']);
  });

  it('only buries a newer deleted version with the command for that secret', async () => {
    const { mount, host, put, softDelete, served, recover, runPrinted } = await createEngineFixture(node);
    await put('db', 'old');
    const snapshot = await host.take();
    const state = flag === '--before' ? await now() : snapshot;
    await put('db', 'new');
    await softDelete('db');

    const refused = await recover(`${mount}/`, flag, state);

    expect([refused.code, await served('db')]).toEqual([5, [undefined]]);
    expect((await runPrinted(printedCommands(refused)[0])).code).toBe(0);
    expect(await served('db')).toEqual(['old']);
  });
});

it.each([
  { maxVersions: 1, config: 'read', isSaved: true },
  { maxVersions: 1, config: 'deny', isSaved: true },
  { maxVersions: 0, config: 'read', isSaved: false },
])('saves the current state unless the engine keeps a replaced version 1: %j', async ({
  maxVersions,
  config,
  isSaved,
}) => {
  const { mount, host, put, purge, served, recoverWithoutKeys } = await createEngineFixture(node);
  await node.write(`${mount}/config`, { max_versions: maxVersions });
  await put('db', 'old');
  const snapshot = await host.take();
  await purge('db');
  await put('db', 'new');
  const rules = `path "*" { capabilities = ["create", "read", "update", "list"] }
    path "${mount}/config" { capabilities = ["${config}"] }`;
  const args = [`${mount}/`, '--snapshot', snapshot, '--overwrite', '--keys', join(host.directory, 'keys')];

  const { stderr } = await recoverWithoutKeys(args, await createToken(node, {}, rules));

  expect([stderr.includes('current state saved'), await served('db')], stderr).toEqual([isSaved, ['old']]);
});

it('names a folder that failed as a whole in the last line', async () => {
  const { mount, host, put, purge, recover } = await createEngineFixture(node);
  await put('a/db', 'value');
  const snapshot = await host.take();
  await purge('a/db');

  const { summary } = await recover(`${mount}/a/`, `${mount}/b/`, '--snapshot', snapshot);

  expect(summary?.at(-1)).toContain(
    `not recovered: ${mount}/b/. Apart from that, 1 secret recovered, 0 left, 0 failed`,
  );
});

it.each([
  { isStdoutTerminal: true, count: 1 },
  { isStdoutTerminal: false, count: 2 },
])('only merges identical notes in a terminal: %j', async ({ isStdoutTerminal, count }) => {
  const { mount, host, put } = await createEngineFixture(node);
  for (const name of ['api', 'db']) await put(name, 'value');
  const paths = [`${mount}/api`, `${mount}/db`];
  const argv = ['recover', ...paths, '--snapshot', await host.take(), '--config', host.config];
  const fakeHost = new FakeHost({
    argv: [...argv, '--keys', join(host.directory, 'keys')],
    env: { VAULT_TOKEN: node.adminToken },
    homeDirectory: host.directory,
    logger: join(host.directory, 'bin/logger'),
    isStdoutTerminal,
  });

  await run(fakeHost);

  expect(fakeHost.stdout.match(/already has this value/g), fakeHost.stderr).toHaveLength(count);
});

describe('a time between two snapshots', () => {
  it.each([
    { path: 'db', source: 'Vault' },
    { path: 'db', source: 'the later snapshot' },
    { path: '', source: 'Vault' },
    { path: '', source: 'the later snapshot' },
  ])('means the version that was current then: %j', async ({ path, source }) => {
    const { mount, host, put, purge, destroy, served, recover } = await createEngineFixture(node);
    await put('db', 'first');
    await host.take();
    await put('db', 'second');
    const time = await now();
    await put('db', 'third');
    if (source === 'Vault') await destroy('db', 3);
    else {
      await host.take();
      await purge('db');
    }

    const output = await recover(`${mount}/${path}`, '--before', time);

    expect(await served('db')).toEqual(['second']);
    expect(output).toMatchObject({ code: 0, rows: [{ version: 2 }] });
  });

  it('includes the secrets that were created by then, and not those that were deleted by then', async () => {
    const { mount, host, put, purge, softDelete, served, recover } = await createEngineFixture(node);
    await put('retired', 'value');
    await host.take();
    await softDelete('retired');
    await put('early', 'value');
    const time = await now();
    await put('late', 'value');
    await host.take();
    for (const name of ['early', 'late']) await purge(name);

    const { code } = await recover(`${mount}/`, '--before', time);

    expect([code, await served('retired', 'early', 'late')]).toEqual([0, [undefined, 'value', undefined]]);
  });

  it('finds no secret that was already gone then', async () => {
    const { mount, host, put, purge, served, recover } = await createEngineFixture(node);
    await put('db', 'value');
    await host.take();
    await purge('db');
    await host.take();

    const output = await recover(`${mount}/db`, '--before', await now());

    expect(await served('db')).toEqual([undefined]);
    expect(output).toMatchObject({ code: 1, problems: [{ code: 'not_found' }] });
  });

  it('does not call a secret missing that was only created later', async () => {
    const { mount, host, put, recover } = await createEngineFixture(node);
    await host.take();
    const time = await now();
    await put('db', 'value');

    const { rows } = await recover(`${mount}/db`, '--before', time);

    expect(rows).toEqual([{ path: `${mount}/db`, result: 'not found' }]);
  });

  it('means the last snapshot before it in KV version 1, and the plan says so', async () => {
    const { mount, host, put, served, recover } = await createEngineFixture(node, 'kv');
    await put('db', 'first');
    await host.take();
    await put('db', 'second');
    const time = await now();
    await host.take();

    const plan = await recover(`${mount}/db`, '--before', time, '--dry-run');
    await recover(`${mount}/db`, '--before', time);

    expect(await served('db')).toEqual(['first']);
    expect(plan.summary).toContainEqual(expect.stringMatching(/^using the state in the snapshot from 2/));
  });

  it('needs a choice if the later snapshot is damaged', async () => {
    const { mount, host, put, purge, served, recover, runPrinted } = await createEngineFixture(node);
    await put('db', 'first');
    await host.take();
    await put('db', 'second');
    const time = await now();
    await writeFile(join(host.destination, await host.take()), 'short');
    await purge('db');

    const refused = await recover(`${mount}/db`, '--before', time);

    expect([refused.code, await served('db')]).toEqual([5, [undefined]]);
    expect((await runPrinted(printedCommands(refused)[0])).code).toBe(0);
    expect(await served('db')).toEqual(['first']);
  });
});

describe('if the version that was current then is lost', () => {
  async function loseVersion() {
    const fixture = await createEngineFixture(node);
    await fixture.put('db', 'first');
    await fixture.host.take();
    await fixture.put('db', 'second');
    const time = await now();
    await fixture.destroy('db', 2);
    return { ...fixture, time };
  }

  it.each([
    { path: 'db', witness: 'Vault' },
    { path: '', witness: 'Vault' },
    { path: 'db', witness: 'the later snapshot' },
    { path: '', witness: 'the later snapshot' },
  ])('a script gets the command for the older one: %j', async ({ path, witness }) => {
    const { mount, host, time, purge, served, recover, runPrinted } = await loseVersion();
    if (witness !== 'Vault') {
      await host.take();
      await purge('db');
    }

    const refused = await recover(`${mount}/${path}`, '--before', time);

    expect([refused.code, await served('db')]).toEqual([5, [undefined]]);
    expect(refused.problems[0]?.message).toContain('version 2');
    expect((await runPrinted(printedCommands(refused)[0])).code).toBe(0);
    expect(await served('db')).toEqual(['first']);
  });

  it('an operator is asked about the older one', async () => {
    const { mount, time, served, recoverInTerminal } = await loseVersion();
    const args = [`${mount}/db`, '--before', time];

    const declined = await recoverInTerminal(args, ['n']);
    expect([declined.code, await served('db')]).toEqual([5, [undefined]]);

    const { questions } = await recoverInTerminal(args, ['y', 'y']);
    expect([questions, await served('db')]).toEqual([['key', 'other', 'write'], ['first']]);
  });
});
