// Vault 1.21 deadlocks if a restore stops autopilot at the moment when autopilot updates its state. That is
// rare with the default interval, so these tests let autopilot update all the time. Then they do what the
// command tells the operator to do. They take minutes, because the command first gives the server time.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { expect } from 'vitest';
import {
  clusterNameOf,
  createRecoveryFixture,
  mountSecret,
  runRestore,
  secretOf,
} from '../../../support/fixtures/recovery-fixture.ts';
import { itConcurrent, onTestFinished } from '../../../support/helpers/test-end.ts';
import { until } from '../../../support/helpers/wait.ts';
import { BUNDLE_COMMAND } from '../../../support/program/program.ts';
import { serverBinary, VAULT } from '../../../support/servers/install/binaries.ts';
import { emptyVaultForTest, vaultForTest } from '../../../support/servers/vault/vault-for-test.ts';
import { VaultNode } from '../../../support/servers/vault/vault-node.ts';

const binary = await serverBinary(VAULT);
const BUSY_AUTOPILOT = { binary, hasAutopilot: true, autopilotUpdateInterval: '1us' };
const HINT_TIMEOUT_MS = 300_000;

/**
 * Runs a command until it suggests a restart, checks that the server's log is as the command describes it,
 * and restarts the server. Returns the result of the command, and the restarted server. That one runs without
 * autopilot, so that the next restore cannot deadlock, too.
 */
async function runAndFollowHint(node: VaultNode, args: readonly string[]) {
  const [program, main] = BUNDLE_COMMAND;
  const env = { PATH: process.env.PATH, VAULT_ADDR: node.address, VAULT_TOKEN: node.rootToken };
  const command = spawn(program, [main, ...args], { env, stdio: ['ignore', 'pipe', 'pipe'] });
  onTestFinished(() => void command.kill('SIGKILL'));
  const closed = once(command, 'close');
  let output = '';
  for (const stream of [command.stdout, command.stderr]) stream.on('data', (chunk) => (output += chunk));

  const hasHintOrEnded = async () => output.includes('still waiting') || command.exitCode !== null;
  await until('the hint', hasHintOrEnded, HINT_TIMEOUT_MS);
  expect(output).toContain(
    `still waiting for ${node.address}. If its log has "pre-seal teardown starting" but no "pre-seal teardown complete" after that, it is stuck: kill it and start it again`,
  );
  const teardowns = (await readFile(node.logFile, 'utf8')).match(/pre-seal teardown \w+/g);
  expect(teardowns?.at(-1)).toBe('pre-seal teardown starting');

  await node.kill();
  const restarted = new VaultNode({ ...node.settings, env: { VAULT_RAFT_AUTOPILOT_DISABLE: '1' } });
  restarted.adopt(node);
  onTestFinished(() => restarted.kill());
  await restarted.start();

  const [code] = await closed;
  return { code, output, restarted };
}

itConcurrent('"restore" suggests a restart if Vault deadlocks, and works the next time', async () => {
  const node = await vaultForTest(BUSY_AUTOPILOT);
  await mountSecret(node);
  await node.write('app/secret', { value: 'before' });
  const fixture = await createRecoveryFixture(node);
  await fixture.take();
  await node.write('app/secret', { value: 'after' });
  const flags = ['--confirm', await clusterNameOf(node)];

  const args = ['restore', '--config', fixture.config, ...flags];
  const { code, output, restarted } = await runAndFollowHint(node, args);
  expect(code, output).toBe(5);
  expect(output).toContain('nothing was changed: it did not apply the snapshot');
  expect(await secretOf(restarted)).toBe('after');

  // The first run has stored a safety snapshot, but the same command must still restore the older one.
  const secondRun = await runRestore(fixture, ...flags);
  expect(secondRun.code, secondRun.stderr).toBe(0);
  expect(await secretOf(restarted)).toBe('before');
});

itConcurrent('"bootstrap" suggests a restart if Vault deadlocks, and works the next time', async () => {
  const source = await vaultForTest({ binary });
  await mountSecret(source);
  await source.write('app/secret', { value: 'kept' });
  const sourceHost = await createRecoveryFixture(source);
  await sourceHost.take();
  const node = await emptyVaultForTest({ ...BUSY_AUTOPILOT, nodeId: 'new' });
  node.adopt(source);
  const fixture = await createRecoveryFixture(node, { local_storage: { path: sourceHost.destination } });

  const args = ['bootstrap', '--config', fixture.config];
  const { code, output, restarted } = await runAndFollowHint(node, args);
  expect(code, output).not.toBe(0);
  expect(output).toContain('did not apply the snapshot');

  const secondRun = await fixture.call(args);
  expect(secondRun.code, secondRun.stderr).toBe(0);
  expect(await secretOf(restarted)).toBe('kept');
});
