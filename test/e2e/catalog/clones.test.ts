// Tests clusters that were created from a snapshot, and therefore have the same cluster ID as their source. A
// clone that writes to the source's destination must cause an alert. A cluster that replaces a lost one, or
// that has its own destination, must not.

import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect } from 'vitest';
import { DAY_MS, HOUR_MS } from '../../../src/base/units.ts';
import { createEngine } from '../../support/catalog/engine.ts';
import { ProgramHost, stopDaemon, topicsOf } from '../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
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
  async function runClone(nodeId: string) {
    const production = await startProduction();
    const directory = await SnapshotDirectory.create();
    const settings = { ...directory.settings(), retain: 3 };
    const productionHost = await ProgramHost.create(production, settings, 'production');
    const productionSnapshots = await productionHost.takeSnapshots(3);
    const clone = await bootstrap(production, join(directory.path, productionSnapshots[0]!), { nodeId });
    await holdElections(clone);
    await createEngine(clone);
    await clone.write(SECRET, { value: 'staging' });
    const cloneHost = await ProgramHost.create(clone, { ...settings, retain: 1 }, 'staging');
    const cloneSnapshots = await cloneHost.takeSnapshots(3);
    return { production, productionHost, productionSnapshots, cloneHost, cloneSnapshots, directory };
  }

  // Only the raft addresses tell these two clusters apart. unit/catalog/breaks.test.ts has the other signs.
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
    expect(host.alerts).toEqual(['clone']);
    expect(await directory.snapshots()).toEqual([...productionSnapshots, ...cloneSnapshots, next]);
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

    await directory.delete(...cloneSnapshots);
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
    "is reported as soon as production's daemon starts, long before its next snapshot, and by --once",
    async () => {
      const { productionHost: host } = await runClone('staging-0');

      const daemon = host.startDaemon();

      await host.untilStatus('the clone', ({ problems }) => topicsOf(problems).includes('clone'));
      await stopDaemon(daemon);

      expect(await host.run('--once')).toMatchObject({ code: 0, problems: [{ topic: 'clone' }] });
    },
  );
});

describe.concurrent('a cluster that was bootstrapped from an older snapshot', () => {
  itConcurrent('reports no mass deletion, and keeps the snapshots from before for two days', async () => {
    const lost = await startProduction();
    const directory = await SnapshotDirectory.create();
    const host = await ProgramHost.create(lost, { ...directory.settings(), retain: 2 });
    host.clock.offsetMs = -(2 * DAY_MS + HOUR_MS);
    const older = await host.takeSnapshot();
    await createEngine(lost);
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

  itConcurrent(
    'names the last snapshot from before a manual restore when you recover a lost secret',
    async () => {
      const { vault, directory, host } = await createFixture();
      const [, older] = await host.takeSnapshots(2);
      await vault.write('app/newer', { value: 'lost' });
      const beforeRestore = await host.takeSnapshot();
      await vault.write(SECRET, { value: 'changed' });
      await vault.cli(['operator', 'raft', 'snapshot', 'restore', join(directory.path, older!)]);
      await until('the restore to end', async () => Object(await readSecret(vault)).value === 'production');
      await host.takeSnapshots(2);
      const recover = ['recover', 'app/newer', '--yes', '--keys', await writeKeys(vault, host)];

      const refused = await host.run(...recover);
      const recovered = await host.run(...recover, '--snapshot', beforeRestore);

      expect(JSON.stringify(refused)).toContain(
        `For the data from before that change, add --snapshot ${beforeRestore}`,
      );
      expect(recovered).toMatchObject({ code: 0, rows: [{ path: 'app/newer', result: 'recovered' }] });
    },
  );

  itConcurrent('logs what it has seen if someone deletes the sequence numbers', async () => {
    const { vault, host } = await createFixture();
    await host.takeSnapshot();
    await vault.request('DELETE', `${CANARY}-sequence`, undefined, vault.rootToken);

    const { stderr } = await host.run('--once');

    expect(stderr).toContain('the sequence numbers next to the canary disappeared');
    expect(stderr).not.toMatch(/bootstrapped|cloned/);
  });
});

describe.concurrent('a staging cluster that is refreshed from production every night', () => {
  const NIGHTS = 3;

  /** The first refresh is a bootstrap. The later ones use Vault's own restore. */
  async function refresh(production: VaultNode, file: string, staging?: VaultNode): Promise<VaultNode> {
    if (!staging) return await bootstrap(production, file, { nodeId: 'staging-0' });
    await staging.write(SECRET, { value: 'staging' });
    await staging.cli(['operator', 'raft', 'snapshot', 'restore', '-force', file]);
    await until('the restore to end', async () => Object(await readSecret(staging)).value === 'production');
    return staging;
  }

  itConcurrent('causes no alert and deletes old snapshots', async () => {
    const production = await startProduction();
    const productionDirectory = await SnapshotDirectory.create();
    const directory = await SnapshotDirectory.create();
    const productionHost = await ProgramHost.create(production, {
      ...productionDirectory.settings(),
      canary: CANARY,
    });
    const host = await ProgramHost.create(production, { ...directory.settings(), retain: 1, canary: CANARY });
    let staging: VaultNode | undefined;
    const names: string[] = [];
    for (let night = 1; night <= NIGHTS; night++) {
      host.clock.offsetMs = -((NIGHTS - night) * (DAY_MS + HOUR_MS) + HOUR_MS * 2);
      productionHost.clock.offsetMs = host.clock.offsetMs;
      const file = join(productionDirectory.path, await productionHost.takeSnapshot());
      staging = await refresh(production, file, staging);
      await host.configure({ addr: staging.address });
      names.push(await host.takeSnapshot());
      // During the day, staging gets its own secrets engine, which the next refresh removes.
      await createEngine(staging);
      names.push(await host.takeSnapshot());
    }

    expect(host.alerts).toEqual([]);
    expect(await directory.snapshots()).toEqual(names.slice(1));
  });
});
