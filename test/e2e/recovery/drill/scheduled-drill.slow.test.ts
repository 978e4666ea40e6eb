import { expect, it } from 'vitest';
import { ProgramHost, stopDaemon } from '../../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../../support/catalog/snapshot-directory.ts';
import { sharedVault } from '../../../support/fixtures/program-fixture.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';
import { runInProcess, startInProcess } from '../../../support/program/in-process.ts';
import { serverBinary, TESTED_SERVER } from '../../../support/servers/install/binaries.ts';

const { vault } = await sharedVault();

it('runs a restore drill on its schedule, and records it at the destination', async () => {
  const directory = await SnapshotDirectory.create();
  const drill = { server: await serverBinary(TESTED_SERVER) };
  const host = await ProgramHost.create(vault, { ...directory.settings(), drill });
  const name = await host.takeSnapshot();
  await host.configure({ drill_schedule: '2s' });

  const daemon = host.startDaemon();
  const record = await daemon.until(
    'the record of a drill',
    async () => (await directory.records(/^drill-/))[0],
  );
  await stopDaemon(daemon);

  // The daemon has no unseal keys.
  expect(await directory.readRecord(record)).toMatchObject({ name, result: 'accepted, not opened' });
});

it('reports a scheduled drill that finds stale data, although no snapshot is overdue', async () => {
  const directory = await SnapshotDirectory.create();
  const drill = { server: await serverBinary(TESTED_SERVER), max_age: '1s' };
  const host = await ProgramHost.create(vault, { ...directory.settings(), drill });
  await host.takeSnapshot();
  await host.configure({ drill_schedule: '2s' });

  const daemon = host.startDaemon();
  const { problems } = await host.untilStatus('a failed drill', (status) => status.problems.length > 0);
  await stopDaemon(daemon);

  expect(problems).toMatchObject([
    { topic: 'drill', code: 'stale', message: expect.stringContaining('but drill.max_age is 1 s') },
  ]);
});

it('passes its variables on to the drill if there is no configuration file', async () => {
  const directory = await SnapshotDirectory.create();
  const env = {
    VAULT_SNAPSHOTD_ADDR: vault.address,
    VAULT_SNAPSHOTD_TOKEN: vault.rootToken,
    VAULT_SNAPSHOTD_SPOOL_PATH: await scratchDirectory(),
    VAULT_SNAPSHOTD_LOCAL_STORAGE_PATH: directory.path,
    VAULT_SNAPSHOTD_DRILL_SERVER: await serverBinary(TESTED_SERVER),
    VAULT_SNAPSHOTD_DRILL_SCHEDULE: '2s',
  };
  expect(await runInProcess(['--once'], { env })).toMatchObject({ code: 0 });

  const daemon = startInProcess([], { env });
  const record = await daemon.until(
    'the record of a drill',
    async () => (await directory.records(/^drill-/))[0],
  );
  await stopDaemon(daemon);

  expect(await directory.readRecord(record)).toMatchObject({ result: 'accepted, not opened' });
});
