// A lifecycle rule or a script can delete old snapshots without the daemon. These tests check that
// `expires_after` prevents an alert about such snapshots, but not about others that are missing.

import { rm } from 'node:fs/promises';
import { describe, expect, it } from 'vitest';
import { DAY_MS, HOUR_MS } from '../../../src/base/units.ts';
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
const hours = (...counts: readonly number[]) => counts.map((count) => count * HOUR_MS);

describe('a destination with "expires_after"', () => {
  it.each([
    {
      when: 'objects expire out of order',
      expiresAfter: '30d',
      expiredMs: days(30.1, 30.5),
      remainingMs: days(1, 29, 30.3, 31),
      settings: { retain: 100 },
    },
    {
      when: 'a new rule deletes many old snapshots at once',
      expiresAfter: '30d',
      expiredMs: days(31, 60, 90, 365),
      remainingMs: days(1, 29),
      settings: { retain: { daily: 30, monthly: 24 } },
    },
    {
      when: 'a script keeps the last 12',
      expiresAfter: '10h',
      expiredMs: hours(11, 12, 13),
      remainingMs: hours(1, 2, 3, 4, 5, 6, 7, 8, 9, 10),
      settings: { retain: 0 },
    },
    {
      when: 'a rule of 30 days is faster than "within: 30d"',
      expiresAfter: '30d',
      expiredMs: days(30.01),
      remainingMs: days(1, 15, 29),
      settings: { retain: { within: '30d' } },
    },
  ])('causes no alert if $when', async ({ expiresAfter, expiredMs, remainingMs, settings }) => {
    const { directory, host, names } = await createHistory([...expiredMs, ...remainingMs], settings);
    await host.configure(directory.settings({ expires_after: expiresAfter }));
    const watcher = await ProgramHost.create(vault, {
      ...settings,
      ...directory.settings({ expires_after: expiresAfter }),
    });
    await watcher.run('watch', '--once');

    await directory.delete(...names.slice(0, expiredMs.length));

    expect(await watcher.run('watch', '--once')).toMatchObject({ code: 0, problems: [] });
    expect(await host.run('--once')).toMatchObject({ code: 0, problems: [] });
    expect(host.alerts).toEqual([]);
  });

  it('still reports a snapshot that was too young to expire', async () => {
    const { directory, host, names } = await createHistory(days(10, 31, 29));
    await host.configure(directory.settings({ expires_after: '30d' }));

    await directory.delete(...names.slice(0, 2));

    expect(await host.problems()).toMatchObject([
      { topic: 'missing', level: 'failing', message: expect.stringContaining('1 snapshot is missing') },
    ]);
  });

  it('still reports a pinned snapshot that the rule has deleted', async () => {
    const directory = await SnapshotDirectory.create();
    const host = await ProgramHost.create(vault, directory.settings({ expires_after: '30d' }));
    host.clock.offsetMs = -31 * DAY_MS;
    const kept = await host.takePinnedSnapshot();
    host.clock.offsetMs = 0;
    await host.takeSnapshot();

    await directory.delete(kept);

    expect(await host.problems()).toMatchObject([{ topic: 'missing', level: 'failing' }]);
  });
});

describe('a destination without "expires_after"', () => {
  it.each([
    { which: 'the oldest snapshot', index: 0 },
    { which: 'a later snapshot', index: 1 },
  ])('is failing if $which is missing, and the fix names the key', async ({ index }) => {
    const { directory, host, names } = await createHistory(days(31, 30.5, 1));

    await directory.delete(names[index]!);

    expect(await host.problems()).toMatchObject([
      { topic: 'missing', level: 'failing', fix: expect.stringContaining('set "expires_after"') },
    ]);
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
