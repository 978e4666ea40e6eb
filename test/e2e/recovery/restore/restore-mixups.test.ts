// Tired operators mix up clusters, files and terminals. None of these mistakes may change the cluster.

import { randomBytes } from 'node:crypto';
import { copyFile, readFile, writeFile } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import type { Manifest } from '../../../../src/core/snapshot/manifest.ts';
import { buildArchive, initializedVaultEntries } from '../../../support/fixtures/archive.ts';
import {
  createRecoveryFixture,
  mountSecret,
  type RecoveryFixture,
  secretOf,
} from '../../../support/fixtures/recovery-fixture.ts';
import { ForgedArchive } from '../../../support/recovery/forged-archive.ts';
import { OPENBAO, TESTED_SERVER } from '../../../support/servers/install/binaries.ts';
import { removeVault, startVault } from '../../../support/servers/vault/vault.ts';
import { emptyVaultForTest, vaultForTest } from '../../../support/servers/vault/vault-for-test.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';

interface TestCluster {
  readonly node: VaultNode;
  readonly fixture: RecoveryFixture;
  readonly name: string;
  readonly id: string;
  /** The path of a snapshot at a local destination, which also has its manifest. */
  readonly file: string;
  /** The path of a file with the unseal keys. */
  readonly keys: string;
}

/** One mistake. It has the arguments to add to `restore --confirm NAME`, and a part of the expected error. */
interface Mistake {
  readonly args: readonly string[];
  readonly env?: Readonly<Record<string, string>>;
  readonly error: string;
}

let nodes: readonly VaultNode[] = [];

beforeAll(async () => {
  // Both clusters have the same node ID, as in Kubernetes.
  nodes = await Promise.all(['production', 'payments'].map(startWithSecret));
  // Keep production's raft index ahead. Otherwise, the check for a clone would refuse first, and the proof
  // that a snapshot is from this cluster would not be tested.
  for (let index = 0; index < 20; index++) await nodes[0]!.write('app/secret', { value: 'production' });
});

afterAll(() => Promise.all(nodes.map(removeVault)));

async function startWithSecret(value: string): Promise<VaultNode> {
  const node = await startVault({ nodeId: 'vault-0' });
  await mountSecret(node);
  await node.write('app/secret', { value });
  return node;
}

async function prepareCluster(node: VaultNode): Promise<TestCluster> {
  const fixture = await createRecoveryFixture(node);
  const file = join(fixture.destination, await fixture.take());
  const { cluster_name: name, cluster_id: id } = (await node.request('GET', 'sys/seal-status')).json;
  return { node, fixture, file, name: String(name), id: String(id), keys: join(fixture.directory, 'keys') };
}

/** Copies the snapshot without its manifest, and returns the path of the copy. */
async function download({ fixture, file }: TestCluster): Promise<string> {
  const copy = join(fixture.directory, 'vault.snap');
  await copyFile(file, copy);
  return copy;
}

/**
 * Copies the snapshot to the destination of another cluster, and returns its name. The manifest is only
 * copied if you pass `changes`, which are applied to it.
 */
async function upload(
  { file, fixture }: TestCluster,
  target: TestCluster,
  changes?: Partial<Manifest>,
): Promise<string> {
  const name = basename(file);
  await copyFile(file, join(target.fixture.destination, name));
  if (changes === undefined) return name;
  const manifest = JSON.parse(await readFile(join(fixture.destination, 'manifests', `${name}.json`), 'utf8'));
  const copy = join(target.fixture.destination, 'manifests', `${name}.json`);
  await writeFile(copy, JSON.stringify({ ...manifest, ...changes }));
  return name;
}

async function writeArchive({ fixture }: TestCluster, name: string, archive: Buffer): Promise<string> {
  const file = join(fixture.directory, name);
  await writeFile(file, archive);
  return file;
}

