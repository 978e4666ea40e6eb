// Tests what happens if a stored snapshot is modified or touched by something other than the daemon.

import { stat, utimes } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { HOUR_MS } from '../../../src/base/units.ts';
import { takenAt } from '../../../src/core/snapshot/name.ts';
import { ProgramHost, stopDaemon } from '../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import { sharedVault } from '../../support/fixtures/program-fixture.ts';

const { vault } = await sharedVault();

describe('verify', () => {
  it.each([
    { cause: 'a program has written to it', mtimeShiftMs: HOUR_MS },
    { cause: 'the disk has corrupted it', mtimeShiftMs: 0 },
  ])('fails if a byte of the latest snapshot has changed because $cause', async ({ mtimeShiftMs }) => {
    const directory = await SnapshotDirectory.create();
    const host = await ProgramHost.create(vault, directory.settings());
    await host.takeSnapshot();
    const latest = await host.takeSnapshot();
    const path = join(directory.path, latest);
    const { atime, mtime } = await stat(path);
    await directory.flipByte(latest);
    await utimes(path, atime, new Date(mtime.getTime() + mtimeShiftMs));

    // The first run marks the snapshot as damaged, which must not make the second one skip it.
    for (const output of [await host.run('verify'), await host.run('verify')]) {
      expect(output.code).toBe(65);
      expect(output.problems).toMatchObject([{ message: expect.stringContaining(latest) }]);
    }
  });
});

describe('a host that only runs --once', () => {
  it('sends no alert after "touch", and still deletes that snapshot', async () => {
    const directory = await SnapshotDirectory.create();
    const host = await ProgramHost.create(vault, { ...directory.settings(), retain: 3 });
    const touched = await directory.backdate(await host.takeSnapshot(), 2 * HOUR_MS);
    await host.takeSnapshot();

    const later = new Date(takenAt(touched)!.getTime() + 2 * HOUR_MS);
    await utimes(join(directory.path, touched), later, later);
    await host.configure({ retain: 4 });
    await host.takeSnapshot();

    expect(await host.problems()).toEqual([]);
    await host.takeSnapshot();
    expect(await directory.snapshots()).not.toContain(touched);
    expect(host.alerts).toEqual([]);
  });

  it('reports an older snapshot whose contents were changed', async () => {
    const directory = await SnapshotDirectory.create();
    const host = await ProgramHost.create(vault, directory.settings());
    const changed = await directory.backdate(await host.takeSnapshot(), 2 * HOUR_MS);
    await host.takeSnapshot();

    await directory.flipByte(changed);
    await host.takeSnapshot();

    expect(host.alerts).toEqual(['damaged']);
  });
});

describe('the daemon', () => {
  it('replaces a latest snapshot that was proven damaged, but only once per interval', async () => {
    const directory = await SnapshotDirectory.create();
    const host = await ProgramHost.create(vault, directory.settings());
    // A daemon lists its destinations when it starts, so each step starts a new daemon.
    const takeScheduledSnapshot = async () => {
      const daemon = host.startDaemon();
      const { name } = JSON.parse(await daemon.line(/run_done/));
      await stopDaemon(daemon);
      return String(name);
    };
    const damage = async (name: string) => {
      await directory.flipByte(name);
      await host.run('verify', name);
    };

    const original = await takeScheduledSnapshot();
    await damage(original);
    const replacement = await takeScheduledSnapshot();
    await damage(replacement);

    const daemon = host.startDaemon();
    const status = await host.untilStatus('both snapshots', ({ problems }) =>
      problems.some((problem) => problem.topic === 'damaged' && problem.message.startsWith('2 ')),
    );
    await stopDaemon(daemon);
    expect(status.problems.map((problem) => problem.topic)).toEqual(['damaged']);
    expect(daemon.lines.filter((line) => line.includes('run_started'))).toEqual([]);
  });
});
