// Tests what happens if an attacker with the credentials of a destination adds forged snapshots to it.

import { copyFile, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import type { Manifest } from '../../../src/core/snapshot/manifest.ts';
import {
  createProgramFixture,
  type ProgramFixture,
  type Settings,
  snapshotsIn,
  takeSnapshots,
} from '../../support/fixtures/program-fixture.ts';
import { createKeyPair } from '../../support/fixtures/signing-keys.ts';
import { runProgram } from '../../support/program/program.ts';
import { serverBinary, TESTED_SERVER } from '../../support/servers/install/binaries.ts';
import { removeVault, startVault } from '../../support/servers/vault/vault.ts';
import { appRole } from '../../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';

let vault: VaultNode;
/** The forged snapshots come from this Vault. */
let attackerVault: VaultNode;

beforeAll(async () => {
  [vault, attackerVault] = await Promise.all([startVault({ shares: 3, threshold: 2 }), startVault()]);
});

afterAll(() => Promise.all([vault, attackerVault].map((node) => node && removeVault(node))));

async function createFixture(node: VaultNode, settings: Settings = {}): Promise<ProgramFixture> {
  const drill = { server: await serverBinary(TESTED_SERVER) };
  return await createProgramFixture(node.address, await appRole(node), { drill, ...settings });
}

/** Runs a drill, and returns its results. */
async function runDrill({ config }: ProgramFixture, ...flags: readonly string[]): Promise<readonly object[]> {
  return JSON.parse((await runProgram(['drill', '--json', ...flags, '--config', config])).stdout).rows;
}

/** Adds snapshots from the attacker's Vault that claim to be the latest ones of this cluster. */
async function addForgedSnapshots(fixture: ProgramFixture, count: number): Promise<void> {
  const attackerFixture = await createFixture(attackerVault);
  const [attackerName = ''] = await takeSnapshots(attackerFixture, 1);
  const [genuineName = ''] = await takeSnapshots(fixture, 1);

  const readManifest = async ({ destination }: ProgramFixture, name: string) =>
    JSON.parse(await readFile(join(destination, 'manifests', `${name}.json`), 'utf8')) as Manifest;
  const manifest = await readManifest(attackerFixture, attackerName);
  const { cluster_id, cluster_name } = await readManifest(fixture, genuineName);
  for (let index = 0; index < count; index++) {
    const takenAt = new Date(Date.now() + index);
    const name = `raft_snapshot-${takenAt.getTime()}000000.snap`;
    const forged = { ...manifest, name, cluster_id, cluster_name, taken_at: takenAt.toISOString() };
    await copyFile(join(attackerFixture.destination, attackerName), join(fixture.destination, name));
    await writeFile(join(fixture.destination, 'manifests', `${name}.json`), JSON.stringify(forged));
  }
}

it('deletes no genuine snapshot if stolen credentials add forged ones', async () => {
  const fixture = await createFixture(vault, { retain: { within: '30d' } });
  const [genuine] = await takeSnapshots(fixture, 1);
  await addForgedSnapshots(fixture, 12);
  // Without a signature, only the unseal keys can prove that a forged snapshot is from another cluster.
  expect(await runDrill(fixture)).toMatchObject([{ result: 'accepted, not opened' }]);
  await takeSnapshots(fixture, 1);
  expect(await snapshotsIn(fixture.destination)).toContain(genuine);
});

it('ignores forged snapshots if there is a signing key', async () => {
  const fixture = await createFixture(vault);
  const [signingKeyFile, unsealKeysFile] = [
    join(fixture.directory, 'signing.key'),
    join(fixture.directory, 'keys'),
  ];
  await writeFile(signingKeyFile, (await createKeyPair().signingKey.read()).reveal(), { mode: 0o600 });
  await writeFile(unsealKeysFile, vault.keys.join('\n'), { mode: 0o600 });
  await fixture.configure({ signing_key: { file: signingKeyFile } });
  await addForgedSnapshots(fixture, 1);
  const [name] = await snapshotsIn(fixture.destination);
  expect(await runDrill(fixture, '--keys', unsealKeysFile)).toMatchObject([{ name }]);
});
