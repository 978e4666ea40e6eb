// Tests `accept`, with which an operator ends an alert about missing snapshots, a mass deletion or a clone.

import { describe, expect, it } from 'vitest';
import { MINUTE_MS } from '../../../src/base/units.ts';
import { createEngine } from '../../support/catalog/engine.ts';
import { ProgramHost } from '../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import { sharedVault } from '../../support/fixtures/program-fixture.ts';

const { vault } = await sharedVault();

/** Sets up a destination with two problems: a missing snapshot, and a mass deletion. */
async function causeTwoProblems() {
  const engine = await createEngine(vault);
  const directory = await SnapshotDirectory.create();
  const host = await ProgramHost.create(vault, { ...directory.settings(), retain: 10 });
  const missing = await host.takeSnapshot();
  const beforeDeletion = await host.takeSnapshot();
  await directory.delete(missing);
  await engine.deleteSecrets();
  await host.takeSnapshot();
  return { engine, directory, host, missing, beforeDeletion };
}

describe('accept', () => {
  it('accepts missing snapshots, but no mass deletion along with them', async () => {
    const { engine, directory, host, missing, beforeDeletion } = await causeTwoProblems();

    const accepted = JSON.stringify((await host.accept('missing')).rows);

    await host.lowerRetain(1);
    const latest = await host.takeSnapshot();
    expect(await host.topics()).toEqual(['mass_deletion']);
    expect(await directory.snapshots()).toEqual([beforeDeletion, latest]);
    expect(accepted).toContain(missing);
    expect(accepted).not.toContain(engine.path);
  });

  it('accepts a mass deletion, but no missing snapshots along with it', async () => {
    const { engine, host, missing } = await causeTwoProblems();

    const accepted = JSON.stringify((await host.accept('mass-deletion')).rows);

    await host.takeSnapshot();
    expect(await host.topics()).toEqual(['missing']);
    expect(accepted).toContain(engine.path);
    expect(accepted).not.toContain(missing);
  });

  it('also applies to a destination that gets copies of the earlier snapshots later', async () => {
    const { directory, host } = await causeTwoProblems();
    await host.accept('missing');
    await host.accept('mass-deletion');
    const added = await SnapshotDirectory.create();
    const local_storage = [
      { name: 'local', path: directory.path },
      { name: 'added', path: added.path },
    ];

    await host.configure({ local_storage });
    await host.takeSnapshot();
    expect(await host.run('copy', '--to', 'added')).toMatchObject({ code: 0 });
    await host.takeSnapshot();

    expect(await added.snapshots()).toEqual(await directory.snapshots());
    expect(await host.problems()).toEqual([]);
  });

  it('accepts nothing without a problem name, with a wrong one, or without a terminal and --yes', async () => {
    const { host, missing } = await causeTwoProblems();

    expect((await host.run('accept', '--yes')).code).toBe(2);
    expect((await host.run('accept', 'local', '--yes')).code).toBe(2);
    await host.accept('clone');
    const refused = await host.run('accept', 'missing');

    expect(refused.code).not.toBe(0);
    expect(JSON.stringify(refused)).toContain('--yes');
    expect(JSON.stringify(refused)).toContain(missing);
    expect(await host.topics()).toEqual(['mass_deletion', 'missing']);
  });

  it('lists the items on a terminal, and only accepts them after a yes', async () => {
    const { host, missing } = await causeTwoProblems();
    const answer = async (reply: string) => {
      const terminal = host.runInTerminal('accept', 'missing');
      await terminal.until(missing);
      await terminal.until('[y/N]');
      terminal.type(`${reply}\n`);
      return await terminal.ended;
    };

    expect(await answer('n')).not.toBe(0);
    expect(await host.topics()).toEqual(['mass_deletion', 'missing']);
    expect(await answer('y')).toBe(0);
    expect(await host.topics()).toEqual(['mass_deletion']);
  });

  it('does not accept a mass deletion that is found while it waits for the answer', async () => {
    const laterEngine = await createEngine(vault);
    const { engine, host } = await causeTwoProblems();
    const terminal = host.runInTerminal('accept', 'mass-deletion');
    await terminal.until(engine.path);
    await terminal.until('[y/N]');

    await laterEngine.deleteSecrets();
    await host.takeSnapshot();
    terminal.type('y\n');
    await terminal.ended;

    expect(await host.problems()).toContainEqual(
      expect.objectContaining({ topic: 'mass_deletion', message: expect.stringContaining(laterEngine.path) }),
    );
  });

  it('does not accept another mass deletion with --yes until its alert has had time to arrive', async () => {
    const laterEngine = await createEngine(vault);
    const { host } = await causeTwoProblems();
    await laterEngine.deleteSecrets();
    await host.run('snapshot');

    const refused = await host.run('accept', 'mass-deletion', '--yes');

    expect(refused.code).not.toBe(0);
    expect(JSON.stringify(refused)).toContain(laterEngine.path);
    expect(await host.topics()).toContain('mass_deletion');

    host.clock.offsetMs = 5 * MINUTE_MS;
    await host.accept('mass-deletion');
    expect(await host.topics()).toEqual(['missing']);
  });

  it('does not accept a mass deletion that no snapshot shows yet', async () => {
    const reported = await createEngine(vault);
    const notYetReported = await createEngine(vault);
    const directory = await SnapshotDirectory.create();
    const host = await ProgramHost.create(vault, { ...directory.settings(), retain: 1 });
    await host.takeSnapshot();
    await reported.deleteSecrets();
    const lastWithSecrets = await host.takeSnapshot();
    await notYetReported.deleteSecrets();

    await host.accept('mass-deletion');
    await host.takeSnapshots(2);

    expect(await directory.snapshots()).toContain(lastWithSecrets);
    const problems = await host.problems();
    expect(problems).toMatchObject([
      { topic: 'mass_deletion', message: expect.stringContaining(notYetReported.path) },
    ]);
    expect(problems[0]?.message).not.toContain(reported.path);
  });

  it('ends the alert of a running daemon', async () => {
    const { host } = await causeTwoProblems();
    host.startDaemon();
    await host.untilStatus('both problems', ({ problems }) => problems.length === 2);

    await host.accept('missing');

    expect((await host.run('status')).problems).toMatchObject([{ topic: 'mass_deletion' }]);
  });
});
