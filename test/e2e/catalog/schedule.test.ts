// Whatever a listing says about the daemon's own snapshots, it must not make the daemon take more of them.

import { describe, expect } from 'vitest';
import { takenAt } from '../../../src/core/snapshot/name.ts';
import { Bucket, isRead } from '../../support/catalog/bucket.ts';
import { ProgramHost, stopDaemon } from '../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import { sharedVault } from '../../support/fixtures/program-fixture.ts';
import { itConcurrent } from '../../support/helpers/test-end.ts';
import { sharedSeaweedfs } from '../../support/servers/storage/seaweedfs.ts';

const INTERVAL_MS = 2_000;
const frequency = `${INTERVAL_MS / 1000}s`;

const [{ vault }, s3] = await Promise.all([sharedVault(), sharedSeaweedfs()]);

/** Runs the daemon until it has stored three snapshots, and checks that each has its own interval. */
async function expectOnePerInterval(host: ProgramHost): Promise<void> {
  const daemon = host.startDaemon();
  const timesMs: number[] = [];
  while (timesMs.length < 3) {
    const { name } = JSON.parse(await daemon.line(/run_done/));
    timesMs.push(takenAt(name)!.getTime());
  }
  await stopDaemon(daemon);
  // Two consecutive snapshots can be close together, at the end of one interval and the start of the next.
  // But a whole interval lies between the first and the third.
  expect(timesMs[2]! - timesMs[0]!).toBeGreaterThanOrEqual(INTERVAL_MS);
}

describe('the daemon', () => {
  itConcurrent('takes one snapshot per interval if it can only put, list and delete', async () => {
    const bucket = await Bucket.create(s3);
    bucket.refuse = (request) => (isRead(request) ? 'AccessDenied' : undefined);
    const host = await ProgramHost.create(vault, { ...bucket.settings(), frequency, retain: 1 });

    await expectOnePerInterval(host);

    // Without the catalog, retention deletes nothing.
    expect((await bucket.snapshots()).length).toBeGreaterThanOrEqual(3);
  });

  itConcurrent('alerts about a missing snapshot even if retention would drop it within seconds', async () => {
    const directory = await SnapshotDirectory.create();
    const host = await ProgramHost.create(vault, { ...directory.settings(), frequency, retain: 3 });
    const daemon = host.startDaemon();
    const { name } = JSON.parse(await daemon.line(/run_done/));
    await daemon.line(/run_done/);

    await directory.delete(name);

    const alert = JSON.parse(await daemon.line(/"event":"problem".*"topic":"missing"/));
    expect(alert.message).toContain('1 snapshot is missing');
  });
});
