// Tests `bootstrap --sidecar`, which runs next to each node and restores a lost cluster without an operator.
// Most tests share one lost cluster with auto-unseal, whose snapshots are in MinIO. The secret `app/secret`
// is "older" in its first snapshot and "latest" in its second.

import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import {
  DeleteObjectCommand,
  GetObjectCommand,
  ListObjectsV2Command,
  PutObjectCommand,
} from '@aws-sdk/client-s3';
import { afterAll, beforeAll, expect } from 'vitest';
import { run } from '../../../../src/cli/run.ts';
import { FakeHost } from '../../../support/fakes/fake-host.ts';
import {
  createRecoveryFixture,
  isRestore,
  mountSecret,
  secretOf,
} from '../../../support/fixtures/recovery-fixture.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';
import { itConcurrent } from '../../../support/helpers/test-end.ts';
import { until } from '../../../support/helpers/wait.ts';
import { startProgram } from '../../../support/program/program.ts';
import { passThrough } from '../../../support/proxies/proxy.ts';
import { proxyForTest } from '../../../support/proxies/proxy-for-test.ts';
import { startMinio } from '../../../support/servers/storage/minio.ts';
import {
  adminClient,
  bucketSettings,
  makeBucket,
  type S3Server,
} from '../../../support/servers/storage/s3-server.ts';
import { VaultCluster } from '../../../support/servers/vault/cluster.ts';
import { emptyVaultForTest, vaultForTest } from '../../../support/servers/vault/vault-for-test.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';
import { type AutoUnsealed, startAutoUnsealed } from '../auto-unsealed.ts';
import { chooseSnapshot, expectCleanStop, isInitialized, prepareSidecar, startSidecar } from './sidecar.ts';

const BUCKETS = ['intact', 'damaged', 'interrupted'];

let lost: AutoUnsealed;
let s3: S3Server;
/** The settings for the bucket `intact`. */
let aws_storage: object;
/**
 * The name of the latest snapshot. Its copy in the bucket `damaged` is damaged, and the one in `interrupted`
 * has no manifest.
 */
let latestName: string;

beforeAll(async () => {
  [lost, s3] = await Promise.all([startAutoUnsealed('raw_storage_endpoint = true'), startMinio()]);
  await Promise.all(BUCKETS.map((name) => makeBucket(s3, name)));
  aws_storage = bucketSettings(s3, 'intact');
  await mountSecret(lost.source);
  await ageRaftKeys(lost.source);
  for (const value of ['older', 'latest']) {
    await lost.source.write('app/secret', { value });
    latestName = await takeSnapshot();
  }
  await lost.source.kill();

  const client = adminClient(s3);
  const object = { Bucket: 'damaged', Key: `raft_snapshots/${latestName}` };
  const { Body } = await client.send(new GetObjectCommand(object));
  await client.send(
    new PutObjectCommand({ ...object, Body: (await Body!.transformToByteArray()).reverse() }),
  );
  const manifest = { Bucket: 'interrupted', Key: `raft_snapshots/manifests/${latestName}.json` };
  await client.send(new DeleteObjectCommand(manifest));
  // The catalog that lists a snapshot is only stored after its manifest.
  const catalogs = { Bucket: 'interrupted', Prefix: 'raft_snapshots/manifests/catalog-' };
  const { Contents = [] } = await client.send(new ListObjectsV2Command(catalogs));
  await client.send(new DeleteObjectCommand({ Bucket: 'interrupted', Key: Contents.at(-1)!.Key }));
  client.destroy();
});

afterAll(async () => {
  await lost?.remove();
  await s3?.stop();
});

/**
 * Makes the TLS keys for raft look as if they had been rotated, which happens daily in a real cluster. Only
 * then does a restore replace the keys of running nodes.
 */
async function ageRaftKeys(node: VaultNode): Promise<void> {
  const path = 'sys/raw/core/raft/tls';
  const { data } = (await node.request('GET', path, undefined, node.rootToken)).json;
  const { value } = data as { readonly value: string };
  expect(value).toContain('"term":0');
  await node.write(path, { value: value.replace('"term":0', '"term":2') });
}

/** Stores a snapshot in all buckets, and returns its name. */
async function takeSnapshot(): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'snap-'));
  const config = join(directory, 'snapshot.json');
  const buckets = BUCKETS.map((name) => ({ name, ...bucketSettings(s3, name) }));
  const { address: addr, daemonToken: token } = lost.source;
  const settings = { addr, token, spool_path: directory, aws_storage: buckets };
  await writeFile(config, JSON.stringify(settings), { mode: 0o600 });
  const host = new FakeHost({ argv: ['--once', '--json', '--config', config] });
  expect(await run(host), host.stderr).toBe(0);
  await rm(directory, { recursive: true });
  return JSON.parse(host.stdout).rows[0].name;
}

