// Tests how the real process reacts to signals, mostly in the middle of a run, and to a closed log pipe.

import { expect } from 'vitest';
import { SnapshotProxy } from '../../support/fakes/vault/snapshot-proxy.ts';
import {
  createProgramFixture,
  expectOnlySnapshots,
  leftoversIn,
  listTree,
  type StartedDaemon,
  sharedVault,
  snapshotsIn,
  startIdleDaemon,
  untilSignalsDelivered,
} from '../../support/fixtures/program-fixture.ts';
import { itConcurrent } from '../../support/helpers/test-end.ts';
import { startProgram } from '../../support/program/program.ts';

/** The upload has started when Vault has sent this many bytes. */
const MID_ARCHIVE_BYTES = 500_000;
const RUN_DONE = /run done/;

const { vault, role } = await sharedVault(1_000_000);

/** Starts a run, and pauses it in the middle of the archive until `release` is called. */
async function startPausedRun(
  ...args: readonly string[]
): Promise<StartedDaemon & { readonly release: () => void }> {
  const proxy = await SnapshotProxy.forTest(vault.address);
  const { reached, release } = proxy.hold(MID_ARCHIVE_BYTES);
  const fixture = await createProgramFixture(proxy.address, role);
  const program = startProgram([...args, '--config', fixture.config]);
  await reached;
  await program.until('an upload to be under way', async () =>
    (await listTree(fixture.destination)).some((path) => path.startsWith('.partial-')),
  );
  return { fixture, program, release };
}

itConcurrent('completes the current run after SIGTERM', async () => {
  const { fixture, program, release } = await startPausedRun();
  program.signal('SIGTERM');
  release();
  expect(await program.ended).toMatchObject({ code: 0, stderr: expect.stringMatching(RUN_DONE) });
  await expectOnlySnapshots(fixture, 1);
});

for (const [args, signal, code] of [
  [[], 'SIGTERM', 0],
  [['--once'], 'SIGINT', 143],
] as const)
  itConcurrent(`stops immediately after a second ${signal} and exits with ${code}: ${args}`, async () => {
    const { fixture, program } = await startPausedRun(...args);
    program.signal(signal);
    // Send the second signal only after the first was received, because Linux would merge them.
    await untilSignalsDelivered(program.pid);
    program.signal(signal);
    expect((await program.ended).code).toBe(code);
    expect((await listTree(fixture.destination)).filter((path) => path !== 'manifests')).toEqual([]);
    expect(await leftoversIn(fixture.state)).toEqual([]);
  });

itConcurrent(
  'takes another snapshot after SIGUSR1 during a run, and does not start the debugger',
  async () => {
    const { fixture, program, release } = await startPausedRun();
    program.signal('SIGUSR1');
    await untilSignalsDelivered(program.pid);
    release();
    await program.line(RUN_DONE);
    await program.line(RUN_DONE);
    program.signal('SIGTERM');
    expect((await program.ended).stderr).not.toMatch(/debugger/i);
    await expectOnlySnapshots(fixture, 2);
  },
);

itConcurrent('keeps taking snapshots if its log pipe is closed', async () => {
  const { fixture, program } = await startIdleDaemon(vault.address, role);
  program.closeLog();
  await program.until('another snapshot', async () => {
    program.signal('SIGUSR1');
    return (await snapshotsIn(fixture.destination)).length >= 2;
  });
  program.signal('SIGTERM');
  expect((await program.ended).code).toBe(0);
  await expectOnlySnapshots(fixture, (await snapshotsIn(fixture.destination)).length);
});
