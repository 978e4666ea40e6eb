// A lifecycle rule or a script can delete old snapshots without the daemon. These tests check that
// `expires_after` prevents an alert about such snapshots. endurance/catalog/catalog.test.ts has more cases.

import { rm } from 'node:fs/promises';
import { describe, expect, it } from 'vitest';
import { DAY_MS } from '../../../src/base/units.ts';
import { ProgramHost } from '../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import { type Settings, sharedVault } from '../../support/fixtures/program-fixture.ts';

const { vault } = await sharedVault();

/**
 * Sets up a destination whose catalog expects snapshots of these ages. The returned `names` are in the order
 * of `agesMs`.
 */
async function createHistory(agesMs: readonly number[], settings: Settings = {}) {
  const directory = await SnapshotDirectory.create();
  const host = await ProgramHost.create(vault, { ...directory.settings(), ...settings });
  const original = await host.takeSnapshot();
  const names: string[] = [];
  for (const ageMs of agesMs) names.push(await directory.backdate(original, ageMs));
  await host.takeSnapshot();
  expect(await directory.snapshots()).toEqual(expect.arrayContaining(names));
  return { directory, host, names };
}

const days = (...counts: readonly number[]) => counts.map((count) => count * DAY_MS);

describe('a destination with "expires_after"', () => {
  it('causes no alert if objects expire, even out of order', async () => {
    const settings = { retain: 100 };
    const { directory, host, names } = await createHistory(days(30.1, 30.5, 1, 29, 30.3, 31), settings);
    await host.configure(directory.settings({ expires_after: '30d' }));
    const watcher = await ProgramHost.create(vault, {
      ...settings,
      ...directory.settings({ expires_after: '30d' }),
    });
    await watcher.run('watch', '--once');

    await directory.delete(...names.slice(0, 2));

    expect(await watcher.run('watch', '--once')).toMatchObject({ code: 0, problems: [] });
    expect(await host.run('--once')).toMatchObject({ code: 0, problems: [] });
    expect(host.alerts).toEqual([]);
  });
});

describe('a destination without "expires_after"', () => {
  it('needs attention if the oldest snapshot is missing, and the fix names the key', async () => {
    const { directory, host, names } = await createHistory(days(31, 30.5, 1));

    await directory.delete(names[0]!);

    expect(await host.problems()).toMatchObject([
      { topic: 'missing', level: 'attention', fix: expect.stringContaining('set "expires_after"') },
    ]);
    expect(await host.run('--once')).toMatchObject({ code: 3 });
    await host.configure(directory.settings({ expires_after: '30d' }));
    expect(await host.problems()).toEqual([]);
  });

  it('only sends an update when twice as many snapshots are missing', async () => {
    const { directory, host, names } = await createHistory(days(36, 35, 34, 33, 32, 31));
    const alertCounts: number[] = [];

    for (const name of names) {
      await directory.delete(name);
      await host.run('--once');
      alertCounts.push(host.alerts.length);
    }

    expect(alertCounts).toEqual([1, 2, 2, 3, 3, 3]);
  });

  it('mentions the mount first if a directory is suddenly empty', async () => {
    const { directory, host } = await createHistory([]);

    await rm(directory.path, { recursive: true });

    const [{ fix = '' } = {}] = (await host.run('--once')).problems;
    expect(fix).toMatch(
      new RegExp(`^if the disk of ${directory.path} is not mounted, mount it\\. Otherwise`),
    );
  });
});