/** Starts another server with this cluster's data and therefore with its ID. */
async function startClone({ node, fixture, file }: TestCluster): Promise<VaultNode> {
  const clone = await emptyVaultForTest({ nodeId: 'vault-0' });
  const host = await createRecoveryFixture(Object.assign(clone, { keys: node.keys }), {
    local_storage: { path: fixture.destination },
  });
  const output = await host.call(['bootstrap', '--json', '--config', host.config, '--snapshot', file]);
  expect(output.code, output.stderr).toBe(0);
  clone.adopt(node);
  return clone;
}

const MISTAKES: Readonly<
  Record<string, (production: TestCluster, payments: TestCluster) => Promise<Mistake>>
> = {
  'names a file from another cluster': async (_, { file, name }) => ({
    args: ['--snapshot', file],
    error: name,
  }),

  'adds the unseal keys of that cluster': async (_, { file, keys, name }) => ({
    args: ['--snapshot', file, '--keys', keys],
    error: name,
  }),

  'downloads the file without its manifest': async (_, payments) => ({
    args: ['--snapshot', await download(payments)],
    error: 'was not sealed with the keys of',
  }),

  'adds the missing unseal keys of that cluster': async (_, payments) => ({
    args: ['--snapshot', await download(payments), '--keys', payments.keys],
    error: payments.id,
  }),

  'adds the unseal keys of this cluster instead': async ({ keys }, payments) => ({
    args: ['--snapshot', await download(payments), '--keys', keys],
    error: 'was not sealed with the keys of',
  }),

  'skips the safety snapshot': async (_, payments) => ({
    args: ['--snapshot', await download(payments), '--keys', payments.keys, '--no-safety-snapshot'],
    error: payments.id,
  }),

  'copies the snapshot to the destination of this cluster': async (production, payments) => ({
    args: ['--snapshot', await upload(payments, production), '--keys', payments.keys],
    error: payments.id,
  }),

  'copies the snapshot and its manifest to the destination of this cluster': async (
    production,
    payments,
  ) => ({
    args: ['--snapshot', await upload(payments, production, {}), '--keys', payments.keys],
    error: payments.name,
  }),

  'changes the cluster in the manifest': async (production, payments) => {
    const name = await upload(payments, production, { cluster_id: production.id });
    return { args: ['--snapshot', name, '--keys', payments.keys], error: payments.id };
  },

  'names a file from a clone of this cluster': async (production) => {
    const clone = await startClone(production);
    // Raise the clone's raft index above this cluster's.
    for (let index = 0; index < 50; index++) await clone.write('app/secret', { value: `clone ${index}` });
    const { file } = await prepareCluster(clone);
    return { args: ['--snapshot', file], error: 'clone' };
  },

  'names a file from the other product': async (production) => {
    const [key, product] =
      TESTED_SERVER === OPENBAO ? ['core/master', 'vault'] : ['core/root-key', 'openbao'];
    const entries = [...initializedVaultEntries(), { key, value: 'wrapped' }];
    const file = await writeArchive(
      production,
      'vault.snap',
      buildArchive({ entries, writtenAt: new Date() }),
    );
    return { args: ['--snapshot', file], error: `from ${product}` };
  },

  'names a file from before a seal migration': async (production) => {
    const seal = { type: 'transit', secret_shares: 1, secret_threshold: 1, stored_shares: 1 };
    const entries = initializedVaultEntries().map((entry) =>
      entry.key === 'core/seal-config' ? { ...entry, value: JSON.stringify(seal) } : entry,
    );
    const file = await writeArchive(
      production,
      'vault.snap',
      buildArchive({ entries, writtenAt: new Date() }),
    );
    return { args: ['--snapshot', file], error: 'needs the seal' };
  },

  'renames an old file': async (production) => {
    const name = `raft_snapshot-${Date.now()}000000.snap`;
    const file = await writeArchive(
      production,
      name,
      buildArchive({ writtenAt: new Date('2026-01-02T03:04:05Z') }),
    );
    return { args: ['--snapshot', file], error: '--lose' };
  },

  'types the name of the other cluster': async ({ name }, payments) => ({
    args: ['--confirm', payments.name],
    error: name,
  }),

  'uses the URL and the token of the other cluster': async ({ fixture, name }, { node }) => {
    const config = join(fixture.directory, 'other-address.json');
    await writeFile(config, JSON.stringify({ base: fixture.config, addr: node.address }), { mode: 0o600 });
    return { args: ['--config', config], env: { VAULT_TOKEN: node.adminToken }, error: name };
  },

  'uses the token of the other cluster': async (_, { node }) => ({
    args: [],
    env: { VAULT_TOKEN: node.adminToken },
    error: 'your token is invalid',
  }),
};

