// Tests that the result and the exit code of `bootstrap` match what the server serves afterwards. All tests
// share two snapshots of a lost cluster, in which `app/secret` is "first" and "second".

import { cp, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect } from 'vitest';
import { progressFilePath } from '../../../../src/recovery/bootstrap/progress-file.ts';
import {
  createRecoveryFixture,
  isRestore,
  mountSecret,
  secretOf,
} from '../../../support/fixtures/recovery-fixture.ts';
import { itConcurrent } from '../../../support/helpers/test-end.ts';
import { runInProcess, startInProcess } from '../../../support/program/in-process.ts';
import { passThrough } from '../../../support/proxies/proxy.ts';
import { proxyForTest } from '../../../support/proxies/proxy-for-test.ts';
import { removeVault, startVault } from '../../../support/servers/vault/vault.ts';
import { emptyVaultForTest } from '../../../support/servers/vault/vault-for-test.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';
import { isInitialized } from './sidecar.ts';

let source: VaultNode;
let directory: string;
let first: string;
let second: string;

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), 'snap-'));
  source = await startVault({ shares: 3, threshold: 2 });
  await mountSecret(source);
  first = await takeSnapshot('first');
  second = await takeSnapshot('second');
  await source.kill();
});

afterAll(async () => {
  if (source) await removeVault(source);
  await rm(directory, { recursive: true });
});

async function takeSnapshot(value: string): Promise<string> {
  await source.write('app/secret', { value });
  const config = join(directory, 'snapshot.json');
  const local_storage = { path: join(directory, 'snapshots') };
  const settings = { addr: source.address, token: source.daemonToken, spool_path: directory, local_storage };
  await writeFile(config, JSON.stringify(settings), { mode: 0o600 });
  const { stdout } = await runInProcess(['--once', '--json', '--config', config]);
  return JSON.parse(stdout).rows[0].name;
}

/** Prepares a host whose destination has these snapshots. Its configuration has no unseal keys. */
async function prepareHost(server: VaultNode, names: readonly string[], addr = server.address) {
  server.adopt(source);
  const fixture = await createRecoveryFixture(server, { recovery: {}, addr });
  const addSnapshot = async (name: string) => {
    for (const file of [name, `manifests/${name}.json`])
      await cp(join(directory, 'snapshots', file), join(fixture.destination, file));
  };
  for (const name of names) await addSnapshot(name);
  const args = ['bootstrap', '--config', fixture.config];
  return {
    fixture,
    addSnapshot,
    keys: ['--keys', join(fixture.directory, 'keys')],
    bootstrap: (...flags: string[]) => fixture.call([...args, '--json', ...flags]),
    bootstrapInTerminal: (answer: string, ...flags: string[]) =>
      fixture.call([...args, '--json', ...flags], {}, async () => answer),
    startSidecar: () => startInProcess([...args, '--sidecar', '--peers', addr]),
  };
}

const startEmptyServer = () => emptyVaultForTest({ nodeId: 'new' });

itConcurrent('refuses another snapshot than the one that an earlier run has sent', async () => {
  const server = await startEmptyServer();
  const { bootstrap, keys } = await prepareHost(server, [first, second]);
  expect(await bootstrap('--snapshot', first)).toMatchObject({ code: 11 });

  for (const flags of [[], ['--dry-run']])
    expect(await bootstrap(...keys, '--snapshot', second, ...flags)).toMatchObject({
      code: 5,
      problems: [{ fix: expect.stringContaining(`--snapshot ${first}`) }],
    });
  expect(await bootstrap(...keys, '--snapshot', first)).toMatchObject({
    code: 0,
    rows: [{ name: first, result: 'restored' }],
  });

  expect(await bootstrap(...keys, '--snapshot', first)).toMatchObject({
    code: 0,
    rows: [{ result: 'nothing to do', why: expect.stringContaining(first) }],
  });
  expect(await bootstrap(...keys, '--snapshot', second)).toMatchObject({
    code: 5,
    problems: [{ message: expect.stringContaining(first), fix: expect.stringContaining('restore') }],
  });
  expect(await secretOf(server)).toBe('first');
});

itConcurrent('does not report a snapshot that has arrived between two runs as restored', async () => {
  const server = await startEmptyServer();
  const { bootstrap, keys, addSnapshot } = await prepareHost(server, [first]);
  expect(await bootstrap()).toMatchObject({ code: 11 });
  await addSnapshot(second);
  expect(await bootstrap(...keys)).toMatchObject({
    code: 5,
    problems: [{ fix: expect.stringContaining(`--snapshot ${first}`) }],
  });

  await server.unseal();
  expect(await bootstrap()).toMatchObject({
    code: 0,
    rows: [{ result: 'nothing to do', why: expect.stringContaining(`was bootstrapped from ${first}`) }],
  });
  expect(await secretOf(server)).toBe('first');
});

