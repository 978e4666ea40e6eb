// Tests buckets whose credentials lack permissions. `write_only` declares that the daemon cannot list a
// destination. Without it, a denied listing is a problem.

import { describe, expect, it } from 'vitest';
import { Bucket } from '../../support/catalog/bucket.ts';
import { ProgramHost, stopDaemon } from '../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import { type Settings, sharedVault } from '../../support/fixtures/program-fixture.ts';
import { sharedSeaweedfs } from '../../support/servers/storage/seaweedfs.ts';

const [{ vault }, s3] = await Promise.all([sharedVault(), sharedSeaweedfs()]);

const BOTH_CAUSES = expect.stringMatching(/^allow the daemon to .* list .*"write_only": true/);

function settingsOf(bucket: Bucket, keys: Settings): Settings {
  return { aws_storage: { ...Object(bucket.settings().aws_storage), ...keys } };
}

async function createFixture(keys: Settings, settings: Settings = {}) {
  const bucket = await Bucket.create(s3);
  return { bucket, host: await ProgramHost.create(vault, { ...settingsOf(bucket, keys), ...settings }) };
}

function allowOnlyUploads(bucket: Bucket): void {
  bucket.refuse = ({ action }) => (action === 'put' ? undefined : 'AccessDenied');
  bucket.refuseListing = () => 'AccessDenied';
}

describe('a denied listing without "write_only"', () => {
  it('is a problem whose fix names both causes, and snapshots are still stored', async () => {
    const { bucket, host } = await createFixture({});
    allowOnlyUploads(bucket);

    const daemon = host.startDaemon();
    await daemon.line(/run_done/);

    expect((await host.run('status')).problems).toMatchObject([
      { destination: 'aws', level: 'attention', code: 'storage_denied', fix: BOTH_CAUSES },
    ]);
    await stopDaemon(daemon);
    expect(await host.run('--once')).toMatchObject({ code: 0 });
    expect(await bucket.snapshots()).toHaveLength(2);
    expect(await host.run('check')).toMatchObject({ code: 77, problems: [{ fix: BOTH_CAUSES }] });
  });

  it('does not keep the daemon from retrying after a denied upload', async () => {
    const { bucket, host } = await createFixture({}, { frequency: '1s' });
    bucket.refuse = () => 'AccessDenied';
    bucket.refuseListing = () => 'AccessDenied';
    const daemon = host.startDaemon();
    await daemon.line(/destination_failed/);

    bucket.refuse = () => undefined;

    await daemon.line(/run_done/);
    await stopDaemon(daemon);
  });
});

describe('a destination with "write_only"', () => {
  it('gets snapshots without a warning, whatever the general "retain" is', async () => {
    const { bucket, host } = await createFixture({ write_only: true }, { retain: 1 });
    allowOnlyUploads(bucket);

    await host.takeSnapshot();
    const { stderr, ...result } = await host.run('--once');

    expect(result).toMatchObject({ code: 0, problems: [] });
    expect(stderr).not.toMatch(/"level":"(warn|error)"/);
    expect(await bucket.snapshots()).toHaveLength(2);
    expect(await host.run('check')).toMatchObject({ code: 0, problems: [] });
  });

  it('is never pruned, and "check" notes credentials that can do more than write', async () => {
    const { bucket, host } = await createFixture({ write_only: true }, { retain: 1 });

    await host.takeSnapshots(2);
    await host.run('prune');

    expect(await bucket.snapshots()).toHaveLength(2);
    expect(await bucket.catalogs()).toEqual([]);
    expect((await host.run('list')).rows).toHaveLength(2);
    const { code, rows } = await host.run('check');
    expect(code).toBe(0);
    expect(rows).toContainEqual(expect.objectContaining({ proof: 'write_only', result: 'note' }));
  });

  it('ends the alerts about what the daemon saw there before', async () => {
    const { bucket, host } = await createFixture({});
    const [first] = await host.takeSnapshots(2);
    await bucket.delete(first!);
    expect(await host.run('--once')).toMatchObject({ code: 3 });

    allowOnlyUploads(bucket);
    await host.configure(settingsOf(bucket, { write_only: true }));

    expect(await host.run('--once')).toMatchObject({ code: 0, problems: [] });
  });

  it('is skipped with a note by commands that have another destination', async () => {
    const directory = await SnapshotDirectory.create();
    const { bucket, host } = await createFixture({ write_only: true }, directory.settings());
    allowOnlyUploads(bucket);
    await host.takeSnapshot();
    const note = { destination: 'aws', message: 'skipped, because it is write-only' };

    for (const command of ['list', 'verify', 'prune', 'report', 'copy'])
      expect(await host.run(command), command).toMatchObject({ code: 0, problems: [note] });
    for (const command of ['list', 'verify'])
      expect(await host.run(command, '--destination', 'aws'), command).toMatchObject({ code: 77 });
    expect(await host.run('copy', '--to', 'aws')).toMatchObject({ code: 77 });
    expect(await host.run('accept', 'missing', '--yes')).toMatchObject({ code: 0 });
  });

  it('is a problem for a watcher that cannot list it', async () => {
    const { bucket, host } = await createFixture({ write_only: true });
    allowOnlyUploads(bucket);

    expect(await host.run('watch', '--once')).toMatchObject({
      code: 77,
      problems: [{ fix: expect.not.stringContaining('write_only') }],
    });
  });

  it('fails "check" if it has its own "retain"', async () => {
    const { host } = await createFixture({ write_only: true, retain: 3 });

    expect(await host.run('check', '--offline')).toMatchObject({
      code: 78,
      problems: [{ message: expect.stringContaining('retain: has no effect with "write_only"') }],
    });
  });
});

it('only needs the permission to delete if "retain" deletes snapshots', async () => {
  const { bucket, host } = await createFixture({}, { retain: 0 });
  bucket.refuse = ({ action }) => (action === 'delete' ? 'AccessDenied' : undefined);

  const { code, rows } = await host.run('check');

  expect(code).toBe(0);
  expect(rows).toContainEqual(expect.objectContaining({ proof: 'delete', result: 'note' }));
  await host.takeSnapshots(4);
  expect(host.alerts).toEqual([]);
  await host.configure({ retain: 3 });
  expect(await host.run('check')).toMatchObject({ code: 77 });
});