it.each(Object.entries(MISTAKES))('changes nothing if an operator %s', async (_, prepare) => {
  const [production, payments] = (await Promise.all(nodes.map(prepareCluster))) as [TestCluster, TestCluster];
  const { args, env, error } = await prepare(production, payments);
  const { fixture, name } = production;
  const flags = ['--json', '--config', fixture.config, '--confirm', name, ...args];
  const output = await fixture.call(['restore', ...flags], env);
  expect(output.code, output.stderr).toBeGreaterThan(0);
  expect(JSON.stringify(output.problems), output.stderr).toContain(error);
  expect(JSON.stringify(output)).toContain('nothing was changed');
  expect(await Promise.all(nodes.map(secretOf))).toEqual(['production', 'payments']);
});

it('changes nothing if an operator confirms that a file from another cluster is not from a clone', async () => {
  const other = await vaultForTest({ nodeId: 'other' });
  const { fixture, name } = await prepareCluster(nodes[0]!);
  const file = await download(await prepareCluster(other));
  const args = ['restore', '--json', '--config', fixture.config, '--confirm', name, '--snapshot', file];
  const output = await fixture.call(args, {}, async () => 'y');
  expect(output.stderr).toContain('might be from a clone');
  expect(output.problems).toMatchObject([
    { message: expect.stringContaining('was not sealed with the keys of') },
  ]);
  expect(await secretOf(nodes[0]!)).toBe('production');
});

it('changes nothing if the typed keys do not open a forged archive with the ID of this cluster', async () => {
  const production = await prepareCluster(nodes[0]!);
  const { node, fixture, name } = production;
  // The forger has copied the encrypted cluster ID, which is all that can be compared without keys.
  const archive = await ForgedArchive.from(production.file, node);
  archive.setUnsealKey(randomBytes(32));
  const file = await writeArchive(production, 'forged.snap', archive.build());
  const args = ['restore', '--json', '--config', fixture.config, '--confirm', name, '--snapshot', file];
  const answers = [...node.keys];
  const output = await fixture.call([...args, '--keys', '-'], {}, async (prompt) =>
    prompt.includes('[y/N]') ? 'y' : (answers.shift() ?? ''),
  );
  expect(answers, output.stderr).toEqual([]);
  expect(output.problems, output.stderr).toMatchObject([
    { message: expect.stringContaining('was not sealed with the keys of') },
  ]);
  expect(await secretOf(node)).toBe('production');
});

it.each([
  { keys: 'are in a file', flags: [], error: 'was not sealed with the keys of' },
  { keys: 'would be typed', flags: ['--keys', '-'], error: 'is from another cluster' },
])('refuses a file from another cluster before the confirmation if the keys $keys', async ({
  flags,
  error,
}) => {
  const [{ fixture }, payments] = (await Promise.all(nodes.map(prepareCluster))) as [
    TestCluster,
    TestCluster,
  ];
  const args = ['restore', '--json', '--config', fixture.config, '--snapshot', await download(payments)];
  const output = await fixture.call([...args, ...flags], {}, async () => 'y');
  expect(output.problems[0]?.message, output.stderr).toContain(error);
  expect(output.stderr).not.toContain('Type the cluster name');
});