/** Starts an empty node with the lost cluster's seal. */
async function startNode(nodeId: string, performanceMultiplier = 1): Promise<VaultNode> {
  const extraConfig = await readFile(lost.sealFile, 'utf8');
  const node = await emptyVaultForTest({ nodeId, extraConfig, performanceMultiplier, hasAutopilot: true });
  node.adopt(lost.source);
  return node;
}

/** Starts three empty nodes. The second and third keep trying to join the first, as with `retry_join`. */
async function startNodes(): Promise<readonly [VaultNode, VaultNode, VaultNode]> {
  // A leader seals itself if it loses its role during a restore. With the shortest timeouts, that happens as soon
  // as a busy machine delays the other nodes by half a second.
  const performanceMultiplier = 10;
  const [first, ...otherNodes] = await Promise.all([
    startNode('new-0', performanceMultiplier),
    startNode('new-1', performanceMultiplier),
    startNode('new-2', performanceMultiplier),
  ]);
  for (const node of otherNodes)
    await node.request('PUT', 'sys/storage/raft/join', { leader_api_addr: first.address, retry: true });
  return [first, ...otherNodes];
}

/** Waits until each node has the lost cluster's data in its own storage. */
async function expectRestored(nodes: readonly VaultNode[]): Promise<void> {
  const leader = await new VaultCluster(nodes).leader();
  expect(await secretOf(leader)).toBe('latest');
  const clusterIdOf = async (node: VaultNode) =>
    (await node.request('GET', 'sys/seal-status')).json.cluster_id;
  const clusterId = await clusterIdOf(leader);
  for (const node of nodes)
    await until(
      `${node.settings.nodeId} to have the data`,
      async () => (await clusterIdOf(node)) === clusterId,
    );
}

itConcurrent('bootstraps one cluster without any keys if three nodes start at once', async () => {
  const nodes = await startNodes();
  const peers = nodes.map(({ address }) => address);
  const sidecars = await Promise.all(peers.map((addr) => startSidecar(addr, peers, { aws_storage })));
  const [first, ...otherSidecars] = sidecars;
  expect(await first?.line(/^restored/)).toContain(latestName);
  for (const sidecar of otherSidecars) {
    await sidecar.line(/^nothing to do/);
    expect(sidecar.lines.join()).not.toContain('restoring');
  }
  await expectRestored(nodes);
  for (const sidecar of sidecars) await expectCleanStop(sidecar);

  // A node that starts now has the TLS keys from the snapshot, so the others must have them, too.
  const lateNode = await startNode('new-3');
  await lateNode.request('PUT', 'sys/storage/raft/join', { leader_api_addr: peers[0], retry: true });
  await expectRestored([...nodes, lateNode]);
});

itConcurrent(
  'continues after kill -9 between init and restore, even if another node is the leader by then',
  async () => {
    const nodes = await startNodes();
    const [first, ...otherNodes] = nodes;
    const uploading = Promise.withResolvers<void>();
    const proxy = await proxyForTest(first.address, (exchange) =>
      isRestore(exchange) ? uploading.resolve() : passThrough(exchange),
    );
    const peers = [proxy, ...otherNodes].map(({ address }) => address);
    const startFirst = await prepareSidecar(proxy.address, peers, { aws_storage });
    const killed = startFirst();
    await uploading.promise;
    killed.signal('SIGKILL');
    await killed.ended;
    await first.kill();
    await new VaultCluster(otherNodes).leader();
    await first.start();

    const sidecar = startFirst();
    await sidecar.line(/^restored/);
    await expectRestored(nodes);
    await expectCleanStop(sidecar);
  },
);

itConcurrent('waits for an unreachable bucket, and takes no older snapshot if a download fails', async () => {
  const node = await startNode('new');
  // The proxy cuts off the requests whose path matches. At first, these are all requests.
  let refusedPaths = /./;
  const proxy = await proxyForTest(s3.endpoint, (exchange) =>
    refusedPaths.test(exchange.path) ? exchange.cut() : passThrough(exchange),
  );
  const destinations = { aws_storage: { ...aws_storage, s3_endpoint: proxy.address } };
  const sidecar = await startSidecar(node.address, [node.address], destinations);
  await sidecar.line(/^vault-snapshotd: aws: /);
  refusedPaths = new RegExp(`${latestName}$`);
  await sidecar.line(
    new RegExp(`^vault-snapshotd: .* might be outdated: aws: ${latestName}: .*the server is still empty`),
  );
  expect(await isInitialized(node)).toBe(false);
  refusedPaths = /^$/;
  await sidecar.line(/^restored/);
  expect(await secretOf(node)).toBe('latest');
});

