// Tests clusters that were created from a snapshot, and therefore have the same cluster ID as their source. A
// clone that writes to the source's destination must cause an alert. A cluster that replaces a lost one, or
// that has its own destination, must not.

import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect } from 'vitest';
import { DAY_MS, HOUR_MS } from '../../../src/base/units.ts';
import { createEngine } from '../../support/catalog/engine.ts';
import { createSigningKey, ProgramHost, stopDaemon } from '../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import type { Settings } from '../../support/fixtures/program-fixture.ts';
import { itConcurrent } from '../../support/helpers/test-end.ts';
import { until } from '../../support/helpers/wait.ts';
import { removeVault } from '../../support/servers/vault/vault.ts';
import { emptyVaultForTest, vaultForTest } from '../../support/servers/vault/vault-for-test.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';

const SECRET = 'app/database';
const CANARY = 'app/canary';

async function startProduction(): Promise<VaultNode> {
  const vault = await vaultForTest({ nodeId: 'vault-0' });
  await vault.write('sys/mounts/app', { type: 'kv', options: { version: '1' } });
  await vault.write(SECRET, { value: 'production' });
  return vault;
}

/** Raises the server's raft term, as a few restarts would. */
async function holdElections(vault: VaultNode): Promise<void> {
  for (let election = 0; election < 4; election++) {
    await vault.seal();
    await vault.unseal();
  }
}

/** Writes the server's unseal keys to a file on the host, and returns its path. */
async function writeKeys(vault: VaultNode, host: ProgramHost): Promise<string> {
  const path = join(host.directory, 'keys');
  await writeFile(path, vault.keys.join('\n'), { mode: 0o600 });
  return path;
}

/** Starts a new server, and runs `bootstrap` on it with this snapshot file of `source`. */
async function bootstrap(
  source: VaultNode,
  file: string,
  options: { readonly nodeId: string; readonly port?: number },
): Promise<VaultNode> {
  const vault = await emptyVaultForTest(options);
  vault.adopt(source);
  const host = await ProgramHost.create(vault, (await SnapshotDirectory.create()).settings());
  const output = await host.run('bootstrap', '--snapshot', file, '--keys', await writeKeys(source, host));
  expect(output.code, JSON.stringify(output)).toBe(0);
  return vault;
}

async function readSecret(vault: VaultNode): Promise<unknown> {
  return (await vault.request('GET', SECRET, undefined, vault.rootToken)).json.data;
}

