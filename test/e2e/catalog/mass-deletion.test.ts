// A mass deletion is a large loss of secrets between two snapshots. These tests delete data on a real server,
// and check which losses are reported. An alert can only name a secrets engine by its path if the daemon's
// token can read `sys/mounts`. Otherwise, it shows the engine's UUID.

import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { createEngine } from '../../support/catalog/engine.ts';
import { ProgramHost } from '../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import { SnapshotProxy } from '../../support/fakes/vault/snapshot-proxy.ts';
import { createRecoveryFixture } from '../../support/fixtures/recovery-fixture.ts';
import { until } from '../../support/helpers/wait.ts';
import { OPENBAO, TESTED_SERVER } from '../../support/servers/install/binaries.ts';
import { createToken } from '../../support/servers/vault/vault-data.ts';
import { vaultForTest } from '../../support/servers/vault/vault-for-test.ts';

const MINIMAL_POLICY = 'path "sys/storage/raft/snapshot" { capabilities = ["read"] }';
const USUAL_POLICY = `${MINIMAL_POLICY}\npath "sys/mounts" { capabilities = ["read"] }`;
const NAMESPACE_POLICY = `${USUAL_POLICY}
path "sys/namespaces/" { capabilities = ["scan"] }
path "+/sys/mounts" { capabilities = ["read"] }`;

const KV_V1 = { type: 'kv' };
const KV_V2 = { type: 'kv', options: { version: '2' } };

/** Starts a server, and runs the program with a token that has this policy. */
async function startFixture(policy: string) {
  const node = await vaultForTest();
  const fixture = await createRecoveryFixture(node);
  const config = join(fixture.directory, 'limited.json');
  const settings = {
    addr: node.address,
    token: await createToken(node, {}, policy),
    spool_path: fixture.state,
    local_storage: { path: fixture.destination },
  };
  const configure = (extraSettings: object) =>
    writeFile(config, JSON.stringify({ ...settings, ...extraSettings }), { mode: 0o600 });
  await configure({});
  const call = (command: string) => fixture.call([command, '--json', '--config', config]);

  async function takeSnapshot() {
    const { rows, stderr } = await call('--once');
    expect(rows[0]?.name, stderr).toBeDefined();
    return { manifestFile: join(fixture.destination, 'manifests', `${rows[0]?.name}.json`), log: stderr };
  }

  /** Takes a snapshot, and returns the losses in the alert, in alphabetical order. */
  async function findMassDeletions(): Promise<readonly string[]> {
    await takeSnapshot();
    const { problems } = await call('list');
    const alert = problems.find(({ message }) => message.includes('mass deletion'))?.message ?? '';
    const losses = alert.replace(/[0-9a-f-]{36}/g, 'UUID').match(/\S+ (was disabled and )?lost [^,]+/g) ?? [];
    return losses.toSorted();
  }

  async function remove(path: string): Promise<void> {
    const { status, text } = await node.request('DELETE', path, undefined, node.rootToken);
    expect(status, text).toBeLessThan(300);
  }

  async function writeSecrets(prefix: string, count: number): Promise<void> {
    await repeat(count, (index) => node.write(`${prefix}/${index}`, { data: { index } }));
  }

  /** Creates tokens that each have five secrets in their cubbyhole. */
  async function fillCubbyholes(): Promise<readonly string[]> {
    const tokens: string[] = [];
    await repeat(5, async () => {
      const token = await createToken(node, { ttl: '1h' }, '# Only the default policy matters.', 'app');
      tokens.push(token);
      await repeat(5, async (index) => {
        expect((await node.request('PUT', `cubbyhole/${index}`, { index }, token)).status).toBe(204);
      });
    });
    return tokens;
  }

  /** Revokes the tokens, which deletes their cubbyholes. The same happens when a token expires. */
  async function revoke(tokens: readonly string[]): Promise<void> {
    for (const token of tokens) await node.write('auth/token/revoke', { token });
  }

  return {
    node,
    configure,
    call,
    takeSnapshot,
    findMassDeletions,
    remove,
    writeSecrets,
    fillCubbyholes,
    revoke,
  };
}

async function repeat(count: number, action: (index: number) => Promise<unknown>): Promise<void> {
  for (let index = 0; index < count; index++) await action(index);
}

/** Returns the total number of storage entries in a snapshot, according to its manifest. */
const countRecords = async (manifestFile: string) => {
  const records: Record<string, number> = JSON.parse(await readFile(manifestFile, 'utf8')).records;
  return Object.values(records).reduce((sum, count) => sum + count, 0);
};

