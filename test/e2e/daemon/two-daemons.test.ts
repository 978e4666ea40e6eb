// Tests processes that use the same state directory, at the same time or after one of them was killed.

import { describe, expect, it } from 'vitest';
import { SnapshotProxy } from '../../support/fakes/vault/snapshot-proxy.ts';
import {
  createProgramFixture,
  expectOnlySnapshots,
  listTree,
  sharedVault,
  startIdleDaemon,
} from '../../support/fixtures/program-fixture.ts';
import { runProgram, startProgram } from '../../support/program/program.ts';

const { vault, role } = await sharedVault();

const ROUNDS = process.env.VAULT_SNAPSHOTD_TEST_FULL === '1' ? 50 : 2;

it('starts a daemon after another one was killed', async () => {
  const { fixture, program } = await startIdleDaemon(vault.address, role);
  program.signal('SIGKILL');
  await program.ended;
  const nextDaemon = startProgram(['--config', fixture.config]);
  await nextDaemon.until(
    'a response',
    async () => (await runProgram(['status', '--config', fixture.config])).code === 0,
  );
  nextDaemon.signal('SIGTERM');
  expect((await nextDaemon.ended).code).toBe(0);
  expect((await listTree(fixture.state)).filter((name) => name.includes('.lock'))).toEqual([]);
});

it('lets a running daemon take the snapshot for --once', async () => {
  const { fixture, program } = await startIdleDaemon(vault.address, role);
  expect(await runProgram(['--once', '--config', fixture.config])).toMatchObject({
    code: 0,
    stderr: expect.stringContaining(`Successfully created local snapshot to ${fixture.destination}/`),
  });
  await program.line(/run done/);
  program.signal('SIGTERM');
  await program.ended;
  await expectOnlySnapshots(fixture, 2);
});

it('removes the lock of a killed --once when a daemon starts', async () => {
  const proxy = await SnapshotProxy.forTest(vault.address);
  const { reached } = proxy.hold(1_000);
  const fixture = await createProgramFixture(proxy.address, role);
  const killed = startProgram(['--once', '--config', fixture.config]);
  await reached;
  killed.signal('SIGKILL');
  await killed.ended;
  await fixture.configure({ addr: vault.address });
  await startProgram(['--config', fixture.config]).line(/event=started/);
  const locks = (await listTree(fixture.state)).filter((name) => name.endsWith('.lock'));
  expect(locks).toEqual([expect.stringMatching(/^\.daemon-/)]);
});

describe('two simultaneous runs of --once', () => {
  it('succeed', async () => {
    const fixture = await createProgramFixture(vault.address, role);
    for (let round = 1; round <= ROUNDS; round++) {
      const pair = await Promise.all([
        runProgram(['--once', '--config', fixture.config]),
        runProgram(['--once', '--config', fixture.config]),
      ]);
      for (const { code, stderr } of pair) {
        expect({ code, stderr }).toEqual({ code: 0, stderr: expect.not.stringMatching(/ (warn|error) /) });
      }
      await expectOnlySnapshots(fixture, 2 * round);
    }
  });
});
