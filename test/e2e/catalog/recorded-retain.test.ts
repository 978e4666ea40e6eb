// The catalog records `retain`, so that there is time to notice a typo or a misconfigured node.

import { describe, expect } from 'vitest';
import { DAY_MS, HOUR_MS } from '../../../src/base/units.ts';
import { Bucket } from '../../support/catalog/bucket.ts';
import { ProgramHost, stopDaemon } from '../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import { startFakeLeader } from '../../support/fixtures/cli-fixture.ts';
import { sharedVault } from '../../support/fixtures/program-fixture.ts';
import { STANDBY_RESPONSES } from '../../support/fixtures/vault-client-fixture.ts';
import { itConcurrent } from '../../support/helpers/test-end.ts';
import { sharedSeaweedfs } from '../../support/servers/storage/seaweedfs.ts';

const [{ vault }, s3] = await Promise.all([sharedVault(), sharedSeaweedfs({ checksSignatures: false })]);

/** Takes three snapshots with `retain: 3`, two days and an hour ago. */
async function createFixture() {
  const directory = await SnapshotDirectory.create();
  const host = await ProgramHost.create(vault, { ...directory.settings(), retain: 3 }, 'vault-1');
  host.clock.offsetMs = -(2 * DAY_MS + HOUR_MS);
  return { directory, host, names: await host.takeSnapshots(3) };
}

/** Creates a leader that has taken three snapshots with `retain: 3` two hours ago, and a standby with that rule. */
async function createNodes() {
  const bucket = await Bucket.create(s3);
  const settings = { ...bucket.settings(), retain: 3 };
  const leader = await ProgramHost.create(vault, settings, 'vault-1');
  leader.clock.offsetMs = -2 * HOUR_MS;
  await leader.takeSnapshots(3);
  const { cluster_id: id } = Object((await vault.request('GET', 'sys/health')).json);
  const { address: addr } = await startFakeLeader(STANDBY_RESPONSES);
  const standby = await ProgramHost.create(vault, { ...settings, addr, cluster: { id } }, 'vault-2');
  return { bucket, leader, standby };
}

describe.concurrent('"retain"', () => {
  itConcurrent('applies after two days if it keeps less, and says so once without an alert', async () => {
    const { directory, host } = await createFixture();
    await host.configure({ retain: 1 });

    const logs = [await host.run('--once'), await host.run('--once')].map(({ stderr }) => stderr);
    expect(logs.map((log) => log.includes('"event":"retain_lowered"'))).toEqual([true, false]);
    host.clock.offsetMs = -2 * HOUR_MS;
    await host.takeSnapshot();
    expect(await directory.snapshots()).toHaveLength(3);

    host.clock.offsetMs = 0;
    const latest = await host.takeSnapshot();
    expect(await directory.snapshots()).toEqual([latest]);
    expect(host.alerts).toEqual([]);
  });

  itConcurrent('shows the date and the command in the status while it waits', async () => {
    const { host } = await createFixture();
    host.clock.offsetMs = 0;
    await host.configure({ retain: 1 });
    await host.takeSnapshot();

    const daemon = host.startDaemon();
    const status = await host.untilStatus('the note', ({ summary = [] }) =>
      summary.join().includes('retain'),
    );
    await stopDaemon(daemon);

    expect(status).toMatchObject({ code: 0, problems: [] });
    expect(status.summary).toContainEqual(
      expect.stringMatching(
        /"retain" on vault-1 keeps last 1 instead of last 3. That applies from \d{4}-.*Z, or when you run "vault-snapshotd prune" there$/,
      ),
    );
  });

  itConcurrent(
    'does not apply if it keeps less on one node, and another node is the leader in between',
    async () => {
      const { directory, host } = await createFixture();
      const misconfigured = await ProgramHost.create(
        vault,
        { ...directory.settings(), retain: 1 },
        'vault-2',
      );
      misconfigured.clock.offsetMs = host.clock.offsetMs;
      await misconfigured.takeSnapshot();
      await host.takeSnapshot();

      misconfigured.clock.offsetMs = 0;
      await misconfigured.takeSnapshot();

      expect(await directory.snapshots()).toHaveLength(3);
    },
  );

  itConcurrent('causes an alert from a standby if it keeps less on the leader', async () => {
    const { bucket, leader, standby } = await createNodes();
    await leader.configure({ retain: 1 });
    await leader.takeSnapshot();
    standby.clock.offsetMs = leader.clock.offsetMs;
    await standby.run('--once');
    expect(standby.alerts).toEqual([]);

    leader.clock.offsetMs = 0;
    standby.clock.offsetMs = 0;
    await leader.takeSnapshot();
    const files = await bucket.files();
    const { code, stderr } = await standby.run('--once');

    expect(code).toBe(0);
    expect(standby.alerts).toEqual(['lower_retain']);
    expect(stderr).toContain('vault-1 keeps last 1, but vault-2 keeps last 3');
    // The standby stores no catalog, and deletes nothing.
    expect(await bucket.files()).toEqual(files);
    expect(await bucket.snapshots()).toHaveLength(3);
  });
});

describe.concurrent('prune', () => {
  itConcurrent('lists what a lower "retain" deletes, and only applies it if you agree', async () => {
    const { directory, host, names } = await createFixture();
    await host.configure({ retain: 1 });

    const inScript = await host.run('prune');
    const declined = await host.runInteractively(['prune'], () => 'n');
    expect(inScript.problems).toMatchObject([{ fix: expect.stringContaining('--yes') }]);
    expect(declined.stderr).toContain('local: "retain" keeps last 1 instead of last 3');
    expect(declined.stderr).toContain(`local: would delete ${names[0]}`);
    expect([inScript.code, declined.code]).not.toContain(0);
    expect(await directory.snapshots()).toEqual(names);

    expect((await host.runInteractively(['prune'], () => 'y')).code).toBe(0);
    expect(await directory.snapshots()).toEqual([names[2]]);
    const latest = await host.takeSnapshot();
    expect(await directory.snapshots()).toEqual([latest]);
  });

  itConcurrent('shows a lower "retain" in a dry run, and applies it with --yes', async () => {
    const { directory, host, names } = await createFixture();
    await host.configure({ retain: 2 });

    expect(await host.run('prune', '--dry-run')).toMatchObject({
      code: 0,
      rows: [{ result: 'kept' }, { result: 'kept' }, { name: names[0], result: 'would be deleted' }],
      problems: [{ message: '"retain" keeps last 2 instead of last 3' }],
    });
    expect(await directory.snapshots()).toEqual(names);

    expect((await host.run('prune', '--yes')).code).toBe(0);
    expect(await directory.snapshots()).toEqual(names.slice(1));
  });
});
