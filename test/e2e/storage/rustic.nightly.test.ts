// Tests the commands with the real rustic. The cold repository is on SeaweedFS, behind a proxy that
// imitates an archive tier: it refuses to read objects until they are restored.

import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { describe, expect, it } from 'vitest';
import { ProgramHost, stopDaemon } from '../../support/catalog/program-host.ts';
import { type ArchiveTier, startArchiveTier } from '../../support/fakes/s3/archive-tier.ts';
import { clusterNameOf } from '../../support/fixtures/recovery-fixture.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { makeSplitRepository } from '../../support/servers/storage/rustic.ts';
import { sharedSeaweedfs } from '../../support/servers/storage/seaweedfs.ts';
import { emptyVaultForTest, vaultForTest } from '../../support/servers/vault/vault-for-test.ts';

const server = await sharedSeaweedfs();

/** Creates a host whose whole cold repository is in the archive tier from the start. */
async function createFixture(retain: number) {
  const vault = await vaultForTest();
  const repository = await makeSplitRepository(server, await scratchDirectory());
  const tier = await startArchiveTier(server.endpoint);
  const settings = { restic_storage: repository.settings(tier.endpoint), retain };
  return { vault, repository, tier, settings, host: await ProgramHost.create(vault, settings) };
}

/**
 * Runs the shell loop in a fix. A fake `aws` command prints each object, and the archive tier then restores
 * it.
 */
async function followFix(fix: string, tier: ArchiveTier): Promise<void> {
  const [command = ''] = /for file in .*; done/.exec(fix) ?? [];
  const aws = 'aws() { [ "$2 $5 $7" = "restore-object --bucket --key" ] && echo "/$6/$8"; }';
  const { stdout } = await promisify(execFile)('sh', ['-c', `${aws}; ${command}`]);
  for (const path of stdout.trim().split('\n')) tier.restored.add(path);
}

describe('a rustic repository in an archive tier', () => {
  it('passes "check"', async () => {
    const { host } = await createFixture(2);
    const { code, rows } = await host.run('check');
    expect(JSON.stringify(rows)).toContain('did not read (archive tier)');
    expect(code).toBe(0);
  });

  it('causes no alert and no extra snapshot, even after a restart on a new node', async () => {
    const { vault, tier, settings, host } = await createFixture(2);
    const [, previous, latest] = await host.takeSnapshots(3);
    tier.refused.length = 0;

    const newNode = await ProgramHost.create(vault, settings, 'new-node');
    expect(await newNode.run('list')).toMatchObject({
      rows: [latest, previous].map((name) => ({ name, state: 'verified' })),
      problems: [],
    });
    expect(tier.refused).toEqual([]);

    await host.loseState();
    await host.configure({ verify_schedule: '2s' });
    const daemon = host.startDaemon();
    await daemon.line(/snapshot_archived/);
    await daemon.line(/snapshot_archived/);
    expect(await host.run('status')).toMatchObject({ code: 0, problems: [] });
    await stopDaemon(daemon);
    expect(daemon.lines.filter((line) => /snapshot_delivered|"event":"problem"/.test(line))).toEqual([]);
    expect(host.alerts).toEqual([]);
  });

  it('has a catalog, so a new node reports a missing snapshot and keeps a protected one', async () => {
    const { vault, repository, settings, host } = await createFixture(2);
    const kept = await host.takePinnedSnapshot();
    const [, missing] = await host.takeSnapshots(3);
    await repository.rustic('forget', '--filter-tags', `key=vault/${missing}`, '--keep-none');

    const newNode = await ProgramHost.create(vault, settings, 'new-node');
    expect(await newNode.topics()).toEqual(['missing']);
    await newNode.accept('missing');
    await newNode.takeSnapshot();
    const { rows, problems } = await newNode.run('list');
    expect(rows.at(-1)).toMatchObject({ name: kept });
    expect(problems).toEqual([]);
  });

  it('says what "verify" and "restore" are waiting for, and both work after the fix', async () => {
    const { vault, tier, host } = await createFixture(2);
    await vault.write('sys/policies/acl/before', { policy: '# before the snapshot' });
    const name = await host.takeSnapshot();
    const requestPolicy = (method: string) =>
      vault.request(method, 'sys/policies/acl/before', undefined, vault.rootToken);
    expect(await requestPolicy('DELETE')).toMatchObject({ status: 204 });
    const clusterName = await clusterNameOf(vault);
    const restore = () => host.run('restore', '--snapshot', name, '--confirm', clusterName);

    for (const { code, problems } of [await host.run('verify'), await restore()]) {
      expect(problems).toMatchObject([
        {
          code: 'object_cold',
          message: expect.stringContaining('cannot be read until you restore 1 file in s3:'),
        },
      ]);
      expect(code).toBe(5);
    }

    await followFix((await restore()).problems[0]!.fix, tier);
    expect(await host.run('verify')).toMatchObject({ code: 0, rows: [{ name, result: 'intact' }] });
    expect(await restore()).toMatchObject({ code: 0 });
    expect(await requestPolicy('GET')).toMatchObject({ status: 200 });
  });

  it('makes "bootstrap" wait for the latest snapshot, even if an older one is readable', async () => {
    const { tier, host } = await createFixture(2);
    await host.takeSnapshot();
    await followFix((await host.run('verify')).problems[0]!.fix, tier);
    const latest = await host.takeSnapshot();

    const empty = await emptyVaultForTest({ nodeId: 'new' });
    await host.configure({ addr: empty.address });
    const { problems } = await host.run('bootstrap');
    expect(problems).toMatchObject([
      { code: 'refused', message: expect.stringContaining(`${latest}: is in an archive tier`) },
    ]);

    await followFix(problems[0]!.fix, tier);
    expect(await host.run('bootstrap', '--dry-run')).toMatchObject({ code: 0, rows: [{ name: latest }] });
  });
});