describe.concurrent("a staging clone that stores its snapshots at production's destination", () => {
  /**
   * Production takes three snapshots with `retain: 3`. Then a clone of the first one takes three with
   * `retain: 1`, and with a higher raft index and term.
   */
  async function runClone(nodeId: string, changes: Settings = {}) {
    const production = await startProduction();
    const directory = await SnapshotDirectory.create();
    const settings = { ...directory.settings(), retain: 3, ...changes };
    const productionHost = await ProgramHost.create(production, settings, 'production');
    const productionSnapshots = await productionHost.takeSnapshots(3);
    const clone = await bootstrap(production, join(directory.path, productionSnapshots[0]!), { nodeId });
    await holdElections(clone);
    for (let write = 0; write < 30; write++) await clone.write(SECRET, { value: write });
    await clone.write(SECRET, { value: 'staging' });
    const cloneHost = await ProgramHost.create(clone, { ...settings, retain: 1 }, 'staging');
    const cloneSnapshots = await cloneHost.takeSnapshots(3);
    return { production, productionHost, productionSnapshots, cloneHost, cloneSnapshots, directory };
  }

  // Only the raft addresses tell these two clusters apart. unit/core/catalog/breaks.test.ts has the other signs.
  itConcurrent('causes an alert, pauses retention and misleads no recovery', async () => {
    const fixture = await runClone('vault-0');
    const { production, productionHost: host, productionSnapshots, cloneSnapshots, directory } = fixture;

    expect(await directory.snapshots()).toEqual([...productionSnapshots, ...cloneSnapshots]);
    const indexes = (await host.run('list')).rows.map(({ index }) => Number(index));
    expect(indexes).toEqual(indexes.toSorted((a, b) => b - a));

    await production.request('DELETE', SECRET, undefined, production.rootToken);
    const keys = await writeKeys(production, host);
    const recovered = await host.run('recover', SECRET, '--yes', '--keys', keys);
    expect(recovered.stderr.match(/might be from a clone/g)).toHaveLength(1);
    expect(recovered.code).not.toBe(0);
    expect(await readSecret(production)).toBeUndefined();

    const next = await host.takeSnapshot();
    expect(host.alerts).toEqual([]);
    const fromClone = await fixture.cloneHost.takeSnapshot();
    const last = await host.takeSnapshot();
    expect(host.alerts).toEqual(['clone']);
    expect(await directory.snapshots()).toEqual([
      ...productionSnapshots,
      ...cloneSnapshots,
      next,
      fromClone,
      last,
    ]);
    const refusal = JSON.stringify(await host.run('restore'));
    expect(refusal).toContain('if the host staging belongs to a clone');

    const daemon = host.startDaemon();
    const status = await host.untilStatus('the clone', ({ problems }) =>
      problems.some(({ topic }) => topic === 'clone'),
    );
    expect(status.problems).toMatchObject([
      {
        topic: 'clone',
        message: expect.stringContaining('retention is paused'),
        fix: expect.stringContaining('vault-snapshotd accept clone'),
      },
    ]);
    await stopDaemon(daemon);

    await directory.delete(...cloneSnapshots, fromClone);
    await host.accept('missing');
    expect(await host.topics()).toEqual(['clone']);
    await host.accept('clone');
    const latest = await host.takeSnapshot();
    expect(await host.problems()).toEqual([]);
    expect(await directory.snapshots()).toEqual(
      expect.arrayContaining([productionSnapshots[2], next, latest]),
    );
  });

  itConcurrent(
    "does not give a recovery its value, even if the latest snapshot is production's",
    async () => {
      const { production, productionHost: host } = await runClone('staging-0', {
        signing_key: await createSigningKey(),
      });
      await production.request('DELETE', SECRET, undefined, production.rootToken);
      await production.write('app/newer', { value: 'production' });
      await host.takeSnapshot();
      await production.request('DELETE', 'app/newer', undefined, production.rootToken);
      const flags = ['--yes', '--keys', await writeKeys(production, host)];

      expect(JSON.stringify(await host.run('recover', SECRET, ...flags))).toContain('might be from a clone');
      expect(await readSecret(production)).toBeUndefined();
      // The running cluster continues the latest snapshot, so that one needs no confirmation.
      expect(await host.run('recover', 'app/newer', ...flags)).toMatchObject({
        code: 0,
        rows: [{ result: 'recovered' }],
      });
    },
  );
});

describe.concurrent('a cluster that was bootstrapped from an older snapshot', () => {
  itConcurrent('causes no alert, and keeps the snapshots from before for two days', async () => {
    const lost = await startProduction();
    const directory = await SnapshotDirectory.create();
    const host = await ProgramHost.create(lost, { ...directory.settings(), retain: 2 });
    host.clock.offsetMs = -(2 * DAY_MS + HOUR_MS);
    const older = await host.takeSnapshot();
    await holdElections(lost);
    const beforeBootstrap = await host.takeSnapshot();
    await removeVault(lost);

    await bootstrap(lost, join(directory.path, older), { nodeId: 'vault-0', port: lost.settings.port });
    const [firstAfterBootstrap, , ...lastTwo] = await host.takeSnapshots(4);

    expect(host.alerts).toEqual([]);
    expect(await directory.snapshots()).toEqual([older, beforeBootstrap, firstAfterBootstrap, ...lastTwo]);
    const daemon = host.startDaemon();
    const status = await host.untilStatus('the note about the bootstrap', ({ summary = [] }) =>
      summary.some((line) => line.includes('Retention keeps the earlier snapshots until')),
    );
    expect(status).toMatchObject({ code: 0, problems: [] });
    await stopDaemon(daemon);

    host.clock.offsetMs = 0;
    const latest = await host.takeSnapshot();
    expect(await directory.snapshots()).toEqual([lastTwo[1], latest]);
    expect(host.alerts).toEqual([]);
  });
});

describe.concurrent('a cluster that was restored to a snapshot from an earlier raft term', () => {
  itConcurrent('does not look like a clone, because it keeps its own term', async () => {
    const vault = await startProduction();
    const directory = await SnapshotDirectory.create();
    const host = await ProgramHost.create(vault, { ...directory.settings(), retain: 2 });
    const older = await host.takeSnapshot();
    await holdElections(vault);
    await vault.write(SECRET, { value: 'changed' });
    await host.takeSnapshot();

    await vault.cli(['operator', 'raft', 'snapshot', 'restore', join(directory.path, older)]);
    await until('the restore to end', async () => Object(await readSecret(vault)).value === 'production');
    const afterRestore = await host.takeSnapshots(2);

    expect(host.alerts).toEqual([]);
    expect(await directory.snapshots()).toEqual(afterRestore);
  });
});

