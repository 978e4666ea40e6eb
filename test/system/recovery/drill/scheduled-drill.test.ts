import { expect, it } from 'vitest';
import { ProgramHost, stopDaemon } from '../../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../../support/catalog/snapshot-directory.ts';
import { sharedVault } from '../../../support/fixtures/program-fixture.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';
import { until } from '../../../support/helpers/wait.ts';
import { runInProcess } from '../../../support/program/in-process.ts';
import { serverBinary, TESTED_SERVER } from '../../../support/servers/install/binaries.ts';

const { vault } = await sharedVault();

it('reports a scheduled drill that cannot start its server, until a drill succeeds', async () => {
  const directory = await SnapshotDirectory.create();
  const host = await ProgramHost.create(vault, { ...directory.settings(), drill: { server: '/missing' } });
  await host.takeSnapshot();
  await host.run('drill', '--scheduled');

  const daemon = host.startDaemon();
  const { problems } = await host.untilStatus('a failed drill', (status) => status.problems.length > 0);
  expect(problems).toMatchObject([
    { topic: 'drill', message: expect.stringContaining('/missing: not found') },
  ]);

  await host.configure({ drill: { server: await serverBinary(TESTED_SERVER) } });
  await host.run('drill', '--scheduled');
  await host.untilStatus('no problem', (status) => status.problems.length === 0);
  await stopDaemon(daemon);
});

it('keeps what a drill has found in a snapshot if the next one cannot start its server', async () => {
  const directory = await SnapshotDirectory.create();
  const host = await ProgramHost.create(vault, { ...directory.settings(), drill: { server: '/missing' } });
  await directory.rot(await host.takeSnapshot());
  await host.run('drill', '--scheduled');
  await host.takeSnapshot();
  await host.run('drill', '--scheduled');

  const files = await directory.records(/^drill-/);
  const damage = { latest: { error: { code: 'archive_corrupt' } } };
  expect(await Promise.all(files.map((file) => directory.readRecord(file)))).toMatchObject([damage, damage]);
});

it('reports a scheduled drill that finds stale data, although no snapshot is overdue', async () => {
  const directory = await SnapshotDirectory.create();
  const drill = { server: await serverBinary(TESTED_SERVER), max_age: '1s' };
  const host = await ProgramHost.create(vault, { ...directory.settings(), drill });
  await host.takeSnapshot();
  const staleMs = Date.now() + 1_000;
  await until('the data to be stale', async () => Date.now() > staleMs);
  await host.run('drill', '--scheduled');

  const daemon = host.startDaemon();
  const { problems } = await host.untilStatus('a failed drill', (status) => status.problems.length > 0);
  await stopDaemon(daemon);

  expect(problems).toMatchObject([
    { topic: 'drill', code: 'stale', message: expect.stringContaining('but drill.max_age is 1 s') },
  ]);
});

it('records a scheduled drill at the destination, even if there is no configuration file', async () => {
  const directory = await SnapshotDirectory.create();
  const env = {
    VAULT_SNAPSHOTD_ADDR: vault.address,
    VAULT_SNAPSHOTD_TOKEN: vault.daemonToken,
    VAULT_SNAPSHOTD_SPOOL_PATH: await scratchDirectory(),
    VAULT_SNAPSHOTD_LOCAL_STORAGE_PATH: directory.path,
    VAULT_SNAPSHOTD_DRILL_SERVER: await serverBinary(TESTED_SERVER),
  };
  expect(await runInProcess(['--once'], { env })).toMatchObject({ code: 0 });

  expect(await runInProcess(['drill', '--scheduled'], { env })).toMatchObject({ code: 0 });

  const [record = ''] = await directory.records(/^drill-/);
  expect(await directory.readRecord(record)).toMatchObject({ result: 'accepted, not opened' });
});
