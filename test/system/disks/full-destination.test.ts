import { mkdir, stat, truncate, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { createEngine } from '../../support/catalog/engine.ts';
import { ProgramHost } from '../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import { sharedVault } from '../../support/fixtures/program-fixture.ts';
import { mountSmallDisk, smallDisk } from '../../support/helpers/scratch.ts';

/** A manifest needs one page, and so does a catalog. */
const PAGE_BYTES = 4096;
const DISK_BYTES = 512 * PAGE_BYTES;

const { vault } = await sharedVault();

/** Fills the disk of this directory, except for this many pages. */
async function fillDisk(directory: string, freePages: number): Promise<void> {
  const path = join(directory, 'ballast');
  await expect(writeFile(path, Buffer.alloc(DISK_BYTES))).rejects.toThrow('ENOSPC');
  await truncate(path, (await stat(path)).size - freePages * PAGE_BYTES);
}

describe('a destination without space for the next catalog', () => {
  it('can be pruned, and keeps the snapshots that the catalog pins', async () => {
    const engine = await createEngine(vault);
    const directory = new SnapshotDirectory(await smallDisk(DISK_BYTES));
    const host = await ProgramHost.create(vault, { ...directory.settings(), retain: 10 });
    const kept = await host.takePinnedSnapshot();
    await host.takeSnapshot();
    const beforeDeletion = await host.takeSnapshot();
    await engine.deleteSecrets();
    const latest = await host.takeSnapshot();
    await fillDisk(directory.path, 0);

    await host.lowerRetain(1);

    expect(await directory.snapshots()).toEqual([kept, beforeDeletion, latest]);
    await host.loseState();
    expect(await host.topics()).toEqual(['mass_deletion']);
  });

  it('gets space from retention after a snapshot that has just fit', async () => {
    const directory = await SnapshotDirectory.create();
    await mkdir(directory.recordPath(''));
    await mountSmallDisk(directory.recordPath(''), DISK_BYTES);
    const host = await ProgramHost.create(vault, { ...directory.settings(), retain: 1 });
    await host.takeSnapshot();
    await fillDisk(directory.recordPath(''), 1);

    const latest = await host.takeSnapshot();

    expect(await directory.snapshots()).toEqual([latest]);
    expect(host.alerts).toEqual([]);
    await host.loseState();
    expect(await host.problems()).toEqual([]);
  });
});
