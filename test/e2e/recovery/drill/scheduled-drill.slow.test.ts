import { expect, it } from 'vitest';
import { ProgramHost, stopDaemon } from '../../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../../support/catalog/snapshot-directory.ts';
import { sharedVault } from '../../../support/fixtures/program-fixture.ts';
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
