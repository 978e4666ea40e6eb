// Tests what a recovery concludes from this host's saved state, from a missing catalog, and from the secret next
// to the canary.

import { cp, readdir, rm, symlink, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { HOUR_MS } from '../../../src/base/units.ts';
import { createSigningKey, ProgramHost } from '../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import type { Settings } from '../../support/fixtures/program-fixture.ts';
import { clusterNameOf, mountSecret, secretOf } from '../../support/fixtures/recovery-fixture.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { vaultForTest } from '../../support/servers/vault/vault-for-test.ts';

/** Starts a server, and a host that signs its snapshots. `addHost` adds one with the same settings. */
async function createFixture(extraSettings: Settings = {}, destinationSettings: Settings = {}) {
  const node = await vaultForTest();
  await mountSecret(node);
  const directory = await SnapshotDirectory.create();
  const signing_key = await createSigningKey();
  const settings = { ...directory.settings(destinationSettings), signing_key, ...extraSettings };
  const addHost = () => ProgramHost.create(node, settings);
  const host = await addHost();
  const keys = join(host.directory, 'keys');
  await writeFile(keys, node.keys.join('\n'), { mode: 0o600 });
  const command = ['recover', 'app/secret', '--keys', keys];
  return {
    node,
    directory,
    host,
    addHost,
    keys,
    command,
    async store(value: string, leader = host) {
      await node.write('app/secret', { value });
      return await leader.takeSnapshot();
    },
    async findStateFile() {
      const name = (await readdir(host.stateDirectory)).find((file) => /^state-.*json$/.test(file));
      return join(host.stateDirectory, name!);
    },
    async recover(on = host) {
      await node.request('DELETE', 'app/secret', undefined, node.rootToken);
      return { ...(await on.run(...command, '--yes')), value: await secretOf(node) };
    },
    /** Returns a function that puts the destination back as it is now. */
    async saveDestination() {
      const copy = await scratchDirectory();
      await cp(directory.path, copy, { recursive: true });
      return async () => {
        await rm(directory.path, { recursive: true });
        await cp(copy, directory.path, { recursive: true });
      };
    },
  };
}

const refusal = (reason: string, snapshot: string) => ({
  code: 5,
  problems: [
    { message: expect.stringContaining(reason), fix: expect.stringContaining(`--snapshot ${snapshot}`) },
  ],
});

it('names the snapshot that an old catalog hides, on the node and on a watcher', async () => {
  const { node, host, addHost, keys, store, recover, saveDestination } = await createFixture();
  const old = await store('old');
  const rollBack = await saveDestination();
  const latest = await store('new');
  const watcher = await addHost();
  await watcher.run('watch', '--once');
  await rollBack();

  const expected = refusal(`${latest}: is missing`, old);
  expect(await recover()).toMatchObject({ ...expected, value: undefined });
  expect(await recover(watcher)).toMatchObject({ ...expected, value: undefined });
  const confirm = ['--confirm', await clusterNameOf(node)];
  expect(await host.run('restore', '--keys', keys, ...confirm)).toMatchObject(expected);
});

it('does not suggest a snapshot that has lost its manifest, because it might have been replaced', async () => {
  const { directory, store, recover } = await createFixture();
  const old = await store('old');
  const latest = await store('new');
  await rm(directory.recordPath(`${latest}.json`));

  const result = await recover();
  expect(result).toMatchObject({ ...refusal(`${latest}: has lost its manifest`, old), value: undefined });
  expect(JSON.stringify(result.problems)).not.toContain(`--snapshot ${latest}`);
});

it('refuses a catalog that is older than the remembered one, although no known snapshot is missing', async () => {
  const { directory, store, recover, findStateFile } = await createFixture();
  await store('old');
  const latest = await store('new');
  await rm(directory.recordPath((await directory.records(/^catalog/)).at(-1)!));

  const output = await recover();
  expect(output).toMatchObject(refusal('the catalog is older than', latest));
  expect(output.problems[0]?.fix).toContain(`delete ${await findStateFile()}`);
});

it('asks once on a new host if signed snapshots have no catalog', async () => {
  const { node, directory, addHost, command, store, recover } = await createFixture();
  await store('old');
  const latest = await store('new');
  const newHost = await addHost();
  expect(await recover(newHost)).toMatchObject({ code: 0, value: 'new' });
  await directory.deleteRecords(/^catalog/);

  expect(await recover(newHost)).toMatchObject(refusal('there is no catalog', latest));
  const { stderr } = await newHost.runInteractively(command, () => 'y');
  expect(stderr.match(/anyway\?/g)).toHaveLength(1);
  expect(await secretOf(node)).toBe('new');
});

it('only expects a catalog some minutes after the very first snapshot', async () => {
  const { directory, host, store, recover } = await createFixture();
  const first = await store('first');
  await directory.deleteRecords(/^catalog/);
  await host.loseState();

  expect(await recover()).toMatchObject({ code: 0, value: 'first' });
  host.clock.offsetMs = HOUR_MS;
  expect(await recover()).toMatchObject(refusal('there is no catalog', first));
});

it('expects no catalog at a write-only destination, but remembers what it has stored there', async () => {
  const { directory, host, store, recover, findStateFile } = await createFixture({}, { write_only: true });
  const old = await store('old');
  const latest = await store('new');
  host.clock.offsetMs = HOUR_MS;

  expect(await recover()).toMatchObject({ code: 0, value: 'new' });
  await directory.delete(latest);
  const output = await recover();
  expect(output).toMatchObject(refusal(`${latest}: is missing`, old));
  expect(output.problems[0]?.fix).toContain(`delete ${await findStateFile()}`);
});

it('recognizes a destination by its catalog if the recovery reaches it in another way', async () => {
  const { directory, host, store, recover, saveDestination } = await createFixture();
  const old = await store('old');
  const rollBack = await saveDestination();
  const latest = await store('new');
  const path = join(await scratchDirectory(), 'link');
  await symlink(directory.path, path);
  await host.configure(directory.settings({ path }));
  expect(await recover()).toMatchObject({ code: 0, value: 'new' });

  await rollBack();
  expect(await recover()).toMatchObject(refusal(`${latest}: is missing`, old));
});

it('names an outdated state file that remembers the snapshots of an emptied destination', async () => {
  const { directory, host, addHost, store, findStateFile } = await createFixture();
  await directory.delete(await store('old'));
  await directory.deleteRecords(/^catalog/);
  await store('new', await addHost());
  const file = await findStateFile();
  const search = () => host.run('recover', 'app/unknown', '--keys', join(host.directory, 'keys'), '--yes');

  expect(JSON.stringify((await search()).problems)).toContain(`delete ${file}`);
  await rm(file);
  expect(JSON.stringify(await search())).not.toContain('is missing');
});

it('does not miss what another node has deleted or accepted since this host has saved its state', async () => {
  const { directory, addHost, store, recover } = await createFixture({ retain: 2 });
  await store('first');
  await store('second');
  const lost = await store('lost');
  const leader = await addHost();
  await directory.delete(lost);
  await leader.accept('missing');
  expect(await recover()).toMatchObject({ code: 0, value: 'second' });

  for (const value of ['third', 'fourth']) await store(value, leader);
  expect(await recover()).toMatchObject({ code: 0, value: 'fourth' });
});

it('says that the saved state is damaged, instead of ignoring it', async () => {
  const { store, recover, findStateFile } = await createFixture();
  const latest = await store('new');
  const file = await findStateFile();
  await writeFile(file, '{}');

  expect(await recover()).toMatchObject(refusal(`${file}: is damaged`, latest));
  await rm(file);
  expect(await recover()).toMatchObject({ code: 0, value: 'new' });
});

it('ignores a snapshot from the future next to the canary, and any other claim after the next snapshot', async () => {
  const { node, host, store, recover } = await createFixture({ canary: 'app/canary' });
  const latest = await store('old');
  const announce = (taken_at: string) =>
    node.write('app/canary-latest', { name: 'forged.snap', node: 'vault-9', taken_at });

  await announce('9999-01-01T00:00:00.000Z');
  expect(await recover()).toMatchObject({ code: 0, value: 'old' });

  await announce(host.clock.now().toISOString());
  expect(await recover()).toMatchObject(refusal('is not here', latest));
  await store('new');
  expect(await recover()).toMatchObject({ code: 0, value: 'new' });
});
