// A proxy holds back each transfer until the command has shown its progress.

import { afterAll, beforeAll, expect, it } from 'vitest';
import { run } from '../../../src/cli/run.ts';
import { FakeHost } from '../../support/fakes/fake-host.ts';
import { clusterNameOf, createRecoveryFixture, isRestore } from '../../support/fixtures/recovery-fixture.ts';
import { until } from '../../support/helpers/wait.ts';
import { passThrough } from '../../support/proxies/proxy.ts';
import { proxyForTest } from '../../support/proxies/proxy-for-test.ts';
import { removeVault, startVault } from '../../support/servers/vault/vault.ts';
import { fillVault } from '../../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';

let node: VaultNode;

beforeAll(async () => {
  node = await startVault();
  await fillVault(node, 4_000_000);
});

afterAll(() => node && removeVault(node));

const untilShown = (host: FakeHost, line: RegExp) => until(`${line}`, async () => line.test(host.stderr));

it.each([
  ['a terminal', true, /\d+% of 4\.\d+ MB, \d+ \w+ left: taking a snapshot of http/],
  ['its log', false, /info {2}still working event=progress step="\d+% of 4\.\d+ MB, .+ left: taking a snap/],
])('shows the progress of --once in %s', async (_where, isStderrTerminal, line) => {
  const proxy = await proxyForTest(node.address, async (exchange) => {
    if (!exchange.path.endsWith('raft/snapshot')) return await passThrough(exchange);
    const response = await exchange.forward();
    const pauseHalfway = async function* () {
      let bytes = 0;
      for await (const chunk of response) {
        yield chunk;
        bytes += chunk.length;
        if (bytes > 2_000_000) await untilShown(host, line);
      }
    };
    return await exchange.relay(response, pauseHalfway());
  });
  const { directory } = await createRecoveryFixture(node, {}, { addr: proxy.address });
  const argv = ['--once', '--config', `${directory}/snapshot.json`];
  const host: FakeHost = new FakeHost({ argv, homeDirectory: directory, isStderrTerminal });

  expect(await run(host), host.stderr).toBe(0);
  expect(host.stderr).toMatch(line);
});

it('shows each slow step of a restore', async () => {
  const steps = [
    /reading the current state/,
    /saving the current state/,
    /sending \S+ to the server/,
    /waiting for the server to apply/,
  ];
  let isUploaded = false;
  let transfers = 0;
  const proxy = await proxyForTest(node.address, async (exchange) => {
    if (isUploaded) await untilShown(host, steps[3]!);
    else if (exchange.path.endsWith('raft/snapshot')) await untilShown(host, steps[transfers++]!);
    isUploaded ||= isRestore(exchange);
    await passThrough(exchange);
  });
  const fixture = await createRecoveryFixture(node, { addr: proxy.address });
  await fixture.take();
  const host: FakeHost = new FakeHost({
    argv: ['restore', '--config', fixture.config, '--confirm', await clusterNameOf(node)],
    env: { VAULT_TOKEN: node.adminToken },
    homeDirectory: fixture.directory,
    isStderrTerminal: true,
  });

  expect(await run(host), host.stderr).toBe(0);
  for (const step of steps) expect(host.stderr).toMatch(step);
});