itConcurrent(
  'restores a cluster with a Shamir seal, leaves the unsealing to you, and never restores twice',
  async () => {
    const source = await vaultForTest({ shares: 3, threshold: 2 });
    await mountSecret(source);
    await source.write('app/secret', { value: 'kept' });
    const sourceHost = await createRecoveryFixture(source);
    await sourceHost.take();
    const [first, second] = await Promise.all([
      emptyVaultForTest({ nodeId: 'new-0', hasAutopilot: true }),
      emptyVaultForTest({ nodeId: 'new-1', hasAutopilot: true }),
    ]);
    await second.request('PUT', 'sys/storage/raft/join', { leader_api_addr: first.address, retry: true });
    const destinations = { local_storage: { path: sourceHost.destination } };
    const startFirst = await prepareSidecar(first.address, [first.address, second.address], destinations);
    const sidecar = startFirst();
    await sidecar.line(/the source cluster still runs at/);
    expect(await isInitialized(first)).toBe(false);

    await source.kill();
    await sidecar.line(/needs 2 of 3 unseal keys.*unseal it with the old cluster's keys/);
    for (const node of [first, second]) {
      node.adopt(source);
      // The second node only accepts the keys after its next attempt to join.
      await until(`${node.settings.nodeId} to accept the keys`, () => node.unseal().then(() => true));
    }
    expect(await secretOf(first)).toBe('kept');
    await first.write('app/secret', { value: 'newer' });
    await expectCleanStop(sidecar);

    await startFirst().line(/^nothing to do: \S+ is already initialized/);
    expect(await secretOf(first)).toBe('newer');
  },
);

for (const { path, report } of [
  { path: 'sys/init', report: /is initialized, but this bootstrap has no keys for it/ },
  { path: 'raft/snapshot', report: /^nothing to do: \S+ already has the snapshot/ },
])
  itConcurrent(`reports the node's state after kill -9 before the response to ${path}`, async () => {
    const node = await startNode('new');
    const executedByVault = Promise.withResolvers<unknown>();
    const proxy = await proxyForTest(node.address, async (exchange) =>
      exchange.path.endsWith(path)
        ? executedByVault.resolve(await exchange.forward())
        : await passThrough(exchange),
    );
    const startAgain = await prepareSidecar(proxy.address, [proxy.address], { aws_storage });
    const killed = startAgain();
    await executedByVault.promise;
    killed.signal('SIGKILL');
    await killed.ended;
    if (path !== 'sys/init') await until('the restore', async () => (await secretOf(node)) === 'latest');
    const sidecar = startAgain();
    await sidecar.line(report);
    await expectCleanStop(sidecar);
  });

itConcurrent('restores the previous snapshot if the latest is damaged, and says so', async () => {
  const node = await startNode('new');
  const destinations = { aws_storage: bucketSettings(s3, 'damaged') };
  const sidecar = await startSidecar(node.address, [node.address], destinations);
  await sidecar.line(new RegExp(`^skipped aws: ${latestName}`));
  await sidecar.line(/^restored/);
  expect(await secretOf(node)).toBe('older');
});

itConcurrent(
  'waits if the latest snapshot is damaged, and a bucket with another copy is unreachable',
  async () => {
    const node = await startNode('new');
    let isReachable = false;
    const proxy = await proxyForTest(s3.endpoint, (exchange) =>
      isReachable ? passThrough(exchange) : exchange.cut(),
    );
    const buckets = [
      { name: 'near', ...bucketSettings(s3, 'damaged') },
      { name: 'far', ...aws_storage, s3_endpoint: proxy.address },
    ];
    const sidecar = await startSidecar(node.address, [node.address], { aws_storage: buckets });
    expect(await sidecar.line(/^restoring|^vault-snapshotd: /)).toMatch(
      /might be outdated: skipped a destination: far: /,
    );
    isReachable = true;
    await sidecar.line(/^restored/);
    expect(await secretOf(node)).toBe('latest');
  },
);

itConcurrent(
  'waits if the latest manifest is denied, and lets you choose another snapshot manually',
  async () => {
    const nodes = await startNodes();
    const peers = nodes.map(({ address }) => address);
    let isDenied = true;
    const proxy = await proxyForTest(s3.endpoint, (exchange) =>
      isDenied && exchange.path.endsWith(`${latestName}.json`)
        ? exchange.respond(403, {}, '<Error><Code>AccessDenied</Code></Error>')
        : passThrough(exchange),
    );
    const destinations = { aws_storage: { ...aws_storage, s3_endpoint: proxy.address } };
    const startBootstrap = await prepareSidecar(nodes[0].address, peers, destinations);
    const sidecar = startBootstrap();
    expect(await sidecar.line(/^restoring|^vault-snapshotd: /)).toContain(
      `might be outdated: aws: ${latestName}`,
    );
    const [, olderName = ''] = /--snapshot (raft\S+\.snap)/.exec(await sidecar.line(/^fix: /)) ?? [];

    const chosen = await chooseSnapshot(startBootstrap, olderName);
    expect(chosen.code, chosen.stderr).toBe(0);
    isDenied = false;
    await sidecar.line(/^nothing to do/);
    expect(await secretOf(await new VaultCluster(nodes).leader())).toBe('older');
    await expectCleanStop(sidecar);
  },
);

itConcurrent(
  'lets you choose an upload that the loss of the cluster has left without a manifest',
  async () => {
    const node = await startNode('new');
    const destinations = { aws_storage: bucketSettings(s3, 'interrupted') };
    const startBootstrap = await prepareSidecar(node.address, [node.address], destinations);
    expect(await startBootstrap().line(/^restoring|^fix: /)).toContain(`--snapshot ${latestName}`);
    expect((await chooseSnapshot(startBootstrap, latestName)).code).toBe(0);
    expect(await secretOf(node)).toBe('latest');
  },
);

itConcurrent('keeps the unseal keys that you enter after you have chosen a snapshot manually', async () => {
  const [source, node] = await Promise.all([vaultForTest({ shares: 3, threshold: 2 }), emptyVaultForTest()]);
  await mountSecret(source);
  await source.write('app/secret', { value: 'kept' });
  // The sidecar refuses this snapshot, because the time in its name is years ago.
  const name = 'raft_snapshot-1700000000000000000.snap';
  const path = await scratchDirectory();
  await writeFile(join(path, name), await source.snapshot());
  await source.kill();
  let unsealRequests = 0;
  const proxy = await proxyForTest(node.address, async (exchange) => {
    if (exchange.path.endsWith('sys/unseal')) unsealRequests++;
    await passThrough(exchange);
  });
  const startBootstrap = await prepareSidecar(proxy.address, [proxy.address], { local_storage: { path } });
  const sidecar = startBootstrap();
  await sidecar.line(/^fix: .*--snapshot/);

  const chosen = await chooseSnapshot(startBootstrap, name);
  expect(chosen.stderr).toMatch(/needs 2 of 3 unseal keys.*; the server has the snapshot/);
  unsealRequests = 0;
  await sidecar.line(/; the server (has|might have) the snapshot/);
  expect(unsealRequests).toBe(0);

  node.adopt(source);
  await node.request('PUT', 'sys/unseal', { key: source.keys[0] });
  await sidecar.line(/^waiting for the remaining unseal keys/);
  const { json } = await node.request('PUT', 'sys/unseal', { key: source.keys[1] });
  expect(json.sealed).toBe(false);
  await sidecar.line(/^nothing to do: \S+ already has the snapshot/);
  expect(await secretOf(node)).toBe('kept');
});

/**
 * Starts a sidecar whose `sys/init` never arrives. `meanwhile` puts the node into use in another way, and the
 * sidecar must then leave it alone.
 */
async function expectInUseAfterFailedInit(
  node: VaultNode,
  destinations: object,
  meanwhile: () => Promise<unknown>,
): Promise<void> {
  const proxy = await proxyForTest(node.address, async (exchange) => {
    if (!exchange.path.endsWith('sys/init')) return await passThrough(exchange);
    await meanwhile();
    return exchange.cut();
  });
  const sidecar = await startSidecar(proxy.address, [proxy.address], destinations);
  await sidecar.line(/^vault-snapshotd: .*cannot initialize/);
  expect(await sidecar.line(/^nothing to do|^vault-snapshotd: /)).toMatch(/^nothing to do: \S+ is in use/);
}

itConcurrent('recognizes that its node has joined the cluster after a failed init', async () => {
  const [node, survivor] = await Promise.all([startNode('new'), startNode('survivor')]);
  await (await startSidecar(survivor.address, [survivor.address], { aws_storage })).line(/^restored/);
  await expectInUseAfterFailedInit(node, { aws_storage }, async () => {
    await node.request('PUT', 'sys/storage/raft/join', { leader_api_addr: survivor.address, retry: true });
    await expectRestored([survivor, node]);
  });
});

itConcurrent(
  'recognizes that someone has initialized and unsealed its node after a failed init',
  async () => {
    const [source, node] = await Promise.all([vaultForTest(), emptyVaultForTest()]);
    const sourceHost = await createRecoveryFixture(source);
    await sourceHost.take();
    await source.kill();
    await expectInUseAfterFailedInit(node, { local_storage: { path: sourceHost.destination } }, async () => {
      await node.init(1, 1);
      await node.unseal();
    });
  },
);

itConcurrent(
  'reports success if its node restarts during the restore, and a peer becomes the leader',
  async () => {
    const nodes = await startNodes();
    const [first, ...otherNodes] = nodes;
    // A node with auto-unseal is only sealed for a moment after its start, so the proxy makes that moment
    // longer.
    let remainingSealedResponses = 0;
    const proxy = await proxyForTest(first.address, async (exchange) => {
      if (exchange.path.endsWith('sys/seal-status') && remainingSealedResponses > 0) {
        remainingSealedResponses--;
        const sealedStatus = '{"initialized":true,"sealed":true,"type":"transit","t":1,"n":1}';
        return await exchange.respond(200, {}, sealedStatus);
      }
      if (!isRestore(exchange)) return await passThrough(exchange);
      (await exchange.forward()).resume();
      await until('the restore', async () => (await secretOf(first)) === 'latest');
      await expectRestored(nodes);
      await first.kill();
      await new VaultCluster(otherNodes).leader();
      await first.start();
      remainingSealedResponses = 8;
      return exchange.cut();
    });
    const peers = [proxy, ...otherNodes].map(({ address }) => address);
    const sidecar = await startSidecar(proxy.address, peers, { aws_storage });
    expect(await sidecar.line(/^restored|^vault-snapshotd: /)).toMatch(/^restored/);
  },
);

itConcurrent('asks for all nodes in --peers if others have joined, and then continues', async () => {
  const nodes = await startNodes();
  const [first, second] = nodes;
  const proxy = await proxyForTest(first.address, async (exchange) => {
    if (exchange.path.endsWith('raft/configuration'))
      await until('a node to join', async () => (await isInitialized(second)) === true);
    await passThrough(exchange);
  });
  const startBootstrap = await prepareSidecar(proxy.address, [proxy.address], { aws_storage });
  const refused = await startBootstrap([]).ended;
  expect(refused.stderr).toMatch(/the cluster has other nodes.*\nfix: .*--peers/);

  const peers = [proxy, ...nodes.slice(1)].map(({ address }) => address);
  const continued = await startBootstrap(['--peers', peers.join()]).ended;
  expect(continued.code, continued.stderr).toBe(0);
  await expectRestored(nodes);
});

itConcurrent('changes nothing if a peer is initialized during the download', async () => {
  const [node, peer] = await Promise.all([startNode('new'), emptyVaultForTest()]);
  const proxy = await proxyForTest(s3.endpoint, async (exchange) => {
    if (exchange.path.endsWith(latestName) && !(await isInitialized(peer))) await peer.init(1, 1);
    await passThrough(exchange);
  });
  const destinations = { aws_storage: { ...aws_storage, s3_endpoint: proxy.address } };
  const sidecar = await startSidecar(node.address, [node.address, peer.address], destinations);
  await sidecar.line(/is already initialized; the server is still empty/);
  await sidecar.line(/^waiting to join the cluster/);
  expect(await isInitialized(node)).toBe(false);
});

itConcurrent('keeps running without a valid configuration, and reads it again', async () => {
  const node = await startNode('new');
  const directory = await scratchDirectory();
  const config = join(directory, 'snapshot.json');
  const sidecar = startProgram(['bootstrap', '--sidecar', '--peers', node.address, '--config', config]);
  await sidecar.line(/config_invalid/);
  const settings = { addr: node.address, spool_path: directory, aws_storage };
  await writeFile(config, JSON.stringify(settings), { mode: 0o600 });
  await sidecar.line(/^restored/);
  await expectCleanStop(sidecar);
});