describe.each([
  {
    what: 'can read sys/mounts',
    policy: USUAL_POLICY,
    losses: [
      'deleted/ lost 9 of 12 secrets',
      'destroyed/ lost 10 of 12 secrets',
      'pki/ was disabled and lost 2 storage entries',
      'plain/ lost 20 of 20 secrets',
      'small/ was disabled and lost 1 secret',
      'transit/ was disabled and lost 2 storage entries',
    ],
  },
  {
    what: 'has the minimal policy',
    policy: MINIMAL_POLICY,
    // A disabled transit engine looks the same as one whose only key was deleted.
    losses: [
      'UUID lost 10 of 12 secrets',
      'UUID lost 20 of 20 storage entries',
      'UUID lost 9 of 12 secrets',
      'UUID was disabled and lost 1 secret',
      'UUID was disabled and lost 2 storage entries',
    ],
  },
])('a daemon that $what', ({ policy, losses }) => {
  it('reports no mass deletion for cubbyholes, old versions, and engines that never had data', async () => {
    const { node, takeSnapshot, findMassDeletions, remove, writeSecrets, fillCubbyholes, revoke } =
      await startFixture(policy);
    await node.write('sys/mounts/secret', KV_V2);
    await repeat(6, () => writeSecrets('secret/data', 10));
    const unused = {
      kv1: KV_V1,
      kv2: KV_V2,
      pki: { type: 'pki' },
      ssh: { type: 'ssh' },
      transit: { type: 'transit' },
    };
    for (const [path, mount] of Object.entries(unused)) await node.write(`sys/mounts/${path}`, mount);
    await node.write('kv2/config', { max_versions: 3 });
    const tokens = await fillCubbyholes();
    const before = await takeSnapshot();

    await node.write('secret/config', { max_versions: 1 });
    await writeSecrets('secret/data', 10);
    for (const path of Object.keys(unused)) await remove(`sys/mounts/${path}`);
    await revoke(tokens.slice(1));
    expect(await findMassDeletions()).toEqual([]);
    await revoke(tokens.slice(0, 1));
    expect(await findMassDeletions()).toEqual([]);

    // The server has really removed 50 versions and 25 secrets in cubbyholes.
    const after = await takeSnapshot();
    const removedRecords =
      (await countRecords(before.manifestFile)) - (await countRecords(after.manifestFile));
    expect(removedRecords).toBeGreaterThan(75);
  });

  it('reports deleted secrets, destroyed secrets, and disabled engines with data', async () => {
    const { node, takeSnapshot, findMassDeletions, remove, writeSecrets } = await startFixture(policy);
    for (const path of ['deleted', 'destroyed', 'small']) await node.write(`sys/mounts/${path}`, KV_V2);
    for (const type of ['pki', 'transit']) await node.write(`sys/mounts/${type}`, { type });
    await node.write('sys/mounts/plain', KV_V1);
    await writeSecrets('deleted/data', 12);
    await writeSecrets('destroyed/data', 12);
    await writeSecrets('small/data', 1);
    await writeSecrets('plain', 20);
    await node.write('pki/keys/generate/internal', { key_type: 'ec' });
    await node.write('transit/keys/shop');
    await takeSnapshot();

    await repeat(9, (index) => remove(`deleted/metadata/${index}`));
    // New versions of the remaining secrets do not hide the deletion.
    await repeat(9, () => node.write('deleted/data/11', { data: { again: true } }));
    await repeat(10, (index) => node.write(`destroyed/destroy/${index}`, { versions: [1] }));
    await repeat(20, (index) => remove(`plain/${index}`));
    for (const path of ['small', 'pki', 'transit']) await remove(`sys/mounts/${path}`);
    expect(await findMassDeletions()).toEqual(losses);
  });
});

it('says how to get the path of a disabled engine if the token cannot read sys/mounts', async () => {
  const vault = await vaultForTest();
  const engine = await createEngine(vault);
  const directory = await SnapshotDirectory.create();
  const host = await ProgramHost.create(vault, { ...directory.settings(), token: await createToken(vault) });
  await host.takeSnapshot();
  await vault.request('DELETE', `sys/mounts/${engine.path}`, undefined, vault.rootToken);
  await host.takeSnapshot();

  const [problem] = await host.problems();
  const [, command = ''] = /run "vault-snapshotd (diff [^"]+)"/.exec(problem?.fix ?? '') ?? [];
  const keys = [...vault.keys];
  const { stdout } = await host.runInteractively(command.split(' '), () => keys.shift() ?? '');

  expect(stdout).toMatch(new RegExp(`^${engine.path} .* 24 +0$`, 'm'));
});

