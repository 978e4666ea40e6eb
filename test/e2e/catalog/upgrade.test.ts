// Tests that the daemon takes over the files of version 1.1, which had no catalog. That version protected a
// snapshot from retention with a separate file, called a hold.

import { describe, expect, it } from 'vitest';
import { DAY_MS } from '../../../src/base/units.ts';
import { takenAt } from '../../../src/snapshot/name.ts';
import { createEngine } from '../../support/catalog/engine.ts';
import { createSigningKey, ProgramHost } from '../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import { sharedVault } from '../../support/fixtures/program-fixture.ts';
import { Version11Destination } from './setup/version-1.1.ts';

const FAR_FUTURE = '2099-01-01T00:00:00.000Z';

const { vault } = await sharedVault();

const timeOf = (name: string) => takenAt(name)!.toISOString();

describe('an upgrade from version 1.1', () => {
  it.each([
    { signing: 'with a signing key', isSigned: true },
    { signing: 'without a signing key', isSigned: false },
  ])('keeps the snapshots, their protections and the open alerts, $signing', async ({ isSigned }) => {
    const engine = await createEngine(vault);
    const directory = await SnapshotDirectory.create();
    const key = isSigned ? await createSigningKey() : undefined;
    const host = await ProgramHost.create(vault, { ...directory.settings(), retain: 10, signing_key: key });
    const [kept = '', missing = '', beforeDeletion = ''] = await host.takeSnapshots(3);
    await engine.deleteSecrets();
    const afterDeletion = await host.takeSnapshot();
    await directory.delete(missing);
    await host.loseState();
    const oldDestination = new Version11Destination(directory, key?.file);
    await oldDestination.downgrade();
    await oldDestination.writeHold(kept, { until: FAR_FUTURE });
    // The snapshots cannot show this loss, so it must come from the hold.
    const losses = [{ mount: 'payments/', before: 300, after: 2 }];
    await oldDestination.writeHold(beforeDeletion, { losses, found_at: timeOf(afterDeletion) });
    await oldDestination.writeFindings(missing);
    await oldDestination.writeState(host.stateDirectory, vault.address, missing);

    const first = await host.takeSnapshot();

    const { rows, problems } = await host.run('list');
    expect(rows).toMatchObject([
      { name: first, state: 'verified' },
      { name: afterDeletion, state: 'verified' },
      { name: beforeDeletion, state: 'verified', kept_until: 'acceptance' },
      { name: kept, state: 'verified', kept_until: FAR_FUTURE },
    ]);
    expect(problems).toMatchObject([
      { topic: 'missing', message: expect.stringContaining('1 snapshot is missing') },
      { topic: 'mass_deletion', message: expect.stringContaining('payments/ lost 298 of 300') },
    ]);

    await host.accept('missing');
    await host.configure({ retain: 1 });
    const second = await host.takeSnapshot();
    expect(await directory.snapshots()).toEqual([kept, beforeDeletion, second]);

    await host.accept('mass-deletion');
    await host.takeSnapshot();
    expect(await host.problems()).toEqual([]);
  });

  it('still reports a missing snapshot that was protected, however old it is', async () => {
    const directory = await SnapshotDirectory.create();
    const host = await ProgramHost.create(vault, { ...directory.settings(), retain: 1 });
    const missing = await directory.backdate(await host.takeSnapshot(), DAY_MS);
    await directory.delete(missing);
    await host.loseState();
    const oldDestination = new Version11Destination(directory, undefined);
    await oldDestination.downgrade();
    await oldDestination.writeFindings(missing, { until: FAR_FUTURE });

    await host.takeSnapshot();
    expect(await host.topics()).toEqual(['missing']);

    await host.accept('missing');
    expect(await host.problems()).toEqual([]);
  });

  it('does not report an accepted mass deletion again, and deletes snapshots whose holds have ended', async () => {
    const engine = await createEngine(vault);
    const directory = await SnapshotDirectory.create();
    const host = await ProgramHost.create(vault, { ...directory.settings(), retain: 10 });
    const [expired = '', beforeDeletion = ''] = await host.takeSnapshots(2);
    await engine.deleteSecrets();
    const time = timeOf(await host.takeSnapshot());
    await host.loseState();
    const oldDestination = new Version11Destination(directory, undefined);
    await oldDestination.downgrade();
    await oldDestination.writeHold(expired, { until: time });
    const losses = [{ mount: engine.path, before: 24, after: 0 }];
    await oldDestination.writeHold(beforeDeletion, { losses, found_at: time, accepted_at: time });

    await host.configure({ retain: 1 });
    const latest = await host.takeSnapshot();

    expect(await host.problems()).toEqual([]);
    expect(await directory.snapshots()).toEqual([latest]);
    // The next run deletes the files that no longer belong to a snapshot.
    await host.takeSnapshot();
    expect(await directory.records(/\.hold\.json$/)).toEqual([]);
  });

  it('keeps a snapshot whose hold cannot be trusted, until you delete that file', async () => {
    const directory = await SnapshotDirectory.create();
    const key = await createSigningKey();
    const host = await ProgramHost.create(vault, { ...directory.settings(), retain: 1, signing_key: key });
    const held = await host.takeSnapshot();
    await host.loseState();
    await new Version11Destination(directory, key.file).downgrade();
    await new Version11Destination(directory, undefined).writeHold(held, { until: FAR_FUTURE });

    await host.takeSnapshot();
    const second = await host.takeSnapshot();
    expect(await directory.snapshots()).toEqual([held, second]);

    await directory.deleteRecords(/\.hold\.json$/);
    const third = await host.takeSnapshot();
    expect(await directory.snapshots()).toEqual([third]);
  });
});
