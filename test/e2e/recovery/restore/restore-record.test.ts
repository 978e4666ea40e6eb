// Tests what retention and the alerts do after `restore`. Only a restore that the cluster has applied counts.

import { describe, expect } from 'vitest';
import { fieldOf } from '../../../../src/base/fields.ts';
import { DAY_MS } from '../../../../src/base/units.ts';
import { createEngine } from '../../../support/catalog/engine.ts';
import { ProgramHost, stopDaemon, topicsOf } from '../../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../../support/catalog/snapshot-directory.ts';
import { itConcurrent } from '../../../support/helpers/test-end.ts';
import { passThrough } from '../../../support/proxies/proxy.ts';
import { proxyForTest } from '../../../support/proxies/proxy-for-test.ts';
import { emptyVaultForTest, vaultForTest } from '../../../support/servers/vault/vault-for-test.ts';

/** Starts a cluster with a canary and a filled secrets engine, and takes the snapshot to restore. */
async function createFixture() {
  const vault = await vaultForTest();
  await vault.write('sys/mounts/app', { type: 'kv', options: { version: '1' } });
  const engine = await createEngine(vault);
  const directory = await SnapshotDirectory.create();
  const host = await ProgramHost.create(vault, { ...directory.settings(), retain: 1, canary: 'app/canary' });
  const source = await host.takeSnapshot();
  const clusterName = String(fieldOf((await vault.request('GET', 'sys/health')).json, 'cluster_name'));
  const restore = (...flags: readonly string[]) =>
    host.run('restore', '--snapshot', source, '--confirm', clusterName, ...flags);
  return { vault, engine, directory, host, source, restore };
}

describe.concurrent('a restore', () => {
  itConcurrent('that Vault refuses does not hide the mass deletion before it', async () => {
    const { vault, engine, directory, host, source, restore } = await createFixture();
    const proxy = await proxyForTest(vault.address, async (exchange) => {
      const isUpload = exchange.method !== 'GET' && exchange.path.includes('/raft/snapshot');
      if (isUpload) await exchange.respond(403, {}, '{"errors":["permission denied"]}');
      else await passThrough(exchange);
    });
    await engine.deleteSecrets();

    await host.configure({ addr: proxy.address });
    const refused = await restore();
    await host.configure({ addr: vault.address });
    await host.takeSnapshots(2);

    expect(refused.stderr).toContain('current state saved');
    expect(refused.code).not.toBe(0);
    expect(host.alerts).toEqual(['mass_deletion']);
    expect(await directory.snapshots()).toContain(source);
  });

  itConcurrent('causes no alert, but a mass deletion right after it does', async () => {
    const { vault, engine, host, restore } = await createFixture();
    await host.configure({ retain: 2 });
    await createEngine(vault);
    await host.takeSnapshot();

    expect((await restore()).code).toBe(0);
    const { stderr } = await host.run('--once');
    expect(stderr).not.toContain('history_changed');
    expect(await host.topics()).toEqual([]);

    await engine.deleteSecrets();
    await host.takeSnapshot();
    expect(await host.problems()).toMatchObject([
      { topic: 'mass_deletion', fix: expect.stringMatching(/^to get the secrets back/) },
    ]);
  });

  itConcurrent('protects its source for a week, even without a safety snapshot', async () => {
    const { directory, host, source, restore } = await createFixture();

    expect((await restore('--no-safety-snapshot')).code).toBe(0);
    await host.takeSnapshots(2);

    expect(await directory.snapshots()).toContain(source);
    const { rows } = await host.run('list');
    const keptUntil = String(rows.find(({ name }) => name === source)?.kept_until);
    expect(Math.round((Date.parse(keptUntil) - host.clock.now().getTime()) / DAY_MS)).toBe(7);
  });

  itConcurrent('does not hide a second mass deletion behind the open alert about the first', async () => {
    const { engine, host, restore } = await createFixture();
    await engine.deleteSecrets();
    await host.takeSnapshot();
    expect((await restore()).code).toBe(0);
    await host.takeSnapshot();
    expect(host.alerts).toEqual(['mass_deletion']);

    await engine.deleteSecrets();
    await host.takeSnapshot();

    expect(host.alerts).toEqual(['mass_deletion', 'mass_deletion']);
  });

  itConcurrent('leaves only "accept" to do for the mass deletion that it has undone', async () => {
    const { engine, host, restore } = await createFixture();
    await engine.deleteSecrets();
    await host.takeSnapshot();
    const daemon = host.startDaemon();
    await host.untilStatus('the deletion', ({ problems }) => topicsOf(problems).includes('mass_deletion'));

    expect((await restore()).code).toBe(0);

    const status = await host.untilStatus('the restore', ({ problems }) =>
      problems.some(({ fix }) => fix.startsWith('if the restore at')),
    );
    expect(JSON.stringify(status)).not.toContain('accept clone');
    await host.accept('mass-deletion');
    await host.untilStatus('no problem', ({ problems }) => problems.length === 0);
    await stopDaemon(daemon);
  });
});

describe.concurrent('after a mass deletion', () => {
  itConcurrent('"restore" names the last good snapshot before it asks, until "accept"', async () => {
    const { engine, host, source } = await createFixture();
    await engine.deleteSecrets();
    const latest = await host.takeSnapshot();

    const { stderr } = await host.runInteractively(['restore'], () => 'no');
    expect(stderr).toContain(`${latest}: was taken after a mass deletion in Vault: `);
    expect(stderr).toContain(`add --snapshot ${source}`);
    expect(stderr).toContain('nothing was changed');

    const dryRun = async (...flags: readonly string[]) =>
      (await host.run('restore', '--dry-run', ...flags)).problems;
    expect(await dryRun()).toMatchObject([{ fix: expect.stringContaining(source) }]);
    expect(await dryRun('--snapshot', source)).toEqual([]);
    await host.accept('mass-deletion');
    expect(await dryRun()).toEqual([]);
  });

  itConcurrent('"restore" names a snapshot that has the secrets of all affected engines', async () => {
    const { vault, engine, host } = await createFixture();
    const secondEngine = await createEngine(vault);
    const complete = await host.takeSnapshot();
    for (const { deleteSecrets } of [engine, secondEngine]) {
      await deleteSecrets();
      await host.takeSnapshot();
    }

    const { problems } = await host.run('restore', '--dry-run');

    expect(problems).toMatchObject([{ fix: expect.stringContaining(`add --snapshot ${complete}`) }]);
  });

  itConcurrent('"bootstrap" names the last good snapshot, and asks before it continues', async () => {
    const { vault, engine, host, source } = await createFixture();
    await engine.deleteSecrets();
    await host.takeSnapshot();
    await vault.kill();
    await host.configure({ addr: (await emptyVaultForTest()).address });

    const { code, stderr } = await host.run('bootstrap', '--dry-run');

    expect(code, stderr).toBe(0);
    expect(stderr).toContain(`add --snapshot ${source}`);

    const declined = await host.runInteractively(['bootstrap'], () => 'no');
    expect(declined.stderr).toContain('not confirmed');
  });
});