describe('mass_deletion.ignore', () => {
  const IGNORE = { mass_deletion: { ignore: ['pr-*', 'team/tmp/'] } };

  it('leaves out matching engines, even if the pattern is newer than their last snapshot', async () => {
    const { node, configure, call, takeSnapshot, findMassDeletions, remove, writeSecrets } =
      await startFixture(USUAL_POLICY);
    const paths = ['pr-12', 'team/tmp', 'team/shop'];
    for (const path of paths) {
      await node.write(`sys/mounts/${path}`, KV_V2);
      await writeSecrets(`${path}/data`, 2);
    }
    await takeSnapshot();
    await configure(IGNORE);
    expect((await call('check')).rows).toContainEqual({
      check: 'mass_deletion.ignore',
      result: 'ok',
      detail: 'can read sys/mounts',
    });
    expect((await takeSnapshot()).log).not.toContain('engine_paths_unknown');

    for (const path of paths) await remove(`sys/mounts/${path}`);
    expect(await findMassDeletions()).toEqual(['team/shop/ was disabled and lost 2 secrets']);
  });

  it('leaves out a matching engine that is disabled while a snapshot is being taken', async () => {
    const { node, configure, takeSnapshot, findMassDeletions, remove, writeSecrets } =
      await startFixture(USUAL_POLICY);
    const proxy = await SnapshotProxy.forTest(node.address);
    await configure({ ...IGNORE, addr: proxy.address });
    for (const path of ['pr-12', 'shop']) {
      await node.write(`sys/mounts/${path}`, KV_V2);
      await writeSecrets(`${path}/data`, 2);
    }

    const hold = proxy.hold(Number.POSITIVE_INFINITY);
    const snapshot = takeSnapshot();
    await hold.reached;
    for (const path of ['pr-12', 'shop']) await remove(`sys/mounts/${path}`);
    hold.release();
    const { log } = await snapshot;

    expect(await findMassDeletions()).toEqual(['shop/ was disabled and lost 2 secrets']);
    expect(log).not.toContain('engine_paths_unknown');
  });

  it('is reported by check and in the log if the token cannot read sys/mounts', async () => {
    const { node, configure, call, takeSnapshot, writeSecrets } = await startFixture(MINIMAL_POLICY);
    await node.write('sys/mounts/pr-12', KV_V1);
    await writeSecrets('pr-12', 1);
    await configure(IGNORE);
    expect((await call('check')).problems).toContainEqual(
      expect.objectContaining({
        message: 'cannot read sys/mounts, so no secrets engine is ignored',
        fix: `add this to the token's policy: path "sys/mounts" { capabilities = ["read"] }`,
      }),
    );
    expect((await takeSnapshot()).log).toMatch(/cannot apply .+ to 1 secrets engine: path unknown/);
  });

  // The remaining tests need namespaces, which Vault's community edition does not have.
  if (TESTED_SERVER !== OPENBAO) return;

  it.each([
    { what: 'can', policy: NAMESPACE_POLICY, losses: ['team/shop/ was disabled and lost 2 secrets'] },
    { what: 'cannot', policy: USUAL_POLICY, losses: Array(3).fill('UUID was disabled and lost 2 secrets') },
  ])('applies in namespaces only if the token can read their mounts: it $what', async ({
    policy,
    losses,
  }) => {
    const { node, configure, takeSnapshot, findMassDeletions, remove, writeSecrets } =
      await startFixture(policy);
    await configure(IGNORE);
    for (const namespace of ['pr-12', 'team', 'unused']) await node.write(`sys/namespaces/${namespace}`);
    await writeSecrets('team/cubbyhole', 20);
    for (const [namespace, path] of [
      ['pr-12', 'secret'],
      ['team', 'tmp'],
      ['team', 'shop'],
    ]) {
      await node.write(`${namespace}/sys/mounts/${path}`, KV_V2);
      await writeSecrets(`${namespace}/${path}/data`, 2);
    }
    const { log } = await takeSnapshot();
    expect(log.includes('engine_paths_unknown')).toBe(policy === USUAL_POLICY);

    await repeat(20, (index) => remove(`team/cubbyhole/${index}`));
    for (const path of ['tmp', 'shop']) await remove(`team/sys/mounts/${path}`);
    for (const namespace of ['pr-12', 'unused']) {
      await remove(`sys/namespaces/${namespace}`);
      await until(`${namespace} to be deleted`, async () => {
        const path = `sys/namespaces/${namespace}`;
        const { status } = await node.request('GET', path, undefined, node.rootToken);
        return status === 404;
      });
    }
    expect(await findMassDeletions()).toEqual(losses);
  });
});
