// Tests what becomes of the files that earlier versions have left at a destination and in a state directory.

import { describe, expect, it } from 'vitest';
import { createEngine } from '../../support/catalog/engine.ts';
import { createSigningKey, ProgramHost } from '../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import { sharedVault } from '../../support/fixtures/program-fixture.ts';
import { vaultForTest } from '../../support/servers/vault/vault-for-test.ts';
import { Version11Destination } from './setup/version-1.1.ts';
import { writeVersion20Files } from './setup/version-2.0.ts';

const FAR_FUTURE = '2099-01-01T00:00:00.000Z';

const { vault } = await sharedVault();

describe('an upgrade from version 2.0', () => {
  it.each([
    { remaining: 'all files', hasState: true, hasCatalog: true },
    { remaining: 'only the state directory', hasState: true, hasCatalog: false },
    { remaining: 'only the destination', hasState: false, hasCatalog: true },
  ])('keeps the snapshots, the pins and the problems, with $remaining', async ({ hasState, hasCatalog }) => {
    const directory = await SnapshotDirectory.create();
    const host = await ProgramHost.create(vault, { ...directory.settings(), retain: 20 }, 'vault-1');
    const old = await writeVersion20Files(vault, directory, host);
    const oldSnapshots = await directory.snapshots();
    if (!hasState) await host.loseState();
    if (!hasCatalog) await directory.deleteRecords(/^catalog-/);

    const { rows, stderr } = await host.run('--once');

    // With the alert file, the two open alerts are not sent as new ones.
    expect(stderr.match(/"kind":"new"/g) ?? []).toHaveLength(hasState ? 0 : 2);
    const latest = rows[0]?.name;
    expect(await directory.snapshots()).toEqual([...oldSnapshots, latest]);
    expect(await directory.readRecord('catalog-0000000006.json')).toMatchObject({
      id: old.id,
      files: [latest, ...old.files],
      protections: old.protections,
      losses: old.losses,
      breaks: expect.arrayContaining([expect.objectContaining({ name: old.breaks[0].name })]),
      // A node that still runs version 2.0 needs this field.
      adopted: [],
    });
    expect(await host.run('list')).toMatchObject({
      rows: Array(5).fill({ state: 'verified' }),
      problems: [
        { message: expect.stringContaining('1 snapshot is missing') },
        { message: 'mass deletion in Vault: app/ lost 12 of 12 secrets' },
      ],
    });
  });
});

/** Sets up a host without state, whose destination has one snapshot of version 1.1. */
async function createVersion11Snapshot(key?: { readonly file: string }, server = vault) {
  const directory = await SnapshotDirectory.create();
  const host = await ProgramHost.create(server, { ...directory.settings(), retain: 1, signing_key: key });
  const old = await host.takeSnapshot();
  await host.loseState();
  const oldDestination = new Version11Destination(directory, key?.file);
  await oldDestination.downgrade();
  return { directory, host, old, oldDestination };
}

describe('a snapshot of version 1.1', () => {
  it('is kept for a week, because it cannot be checked for a mass deletion', async () => {
    const engine = await createEngine(vault);
    const { directory, host, old } = await createVersion11Snapshot();
    await engine.deleteSecrets();

    await host.takeSnapshot();
    const latest = await host.takeSnapshot();

    expect(await directory.snapshots()).toEqual([old, latest]);
    expect(await host.run('list')).toMatchObject({
      rows: [{ name: latest }, { name: old, state: 'verified' }],
      problems: [],
    });
    expect(await host.run('verify', old)).toMatchObject({ code: 0, rows: [{ result: 'intact' }] });
  });

  it('can be restored, even if its signature is no longer trusted', async () => {
    const server = await vaultForTest();
    const engine = await createEngine(server);
    const { host, old } = await createVersion11Snapshot(await createSigningKey(), server);
    await engine.deleteSecrets();
    const { cluster_name } = (await server.request('GET', 'sys/seal-status')).json;

    const restore = await host.run('restore', '--snapshot', old, '--confirm', String(cluster_name));

    expect(restore.code, JSON.stringify(restore)).toBe(0);
    const secret = await server.request('GET', `${engine.path}secret-0`, undefined, server.rootToken);
    expect(secret.json).toMatchObject({ data: { value: 'production' } });
  });

  it('is kept and reported as unsigned until you sign it again', async () => {
    const { directory, host, old } = await createVersion11Snapshot(await createSigningKey());

    const latest = await host.takeSnapshot();
    expect(await directory.snapshots()).toEqual([old, latest]);
    expect(await host.problems()).toMatchObject([
      { topic: 'unsigned', fix: expect.stringContaining('vault-snapshotd verify --all --sign') },
    ]);

    expect(await host.run('verify', '--all', '--sign')).toMatchObject({ code: 0 });
    expect(await host.run('list')).toMatchObject({
      rows: [{ name: latest }, { name: old, state: 'verified' }],
      problems: [],
    });
  });
});

describe('a hold file of version 1.1', () => {
  /** Sets up a destination with a hold file, and with a snapshot that only the pause keeps. */
  async function pauseRetention() {
    const { directory, host, old, oldDestination } = await createVersion11Snapshot();
    const holdFile = await oldDestination.writeHold(old, FAR_FUTURE);
    const names = await host.takeSnapshots(2);
    expect(await directory.snapshots()).toEqual([old, ...names]);
    expect((await host.run('prune')).problems).toMatchObject([
      { message: expect.stringContaining(holdFile), fix: expect.stringContaining('run version 2.0') },
    ]);
    return { directory, host, old, holdFile };
  }

  it('pauses retention until version 2.0 has imported it', async () => {
    const { directory, host, old, holdFile } = await pauseRetention();

    // Version 2.0 stores the next revision with these changes, and leaves the hold file where it is.
    const catalog = await directory.readRecord((await directory.records(/^catalog-/)).at(-1)!);
    const protections = [{ name: old, until: FAR_FUTURE, reason: 'requested' }];
    const imported = { ...catalog, revision: 100, protections, adopted: [holdFile] };
    await directory.writeRecord('catalog-0000000100.json', imported);

    await host.takeSnapshot();
    const latest = await host.takeSnapshot();
    expect(await directory.snapshots()).toEqual([old, latest]);
  });

  it('pauses retention until you delete it', async () => {
    const { directory, host, old } = await pauseRetention();

    await directory.deleteRecords(/\.hold\.json$/);

    const latest = await host.takeSnapshot();
    expect(await directory.snapshots()).toEqual([old, latest]);
  });
});
