// Tests that forged or deleted files at a signed destination cannot end an alert or a snapshot's pin.

import { readFile, rm, writeFile } from 'node:fs/promises';
import { describe, expect, it } from 'vitest';
import { HOUR_MS } from '../../../src/base/units.ts';
import { createEngine } from '../../support/catalog/engine.ts';
import { createSigningKey, ProgramHost, topicsOf } from '../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import { sharedVault } from '../../support/fixtures/program-fixture.ts';

const { vault } = await sharedVault();

/** Sets up a signed destination with a snapshot from before a mass deletion, and one from after it. */
async function causeMassDeletion(retain: number) {
  const engine = await createEngine(vault);
  const directory = await SnapshotDirectory.create();
  const settings = { ...directory.settings(), retain, signing_key: await createSigningKey() };
  const host = await ProgramHost.create(vault, settings);
  const beforeDeletion = await host.takeSnapshot();
  await engine.deleteSecrets();
  await host.takeSnapshot();
  return { engine, directory, settings, host, beforeDeletion };
}

describe('an attacker who can write to a destination, but has no signing key,', () => {
  it('cannot end an alert by overwriting the manifests first, and deleting everything later', async () => {
    const { directory, settings, host } = await causeMassDeletion(10);
    const watcher = await ProgramHost.create(vault, settings);
    await watcher.run('watch', '--once');

    for (const file of await directory.records()) await directory.writeRecord(file, {});
    await host.takeSnapshot();
    await watcher.run('watch', '--once');
    await directory.delete(...(await directory.snapshots()));
    await directory.deleteRecords(/./);
    await host.takeSnapshot();

    const expected = [
      { topic: 'missing', level: 'failing', message: expect.stringContaining('3 snapshots are missing') },
      { topic: 'mass_deletion' },
    ];
    expect(await host.problems()).toMatchObject(expected);
    expect((await watcher.run('watch', '--once')).problems).toMatchObject(expected);
  });

  it('cannot end the pin of a snapshot by deleting all files but the manifests', async () => {
    const directory = await SnapshotDirectory.create();
    const settings = { ...directory.settings(), retain: 1, signing_key: await createSigningKey() };
    const host = await ProgramHost.create(vault, settings);
    const kept = await host.takePinnedSnapshot();

    await directory.deleteRecords(/(?<!\.snap)\.json$/);
    await host.loseState();
    const latest = await host.takeSnapshot();

    expect(await directory.snapshots()).toEqual([kept, latest]);
  });

  it('cannot end the pin of a snapshot by deleting its manifest', async () => {
    const directory = await SnapshotDirectory.create();
    const settings = { ...directory.settings(), retain: 1, signing_key: await createSigningKey() };
    const host = await ProgramHost.create(vault, settings);
    const kept = await host.takePinnedSnapshot();

    await directory.deleteRecords(/^raft_snapshot-/);
    await host.loseState();
    const latest = await host.takeSnapshot();

    expect(await directory.snapshots()).toEqual([kept, latest]);
    expect(await host.topics()).toEqual(['missing']);
  });

  it('cannot hide a mass deletion from a new node with a forged catalog', async () => {
    const { directory, host, beforeDeletion } = await causeMassDeletion(1);
    const catalog = await directory.readRecord((await directory.records(/^catalog-/)).at(-1)!);

    await directory.writeRecord('catalog-0000000003.json', { ...catalog, revision: 3, losses: [] });
    await host.loseState();
    const latest = await host.takeSnapshot();

    expect(await directory.snapshots()).toEqual([beforeDeletion, latest]);
    expect(await host.topics()).toEqual(['mass_deletion']);
  });

  it('cannot make a repaired snapshot count as damaged by putting its old marker back', async () => {
    const directory = await SnapshotDirectory.create();
    const host = await ProgramHost.create(vault, {
      ...directory.settings(),
      signing_key: await createSigningKey(),
    });
    host.clock.offsetMs = -2 * HOUR_MS;
    const name = await host.takeSnapshot();
    await directory.flipByte(name);
    await host.run('verify', name);
    const markerPath = directory.recordPath(`${name}.damaged.json`);
    const marker = await readFile(markerPath);
    await directory.flipByte(name);
    expect((await host.run('verify', name)).code).toBe(0);
    await rm(markerPath, { force: true });

    host.clock.offsetMs = 0;
    await writeFile(markerPath, marker);
    await host.takeSnapshot();

    const { rows, problems } = await host.run('list');
    expect(rows).toMatchObject([{ state: 'verified' }, { name, state: 'verified' }]);
    expect(topicsOf(problems)).toEqual([]);
  });
});