itConcurrent('switches to another snapshot if the first one has never reached the server', async () => {
  const server = await startEmptyServer();
  let uploads = 0;
  const proxy = await proxyForTest(server.address, (exchange) =>
    isRestore(exchange) && ++uploads === 1 ? fixture.interrupt() : passThrough(exchange),
  );
  const { fixture, bootstrap, keys } = await prepareHost(server, [first, second], proxy.address);
  expect((await bootstrap(...keys, '--snapshot', first)).code).not.toBe(0);
  expect(await bootstrap(...keys, '--snapshot', second)).toMatchObject({ code: 0, rows: [{ name: second }] });
  expect(await secretOf(server)).toBe('second');
});

itConcurrent('names no snapshot if the earlier run has left no record of it', async () => {
  const server = await startEmptyServer();
  const { fixture, bootstrap, keys } = await prepareHost(server, [first, second]);
  expect(await bootstrap('--snapshot', first)).toMatchObject({ code: 11 });
  await rm(`${progressFilePath(fixture.state, server.address)}.json`, { force: true });
  expect(await bootstrap(...keys)).toMatchObject({ code: 5, rows: [] });
  await server.unseal();
  expect(await bootstrap()).toMatchObject({ code: 0, rows: [{ result: 'nothing to do' }] });
  expect(await secretOf(server)).toBe('first');
});

itConcurrent('names the snapshot that you have chosen in the log of the sidecar', async () => {
  const server = await startEmptyServer();
  const { bootstrap, startSidecar } = await prepareHost(server, [first, second]);
  expect(await bootstrap('--snapshot', first)).toMatchObject({ code: 11 });
  const sidecar = startSidecar();
  expect(await sidecar.line(/^restoring|^vault-snapshotd: /)).toContain(`the snapshot ${first}`);
  await server.unseal();
  expect(await sidecar.line(/^restor|^nothing to do/)).toContain(first);
  expect(await secretOf(server)).toBe('first');
});

itConcurrent(
  'fails if the sidecar has already restored a snapshot, and the server stays sealed',
  async () => {
    const server = await startEmptyServer();
    const { bootstrap, keys, startSidecar } = await prepareHost(server, [first, second]);
    await startSidecar().line(/needs 2 of 3 unseal keys/);
    expect(await bootstrap('--snapshot', first)).toMatchObject({
      code: 5,
      problems: [{ message: expect.stringContaining(`was bootstrapped from ${second}`) }],
    });
    expect(await bootstrap(...keys)).toMatchObject({ code: 11 });
    expect(await bootstrap(...keys, '--wait')).toMatchObject({ code: 0 });
    await server.unseal();
    expect(await secretOf(server)).toBe('second');
  },
);

itConcurrent('says where it has found no snapshots, and fails unless it runs unattended', async () => {
  const server = await startEmptyServer();
  const { fixture, bootstrap, bootstrapInTerminal, keys, startSidecar } = await prepareHost(server, []);
  const location = expect.stringContaining(`no snapshots found in ${fixture.destination}`);
  const failure = { code: 1, problems: [{ code: 'not_found', message: location }] };
  expect(await bootstrap(...keys)).toMatchObject(failure);
  expect(await bootstrap(...keys, '--wait')).toMatchObject(failure);
  expect(await bootstrapInTerminal('y')).toMatchObject(failure);

  expect(await bootstrap('--wait')).toMatchObject({ code: 0, rows: [{ why: location }] });
  const sidecar = startSidecar();
  expect(await sidecar.line(/^no snapshots/)).toEqual(location);
  expect(await isInitialized(server)).toBe(false);

  await server.init(1, 1);
  await server.unseal();
  await sidecar.line(/^nothing to do/);
  expect(await bootstrap(...keys)).toMatchObject(failure);
  expect(await bootstrap('--wait')).toMatchObject({ code: 0 });
});

itConcurrent('fails if the snapshots disappear in the middle of a bootstrap', async () => {
  const { fixture, bootstrap } = await prepareHost(await startEmptyServer(), [first]);
  expect(await bootstrap()).toMatchObject({ code: 11 });
  await rm(fixture.destination, { recursive: true });
  expect(await bootstrap()).toMatchObject({ code: 1, problems: [{ code: 'not_found' }] });
});

itConcurrent('asks once before it bootstraps a server that is older than the snapshot', async () => {
  const server = await startEmptyServer();
  const { fixture, bootstrap, bootstrapInTerminal, keys } = await prepareHost(server, [first]);
  const manifestFile = join(fixture.destination, 'manifests', `${first}.json`);
  const manifest = JSON.parse(await readFile(manifestFile, 'utf8'));
  const server_version = manifest.server_version.replace(/\d+$/, '99');
  await writeFile(manifestFile, JSON.stringify({ ...manifest, server_version }));

  expect(await bootstrap(...keys)).toMatchObject({
    code: 5,
    problems: [{ fix: expect.stringContaining('in a terminal') }],
  });
  expect(await bootstrap(...keys, '--dry-run')).toMatchObject({
    code: 0,
    stderr: expect.stringContaining(`the snapshot is from ${server_version}`),
  });
  expect(await bootstrapInTerminal('n', ...keys)).toMatchObject({ code: 5 });
  expect(await isInitialized(server)).toBe(false);

  const { code, stderr } = await bootstrapInTerminal('y', ...keys);
  expect(code, stderr).toBe(0);
  expect(stderr.match(/\[y\/N\]/g)).toHaveLength(1);
  expect(await secretOf(server)).toBe('first');
});
