// Tests the catalog on an S3 server that refuses some requests, for example because of missing permissions,
// Object Lock or an archive tier. The catalog is the file at a destination that records which snapshots are
// expected there, and which ones retention must keep.

import { describe, expect, it } from 'vitest';
import { DAY_MS, MINUTE_MS } from '../../../src/base/units.ts';
import { Bucket, isCatalog, isRead } from '../../support/catalog/bucket.ts';
import { createEngine } from '../../support/catalog/engine.ts';
import { createSigningKey, ProgramHost, stopDaemon } from '../../support/catalog/program-host.ts';
import { sharedVault } from '../../support/fixtures/program-fixture.ts';
import { sharedSeaweedfs } from '../../support/servers/storage/seaweedfs.ts';

const [{ vault }, s3] = await Promise.all([sharedVault(), sharedSeaweedfs()]);

async function createFixture(retain: number) {
  const bucket = await Bucket.create(s3);
  const settings = { ...bucket.settings(), retain, signing_key: await createSigningKey() };
  return { bucket, settings, host: await ProgramHost.create(vault, settings) };
}

describe('a bucket that fails right after a mass deletion', () => {
  it('keeps the last snapshot from before the deletion if its manifest cannot be read for the comparison', async () => {
    const engine = await createEngine(vault);
    const { bucket, host } = await createFixture(1);
    const beforeDeletion = await host.takeSnapshot();
    await engine.deleteSecrets();

    bucket.refuse = (request) =>
      isRead(request) && request.file === `manifests/${beforeDeletion}.json` ? 'AccessDenied' : undefined;
    const { stderr } = await host.run('--once');
    const latest = await host.takeSnapshot();

    expect(await bucket.snapshots()).toEqual([beforeDeletion, latest]);
    expect(stderr).toContain('records_not_compared');

    bucket.refuse = () => undefined;
    host.clock.offsetMs = 2 * DAY_MS;
    await host.takeSnapshot();
    expect(host.alerts).toContain('mass_deletion');
  });

  it('gets the alert although it refuses the catalog, until you accept the deletion', async () => {
    const engine = await createEngine(vault);
    const { bucket, host } = await createFixture(1);
    const beforeDeletion = await host.takeSnapshot();
    await engine.deleteSecrets();

    bucket.refuse = ({ action, file }) => (action === 'put' && isCatalog(file) ? 'AccessDenied' : undefined);
    await host.takeSnapshot();
    expect(host.alerts).toContain('mass_deletion');
    expect(await host.topics()).toContain('mass_deletion');

    bucket.refuse = () => undefined;
    await host.accept('mass-deletion');
    const latest = await host.takeSnapshot();
    expect(await host.topics()).toEqual([]);
    expect(await bucket.snapshots()).toEqual([beforeDeletion, latest]);
  });
});

describe('a bucket that forbids overwriting and deleting', () => {
  it('records what was accepted, so that a new node knows it', async () => {
    const engine = await createEngine(vault);
    const { bucket, settings, host } = await createFixture(10);
    bucket.refuse = async ({ action, file }) => {
      const changesObject =
        action === 'delete' || (action === 'put' && (await bucket.files()).includes(file));
      return changesObject ? 'ObjectLocked' : undefined;
    };
    const missing = await host.takeSnapshot();
    await host.takeSnapshot();
    await bucket.delete(missing);
    await engine.deleteSecrets();
    await host.takeSnapshot();
    const newNode = await ProgramHost.create(vault, settings);
    expect(await newNode.topics()).toEqual(['mass_deletion', 'missing']);

    await host.accept('missing');
    await host.accept('mass-deletion');

    await newNode.takeSnapshot();
    expect(newNode.alerts).toEqual([]);
    expect(await newNode.problems()).toEqual([]);
  });
});

describe('credentials that can only put, list and delete', () => {
  it('keep all snapshots, and "status", "check" and "prune" say why', async () => {
    const { bucket, host } = await createFixture(1);
    bucket.refuse = (request) => (isRead(request) ? 'AccessDenied' : undefined);

    const snapshots = await host.takeSnapshots(3);

    expect(await host.problems()).toMatchObject([{ topic: 'unreadable', level: 'attention' }]);
    await expectPause(host, 's3:GetObject');
    expect(await bucket.snapshots()).toEqual(expect.arrayContaining([...snapshots]));
    expect(await bucket.catalogs()).toEqual([]);
  });
});

describe('a catalog in an archive tier', () => {
  it('keeps all snapshots, and "status", "check" and "prune" say why', async () => {
    const { bucket, host } = await createFixture(1);
    const first = await host.takeSnapshot();
    await host.loseState();
    bucket.refuse = ({ action, file }) =>
      action === 'get' && file.includes('catalog-') ? 'InvalidObjectState' : undefined;

    const later = await host.takeSnapshots(2);

    await expectPause(host, 'restore-object');
    expect(await bucket.snapshots()).toEqual(expect.arrayContaining([first, ...later]));
  });
});

async function expectPause(host: ProgramHost, nextStep: string): Promise<void> {
  const daemon = host.startDaemon();
  await host.untilStatus('the problem', (status) => JSON.stringify(status).includes(nextStep));
  for (const command of [['status'], ['check'], ['prune', '--dry-run'], ['prune', '--yes']]) {
    const output = JSON.stringify(await host.run(...command));
    expect(output).toContain('retention is paused, so the destination will fill up');
    expect(output).toContain(nextStep);
  }
  await stopDaemon(daemon);
}

describe('an archive tier', () => {
  /** Moves these files to the archive tier, where `HEAD` still works. */
  function archive(bucket: Bucket, files: readonly string[]): void {
    bucket.refuse = ({ action, file }) =>
      action === 'get' && files.includes(file) ? 'InvalidObjectState' : undefined;
  }

  it('causes no alert on a new node if old snapshots and manifests are archived, and retention deletes them', async () => {
    const { bucket, settings, host } = await createFixture(3);
    const [oldest, older, previous] = await host.takeSnapshots(3);
    archive(bucket, [oldest!, older!, `manifests/${oldest}.json`, `manifests/${older}.json`]);

    const newNode = await ProgramHost.create(vault, settings, 'new-node');
    const latest = await newNode.takeSnapshot();

    expect(await newNode.problems()).toEqual([]);
    expect(newNode.alerts).toEqual([]);
    expect(await bucket.snapshots()).toEqual([older, previous, latest]);
  });
});

describe('a move to another bucket', () => {
  it('leaves no problem after the second copy, and retention continues there', async () => {
    const { bucket, host } = await createFixture(0);
    const target = await Bucket.create(s3);
    await host.takeSnapshot();

    // The second copy must change the modification times, even if it follows within a second.
    target.timeAgoMs = MINUTE_MS;
    await bucket.copyTo(target);
    await host.takeScheduledSnapshots(2);
    await host.configure(target.settings());
    await host.takeSnapshot();
    target.timeAgoMs = 0;
    await bucket.copyTo(target);
    await host.takeSnapshot();

    expect(await host.problems()).toEqual([]);
    await host.lowerRetain(1);
    const latest = await host.takeSnapshot();
    expect(await target.snapshots()).toEqual([latest]);
  });
});