describe.concurrent('a cluster with a canary', () => {
  async function createFixture() {
    const vault = await startProduction();
    const directory = await SnapshotDirectory.create();
    const host = await ProgramHost.create(vault, { ...directory.settings(), canary: CANARY });
    return { vault, directory, host };
  }

  itConcurrent('recovers a secret that a manual restore has lost', async () => {
    const { vault, directory, host } = await createFixture();
    const [, older] = await host.takeSnapshots(2);
    await vault.write('app/newer', { value: 'lost' });
    await host.takeSnapshot();
    await vault.write(SECRET, { value: 'changed' });
    await vault.cli(['operator', 'raft', 'snapshot', 'restore', join(directory.path, older!)]);
    await until('the restore to end', async () => Object(await readSecret(vault)).value === 'production');
    await host.takeSnapshots(2);
    const recover = ['recover', 'app/newer', '--yes', '--keys', await writeKeys(vault, host)];

    const recovered = await host.run(...recover);

    expect(recovered).toMatchObject({ code: 0, rows: [{ path: 'app/newer', result: 'recovered' }] });
  });

  itConcurrent('sends no alert after two bootstraps, and recovers a secret without a question', async () => {
    const { vault: original, directory, host } = await createFixture();
    let vault = original;
    for (let round = 0; round < 2; round++) {
      await holdElections(vault);
      const file = join(directory.path, await host.takeSnapshot());
      await removeVault(vault);
      vault = await bootstrap(original, file, { nodeId: 'vault-0', port: original.settings.port });
      await host.takeSnapshot();
    }
    await vault.request('DELETE', SECRET, undefined, vault.rootToken);

    await host.run('recover', SECRET, '--yes', '--keys', await writeKeys(vault, host));

    expect(await readSecret(vault)).toEqual({ value: 'production' });
    expect(host.alerts).toEqual([]);
  });

  itConcurrent('sends no alert if a second configuration shares the canary', async () => {
    const { vault, host } = await createFixture();
    const other = await ProgramHost.create(vault, {
      ...(await SnapshotDirectory.create()).settings(),
      canary: CANARY,
    });
    for (let round = 0; round < 6; round++) await Promise.all([host.takeSnapshot(), other.takeSnapshot()]);
    expect([...host.alerts, ...other.alerts]).toEqual([]);
  });

  itConcurrent('reports the secrets that a bootstrap has lost', async () => {
    const { vault, directory, host } = await createFixture();
    const older = await host.takeSnapshot();
    await createEngine(vault);
    await host.takeSnapshot();
    await removeVault(vault);

    await bootstrap(vault, join(directory.path, older), { nodeId: 'vault-0', port: vault.settings.port });
    await host.takeSnapshot();

    expect(host.alerts).toEqual(['mass_deletion']);
  });
});

describe.concurrent('a staging cluster that is refreshed from production every night', () => {
  const NIGHTS = 5;

  itConcurrent('causes no alert and deletes old snapshots', async () => {
    const production = await startProduction();
    const productionDirectory = await SnapshotDirectory.create();
    const directory = await SnapshotDirectory.create();
    const productionHost = await ProgramHost.create(production, {
      ...productionDirectory.settings(),
      canary: CANARY,
    });
    const host = await ProgramHost.create(production, {
      ...directory.settings(),
      retain: 1,
      canary: CANARY,
      mass_deletion: { ignore: ['team-*'] },
    });
    let staging: VaultNode | undefined;
    const names: string[] = [];
    for (let night = 1; night <= NIGHTS; night++) {
      host.clock.offsetMs = -((NIGHTS - night) * (DAY_MS + HOUR_MS) + HOUR_MS * 2);
      productionHost.clock.offsetMs = host.clock.offsetMs;
      const file = join(productionDirectory.path, await productionHost.takeSnapshot());
      if (staging) await removeVault(staging);
      staging = await bootstrap(production, file, { nodeId: 'staging-0' });
      await host.configure({ addr: staging.address });
      names.push(await host.takeSnapshot());
      // During the day, staging gets its own secrets engine, which the next refresh removes.
      await createEngine(staging);
      names.push(await host.takeSnapshot());
    }

    expect(host.alerts).toEqual([]);
    expect(await directory.snapshots()).toEqual(names.slice(5));
  });
});
