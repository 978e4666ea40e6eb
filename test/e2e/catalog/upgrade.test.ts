// Tests what becomes of the files that earlier versions have left at a destination and in a state directory.

import { describe, expect, it } from 'vitest';
import { createEngine } from '../../support/catalog/engine.ts';
import { createSigningKey, ProgramHost } from '../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import { vaultForTest } from '../../support/servers/vault/vault-for-test.ts';
import { downgradeManifest, writeVersion20Files } from './setup/version-2.0.ts';

describe('an upgrade', () => {
  it('keeps the snapshots that an older catalog pins, and ignores the older state file', async () => {
    const vault = await vaultForTest();
    const directory = await SnapshotDirectory.create();
    // Neither a new mass deletion nor a manifest may pin a snapshot, so that only the catalog does.
    const settings = { ...directory.settings(), retain: 1, mass_deletion: { ignore: ['app', 'secret'] } };
    const host = await ProgramHost.create(vault, settings, 'vault-1');
    const { id, files, protections: pins, losses } = await writeVersion20Files(vault, directory, host);
    const manifestFile = `${pins[0].name}.json`;
    await directory.writeRecord(manifestFile, { ...(await directory.readRecord(manifestFile)), keep: null });

    const { rows, stderr } = await host.run('--once');

    expect(stderr).not.toContain('state_not_loaded');
    expect(await directory.readRecord('catalog-0000000006.json')).toMatchObject({ id, pins, losses });
    // The latest old snapshot also stays, because this new Vault causes a break in the history.
    expect(await directory.snapshots()).toEqual([pins[0].name, losses[0].name, files[0], rows[0]?.name]);
    expect(await host.problems()).toMatchObject([
      { message: 'mass deletion in Vault: app/ lost 12 of 12 secrets' },
    ]);
  });

  it('leaves an older signed snapshot trusted and restorable', async () => {
    const vault = await vaultForTest();
    const engine = await createEngine(vault);
    const directory = await SnapshotDirectory.create();
    const key = await createSigningKey();
    const host = await ProgramHost.create(vault, { ...directory.settings(), signing_key: key });
    const name = await host.takeSnapshot();
    await downgradeManifest(directory, name, key.file);
    await host.loseState();
    await engine.deleteSecrets();
    expect(await host.run('list')).toMatchObject({ rows: [{ name, state: 'verified' }], problems: [] });
    const { cluster_name } = (await vault.request('GET', 'sys/seal-status')).json;

    const restore = await host.run('restore', '--snapshot', name, '--confirm', String(cluster_name));

    expect(restore.code, JSON.stringify(restore)).toBe(0);
    const secret = await vault.request('GET', `${engine.path}secret-0`, undefined, vault.rootToken);
    expect(secret.json).toMatchObject({ data: { value: 'production' } });
  });
});
