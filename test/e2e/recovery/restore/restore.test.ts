// Tests `restore` on a real server. Before a restore, the program saves the current state in a safety
// snapshot, so that the restore can be undone.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdir, readFile, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { basename, join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import {
  clusterNameOf,
  createRecoveryFixture,
  isRestore,
  mountSecret,
  type RecoveryOutput,
  runRestore,
  runUndo,
  secretOf,
} from '../../../support/fixtures/recovery-fixture.ts';
import { createKeyPair } from '../../../support/fixtures/signing-keys.ts';
import { onTestFinished } from '../../../support/helpers/test-end.ts';
import { hourlyButNotNow, until } from '../../../support/helpers/wait.ts';
import { BUNDLE_COMMAND } from '../../../support/program/program.ts';
import { passThrough } from '../../../support/proxies/proxy.ts';
import { proxyForTest } from '../../../support/proxies/proxy-for-test.ts';
import { removeVault, startVault } from '../../../support/servers/vault/vault.ts';
import { createToken, rekey } from '../../../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';

describe('restore with a single server', () => {
  let node: VaultNode;
  let clusterName: string;

  beforeAll(async () => {
    node = await startVault({ nodeId: 'first' });
    clusterName = await clusterNameOf(node);
    await mountSecret(node);
  });

  afterAll(() => node && removeVault(node));

  it('stores snapshots that can be restored without this program', async () => {
    const fixture = await createRecoveryFixture(node);
    await node.write('app/secret', { value: 'before' });
    const file = join(fixture.destination, await fixture.take());
    await node.write('app/secret', { value: 'after' });
    await node.cli(['operator', 'raft', 'snapshot', 'restore', file]);
    await until('the old state', async () => (await secretOf(node)) === 'before');
  });

  it('never trusts an unsigned manifest, except as a reason to refuse', async () => {
    const fixture = await createRecoveryFixture(node);
    const file = join(fixture.destination, await fixture.take());
    const key = join(fixture.directory, 'signing.key');
    await writeFile(key, (await createKeyPair().signingKey.read()).reveal(), { mode: 0o600 });
    const config = join(fixture.directory, 'signed.json');
    const signed = { base: fixture.config, signing_key: { file: key } };
    await writeFile(config, JSON.stringify(signed), { mode: 0o600 });
    const dryRun = () =>
      fixture.call(['restore', '--json', '--dry-run', '--config', config, '--snapshot', file]);
    expect((await dryRun()).rows[0]).toMatchObject({ guard: 'cluster', result: 'ok' });

    const manifestFile = join(fixture.destination, 'manifests', `${basename(file)}.json`);
    const manifest = JSON.parse(await readFile(manifestFile, 'utf8'));
    const cluster_id = '11111111-2222-3333-4444-555555555555';
    await writeFile(manifestFile, JSON.stringify({ ...manifest, cluster_id }));
    expect((await dryRun()).rows[0]).toMatchObject({ guard: 'cluster', result: 'refused' });
  });

  it('fails a dry run unless the token has the permissions for a restore', async () => {
    const fixture = await createRecoveryFixture(node);
    await fixture.take();
    const dryRunWith = async (policy: string) => {
      const VAULT_TOKEN = await createToken(node, {}, policy, 'operator');
      return await fixture.call(['restore', '--json', '--dry-run', '--config', fixture.config], {
        VAULT_TOKEN,
      });
    };
    const allowRead = 'path "sys/*" { capabilities = ["read"] }';
    expect(await dryRunWith(allowRead)).toMatchObject({
      code: 77,
      problems: [
        { message: expect.stringContaining('your token lacks "update" on sys/storage/raft/snapshot') },
      ],
    });

    const allowRestore = `${allowRead}
      path "sys/storage/raft/snapshot" { capabilities = ["read", "update"] }`;
    const allowed = await dryRunWith(allowRestore);
    expect(allowed.code, allowed.stderr).toBe(0);

    const onlyForce = await dryRunWith(allowRestore.replace('raft/snapshot', 'raft/snapshot-force'));
    expect(onlyForce).toMatchObject({
      code: 77,
      problems: [{ message: expect.stringContaining('lacks "update" on sys/storage/raft/snapshot;') }],
    });
  });

  it('checks the permissions of the token before it takes a safety snapshot', async () => {
    const fixture = await createRecoveryFixture(node);
    const name = await fixture.take();
    const VAULT_TOKEN = await createToken(node, {}, 'path "sys/*" { capabilities = ["read"] }', 'reader');
    const args = ['restore', '--json', '--config', fixture.config, '--confirm', clusterName];
    expect(await fixture.call(args, { VAULT_TOKEN })).toMatchObject({
      code: 77,
      problems: [
        { message: expect.stringContaining('your token lacks "update" on sys/storage/raft/snapshot') },
      ],
    });
    expect((await readdir(fixture.destination)).filter((file) => file.endsWith('.snap'))).toEqual([name]);
  });

  it('is refused while another restore of this cluster is running on this host', async () => {
    const fixture = await createRecoveryFixture(node);
    await fixture.take();
    let second: RecoveryOutput | undefined;
    // The second restore starts while the first one waits for its confirmation.
    const answer = async () => {
      second ??= await runRestore(fixture, '--confirm', clusterName);
      return clusterName;
    };
    const first = await fixture.call(['restore', '--json', '--config', fixture.config], {}, answer);
    expect(first.code, first.stderr).toBe(0);
    expect(second?.problems[0]?.code, second?.stderr).toBe('already_running');
  });

  it('lets the daemon take the snapshots before and after it, so that they are signed', async () => {
    const { signingKey, publicKey } = createKeyPair();
    const public_key = publicKey.export({ type: 'spki', format: 'der' }).toString('base64');
    const fixture = await createRecoveryFixture(node, { public_key });
    const daemonConfig = join(fixture.directory, 'snapshot.json');
    const settings = JSON.parse(await readFile(daemonConfig, 'utf8'));
    const file = join(fixture.directory, 'signing.key');
    await writeFile(file, (await signingKey.read()).reveal(), { mode: 0o600 });
    const frequency = hourlyButNotNow();
    await writeFile(daemonConfig, JSON.stringify({ ...settings, frequency, signing_key: { file } }));
    await node.write('app/secret', { value: 'before' });
    const restored = await fixture.take();
    await node.write('app/secret', { value: 'after' });
    const daemon = spawn(BUNDLE_COMMAND[0], [BUNDLE_COMMAND[1], '--config', daemonConfig], {
      stdio: 'ignore',
    });
    const exited = once(daemon, 'exit');
    onTestFinished(async () => {
      daemon.kill();
      await exited;
    });
    const askStatus = () => fixture.call(['status', '--config', daemonConfig]);
    await until('the daemon', async () => (await askStatus()).code === 0);

    const output = await runRestore(fixture, '--confirm', clusterName, '--snapshot', restored);
    expect(output.code, output.stderr).toBe(0);
    const manifests = join(fixture.destination, 'manifests');
    const names = (await readdir(manifests)).filter(
      (manifestFile) => manifestFile.startsWith('raft_snapshot-') && manifestFile.endsWith('.snap.json'),
    );
    const readManifest = async (manifestFile: string) =>
      JSON.parse(await readFile(join(manifests, manifestFile), 'utf8'));
    const taken = await Promise.all(names.sort().slice(-2).map(readManifest));
    const signature = expect.anything();
    expect(taken).toMatchObject([
      { reason: 'before a restore', signature },
      { reason: 'after a restore', signature },
    ]);
    const safety = String(taken[0].name);
    expect(output.rows.at(-1)?.to_do).toContain(safety);
    expect((await runUndo(fixture, output, clusterName)).code).toBe(0);
    expect(await secretOf(node)).toBe('after');
  });

  it('saves the current state itself if the daemon has saved it elsewhere', async () => {
    const fixture = await createRecoveryFixture(node);
    await node.write('app/secret', { value: 'before' });
    await fixture.take();
    await node.write('app/secret', { value: 'after' });
    const { cluster_id: id } = (await node.request('GET', 'sys/seal-status')).json;
    // A fake daemon claims to have taken a snapshot that does not exist at this host's destination.
    const status = { clusters: [{ cluster: '', vault: { id } }] };
    const taken = { snapshot: { name: 'raft_snapshot-1700000000000000000.snap' } };
    const daemon = createServer(({ url }, response) => {
      response.end(JSON.stringify(url === '/status' ? status : taken));
    });
    daemon.listen(join(fixture.state, 'status.sock'));
    onTestFinished(() => void daemon.close());
    const output = await runRestore(fixture, '--confirm', clusterName);
    expect(output.code, output.stderr).toBe(0);
    expect((await runUndo(fixture, output, clusterName)).code).toBe(0);
    expect(await secretOf(node)).toBe('after');
  });

  it('shows how to undo the restore, even after Ctrl-C during the following snapshot', async () => {
    let isRestored = false;
    const proxy = await proxyForTest(node.address, async (exchange) => {
      isRestored ||= isRestore(exchange);
      const isSnapshotAfterRestore =
        isRestored && exchange.method === 'GET' && exchange.path.endsWith('raft/snapshot');
      if (isSnapshotAfterRestore) {
        fixture.interrupt();
        exchange.outgoing.writeHead(500).end();
      } else {
        await passThrough(exchange);
      }
    });
    const fixture = await createRecoveryFixture(node, { addr: proxy.address });
    await fixture.take();
    const { stderr, rows, problems } = await runRestore(fixture, '--confirm', clusterName);
    expect(
      problems.map(({ message }) => message),
      stderr,
    ).toContain('restored, but no snapshot has the restored state yet');
    expect(rows.at(-1)?.to_do).toContain('to undo this');
  });

  it('changes nothing if the safety snapshot comes from a standby that lags behind', async () => {
    let staleSnapshot: Buffer | undefined;
    const balancer = await proxyForTest(node.address, async (exchange) => {
      const isSnapshot = exchange.method === 'GET' && exchange.path.endsWith('raft/snapshot');
      if (isSnapshot && staleSnapshot) exchange.outgoing.end(staleSnapshot);
      else await passThrough(exchange);
    });
    const fixture = await createRecoveryFixture(node, { addr: balancer.address });
    await node.write('app/secret', { value: 'before' });
    staleSnapshot = await readFile(join(fixture.destination, await fixture.take()));
    await node.write('app/secret', { value: 'after' });
    const output = await runRestore(fixture, '--confirm', clusterName);
    expect(output.problems[0]?.message, output.stderr).toContain('safety snapshot');
    expect(await secretOf(node)).toBe('after');
  });

  it('needs the old unseal keys for a snapshot from before a rekey, and can undo the restore', async () => {
    const fixture = await createRecoveryFixture(node, { recovery: {} });
    await node.write('app/secret', { value: 'before' });
    await fixture.take();
    await node.write('app/secret', { value: 'after' });
    const oldKeys = [...node.keys];
    await rekey(node);
    const refused = await runRestore(fixture, '--confirm', clusterName);
    expect(refused.stderr).toContain('add --keys FILE with the unseal keys');
    expect(await secretOf(node)).toBe('after');

    const output = await runRestore(
      fixture,
      '--confirm',
      clusterName,
      '--keys',
      join(fixture.directory, 'keys'),
    );
    expect(output.code, output.stderr).toBe(0);
    expect(await secretOf(node)).toBe('before');
    const listed = (await fixture.call(['list', '--json', '--config', fixture.config])).rows;
    // The latest snapshot has the restored state.
    expect(listed.slice(0, 2).map(({ reason }) => reason)).toEqual(['after a restore', 'before a restore']);
    const { rows } = await fixture.call(['prune', '--dry-run', '--json', '--config', fixture.config]);
    expect(JSON.stringify(rows)).toContain('pinned until');
    const newKeys = node.keys;
    node.keys = oldKeys;
    await node.restart();
    await until('the node to serve', async () => (await secretOf(node)) === 'before');

    const newKeysFile = join(fixture.directory, 'new-keys');
    await writeFile(newKeysFile, newKeys.join('\n'), { mode: 0o600 });
    expect((await runUndo(fixture, output, clusterName, { keys: newKeysFile })).code).toBe(0);
    expect(await secretOf(node)).toBe('after');
    node.keys = newKeys;
  });
});
