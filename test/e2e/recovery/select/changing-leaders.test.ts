// If each node stores snapshots on its own disk, the best snapshot can be on a node that was the leader in
// between. These tests check on a three-node cluster that `recover` notices this. The canary, which the
// daemon writes to Vault before each snapshot, shows which host that was.

import { readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import {
  clusterNameOf,
  createRecoveryFixture,
  type RecoveryFixture,
} from '../../../support/fixtures/recovery-fixture.ts';
import { until } from '../../../support/helpers/wait.ts';
import { startCluster, type VaultCluster } from '../../../support/servers/vault/cluster.ts';

let cluster: VaultCluster;

beforeAll(async () => {
  cluster = await startCluster(3);
  for (const mount of ['app', 'shop'])
    await (await cluster.leader()).write(`sys/mounts/${mount}`, { type: 'kv' });
});

afterAll(() => cluster?.remove());

const request = async (method: string, path: string) =>
  await (await cluster.leader()).request(method, path, undefined, cluster.rootToken);
const write = async (path: string, body: object) => await (await cluster.leader()).write(path, body);
const recover = (host: RecoveryFixture, args: readonly string[], answer?: () => Promise<string>) =>
  host.call(['recover', '--json', '--config', host.config, ...args], {}, answer);
const recoverEngine = async (host: RecoveryFixture, mount: string) =>
  await recover(host, [mount, '--yes', '--confirm', await clusterNameOf(await cluster.leader())]);

/** Any node can win an election. So each host has its own disk, and takes a snapshot at the current leader. */
function createHost(hostname: string, canary?: string): Promise<RecoveryFixture> {
  const addr = cluster.nodes.map(({ address }) => address);
  return createRecoveryFixture(cluster.nodes[0]!, { canary }, { hostname, addr });
}

it('names the interim leader, instead of recovering an outdated value', async () => {
  const firstHost = await createHost('vault-1', 'app/canary');
  const thirdHost = await createHost('vault-3', 'app/canary');
  const withoutCanary = await createHost('vault-1');
  const writePasswords = async (password: string) => {
    for (const path of ['app/db', 'shop/db']) await write(path, { password });
  };
  await writePasswords('old');
  const old = await firstHost.take();
  await withoutCanary.take();
  await cluster.stepDown();
  await writePasswords('new');
  await write('app/brief', { password: 'new' });
  const interim = await thirdHost.take();
  for (const path of ['app/db', 'app/brief', 'sys/mounts/shop']) await request('DELETE', path);
  await cluster.stepDown();
  await firstHost.take();
  await withoutCanary.take();

  const confirmFlags = ['--yes', '--confirm', await clusterNameOf(await cluster.leader())];
  const unnamed = await recover(withoutCanary, ['app/db', ...confirmFlags]);
  const unseenLeader =
    /might be outdated: another node \(one of node-2, node-1, node-3\) might have been the leader/;
  expect(unnamed).toMatchObject({ code: 5, problems: [{ message: expect.stringMatching(unseenLeader) }] });
  expect(await recover(firstHost, ['app/db'], async () => 'n')).toMatchObject({
    code: 5,
    stderr: expect.stringContaining(`Use ${old} anyway?`),
  });
  expect(await recover(firstHost, ['app/brief', ...confirmFlags])).toMatchObject({
    problems: [{ code: 'not_found', fix: expect.stringContaining('run this on vault-3') }],
  });
  // On the host that has the needed snapshot, the fix says how to use it.
  expect((await recover(thirdHost, ['shop/', ...confirmFlags])).problems[0]?.fix).toMatch(
    `--snapshot ${interim}`,
  );

  for (const [path, secret] of [
    ['app/db', 'app/db'],
    ['shop/', 'shop/db'],
  ] as const) {
    const refused = await recover(firstHost, [path, ...confirmFlags]);
    const message = expect.stringContaining(`${old}: might be outdated: vault-3 was the leader between`);
    expect(refused, refused.stderr).toMatchObject({ code: 5, problems: [{ message }] });
    const [, before = ''] = /^run this on vault-3, with --before (\S+Z)/.exec(refused.problems[0]!.fix) ?? [];
    const done = await recover(thirdHost, [path, '--before', before, ...confirmFlags]);
    expect(done, done.stderr).toMatchObject({ code: 0, rows: [{ result: 'recovered' }] });
    expect((await request('GET', secret)).json.data).toEqual({ password: 'new' });
  }

  // Elections alone are no reason to ask if the canary shows that no other node took a snapshot.
  await firstHost.take();
  await request('DELETE', 'app/db');
  await cluster.stepDown();
  await cluster.stepDown();
  await firstHost.take();
  expect(await recover(firstHost, ['app/db', '--yes'])).toMatchObject({
    code: 0,
    rows: [{ result: 'recovered' }],
  });
});

it('names the node that was the leader while a recovery saved the current state on this host', async () => {
  const firstHost = await createHost('vault-1', 'app/canary-saved');
  const thirdHost = await createHost('vault-3', 'app/canary-saved');
  await write('sys/mounts/saved', { type: 'kv' });
  await write('saved/db', { password: 'old' });
  await write('app/saved', { password: 'old' });
  await firstHost.take();
  await request('DELETE', 'sys/mounts/saved');
  await cluster.stepDown();
  // This stores a snapshot from the new leader's term on the disk of the old leader.
  expect(await recoverEngine(firstHost, 'saved/')).toMatchObject({ code: 0 });
  await write('app/saved', { password: 'new' });
  await thirdHost.take();
  await request('DELETE', 'app/saved');
  await cluster.stepDown();
  await firstHost.take();

  expect(await recover(firstHost, ['app/saved', '--yes'])).toMatchObject({
    code: 5,
    problems: [{ message: expect.stringContaining('might be outdated: vault-3 was the leader between') }],
  });
});

it('sees no gap after a snapshot that a recovery has saved, if no other node has taken one since', async () => {
  const host = await createHost('vault-1', 'app/canary-no-gap');
  await write('sys/mounts/no-gap', { type: 'kv' });
  await write('no-gap/db', { password: 'old' });
  await write('app/no-gap', { password: 'old' });
  await host.take();
  await request('DELETE', 'sys/mounts/no-gap');
  expect(await recoverEngine(host, 'no-gap/')).toMatchObject({ code: 0 });
  await request('DELETE', 'app/no-gap');
  await cluster.stepDown();
  await host.take();

  expect(await recover(host, ['app/no-gap', '--yes'])).toMatchObject({ code: 0 });
});

it('waits for the election after a step-down', async () => {
  const leader = await cluster.leader();
  const host = await createRecoveryFixture(leader);
  await leader.write('app/election', { password: 'new' });
  await host.take();
  await request('DELETE', 'app/election');
  await leader.write('sys/step-down');
  await until('the step-down', async () => (await leader.request('GET', 'sys/leader')).json.is_self !== true);
  const done = await recover(host, ['app/election', '--yes']);
  expect(done, done.stderr).toMatchObject({ code: 0, rows: [{ result: 'recovered' }] });
});

it('records the paths of the engines when it saves the current state without a daemon', async () => {
  const leader = await cluster.leader();
  const host = await createRecoveryFixture(leader);
  await leader.write('sys/mounts/disabled', { type: 'kv' });
  await leader.write('disabled/db', { password: 'old' });
  await host.take();
  await request('DELETE', 'sys/mounts/disabled');
  await recoverEngine(host, 'disabled/');

  const manifests = join(host.destination, 'manifests');
  const latest = (await readdir(manifests))
    .filter((name) => name.endsWith('.snap.json'))
    .sort()
    .at(-1)!;
  const { notes, mounts } = JSON.parse(await readFile(join(manifests, latest), 'utf8'));
  expect(notes).toEqual(['no canary: saved by a recovery']);
  expect(Object.values(mounts)).toContain('app/');
});
