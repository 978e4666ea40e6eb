// Tests the SFTP driver on OpenSSH with a full disk, missing permissions and a failing network, and its login
// with an SSH agent.

import { execFile } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { chmod, chown, mkdir, readdir, stat, utimes, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../src/base/async/timeout.ts';
import { SnapshotError } from '../../../src/errors.ts';
import { NOBODY, ServerChild } from '../../support/helpers/child.ts';
import { mountSmallDisk, scratchDirectory } from '../../support/helpers/scratch.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { UploadGate } from '../../support/proxies/upload-gate.ts';
import { type SftpServer, startOpenSsh, startRclone } from '../../support/servers/storage/file-servers.ts';
import { sftpDestination } from '../../support/storage/file-server-contract.ts';
import type { DestinationOptions } from '../../support/storage/open-storage.ts';
import { chunksOf, contentOf, KEY, keysOf, PREFIX, put } from '../../support/storage/operations.ts';
import { storageForTest } from '../../support/storage/storage-for-test.ts';

const MIB = 1024 * 1024;
const STOPPED = new SnapshotError('stopped', 'stopped by a test');

describe('OpenSSH, with a faulty disk or network,', () => {
  let server: SftpServer;
  let destination: DestinationOptions;
  let folder: string;
  let testCount = 0;

  beforeAll(async () => {
    server = await startOpenSsh();
    destination = sftpDestination(server);
  });

  afterAll(() => server.stop());

  beforeEach(() => {
    folder = `faults-${++testCount}`;
  });

  const open = (change: Partial<DestinationOptions> & { readonly port?: number } = {}) => {
    const { port = server.port, ...options } = change;
    const block = { ...destination.block, host: `127.0.0.1:${port}`, path: join(server.path, folder) };
    return storageForTest({ ...destination, ...options, block });
  };

  /** Creates the directory of the destination. */
  async function makeFolder(mode: number): Promise<string> {
    const path = join(server.files, folder);
    await mkdir(path);
    await chmod(path, mode);
    await chown(path, NOBODY, NOBODY);
    return path;
  }

  /** Opens a TCP proxy in front of the server, which the test can pause or cut. */
  async function openGate(): Promise<{ readonly gate: UploadGate; readonly port: number }> {
    const gate = await UploadGate.open(server.port);
    return { gate, port: Number(new URL(gate.address).port) };
  }

  it('creates files and directories that only the user can read', async () => {
    await put(open(), 'snap');
    const modes = ['', 'snapshots', KEY].map(
      async (path) => (await stat(join(server.files, folder, path))).mode & 0o777,
    );
    expect(await Promise.all(modes)).toEqual([0o700, 0o700, 0o600]);
  });

  it('leaves nothing behind if the connection is lost', async () => {
    const { gate, port } = await openGate();
    const read = async function* () {
      yield* chunksOf(randomBytes(MIB));
      gate.cut();
      for (;;) yield* chunksOf(randomBytes(MIB));
    };
    await expect(put(open({ port }), '', { read })).rejects.toMatchObject({ code: 'storage_unavailable' });
    expect(await readdir(join(server.files, folder, 'snapshots'))).toEqual([]);
  });

  it('opens a new connection after a request without a response', async () => {
    const { gate, port } = await openGate();
    const storage = open({ port });
    await put(storage, 'snap');
    const reached = gate.stopAfter(0);
    const controller = new AbortController();
    const pendingStat = storage.stat(KEY, controller.signal);
    await reached;
    controller.abort(STOPPED);
    await expect(pendingStat).rejects.toBe(STOPPED);
    // Let new connections pass. The old connection still hangs.
    void gate.stopAfter(Number.POSITIVE_INFINITY);
    expect(await contentOf(storage)).toEqual(Buffer.from('snap'));
  });

  it('times out if the server accepts connections, but does not respond', async () => {
    const { gate, port } = await openGate();
    void gate.stopAfter(-1);
    await expect(open({ port, idleMs: 500 }).stat(KEY, NEVER_ABORTED)).rejects.toMatchObject({
      code: 'storage_unavailable',
    });
  });

  it('times out if the server stops reading during an upload', async () => {
    const { gate, port } = await openGate();
    void gate.stopAfter(3 * MIB);
    const storage = open({ port, idleMs: 1_000 });
    await expect(put(storage, randomBytes(12 * MIB))).rejects.toMatchObject({
      code: 'storage_unavailable',
    });
    expect(await keysOf(open())).toEqual([]);
  });

  it('reports a full disk and leaves nothing behind', async () => {
    const path = await makeFolder(0o700);
    await mountSmallDisk(path, MIB);
    await chown(path, NOBODY, NOBODY);
    await expect(put(open(), randomBytes(3 * MIB))).rejects.toMatchObject({ code: 'storage_no_space' });
    expect(await readdir(join(path, 'snapshots'))).toEqual([]);
  });

  it('reports a missing write permission', async () => {
    await makeFolder(0o500);
    await expect(put(open(), 'snap')).rejects.toMatchObject({ code: 'storage_denied' });
  });

  it('removes only the leftovers of killed processes', async () => {
    const storage = open();
    await put(storage, 'snap');
    const names = {
      dead: '.partial-vault-0-77-1700000000000-0123456789abcdef',
      elsewhere: '.partial-vault-1-77-1700000000000-0123456789abcdef',
      forgotten: '.partial-vault-1-78-1700000000000-0123456789abcdef',
    };
    const directory = join(server.files, folder, 'snapshots');
    for (const name of Object.values(names)) await writeFile(join(directory, name), 'half', { mode: 0o666 });
    const longAgo = new Date(Date.now() - 2 * 86_400_000);
    await utimes(join(directory, names.forgotten), longAgo, longAgo);
    const removed = await storage.sweep(PREFIX, NEVER_ABORTED);
    expect(removed.map((url) => url.slice(url.lastIndexOf('/') + 1)).sort()).toEqual([
      names.dead,
      names.forgotten,
    ]);
    expect((await readdir(directory)).sort()).toEqual([names.elsewhere, KEY.slice(KEY.indexOf('/') + 1)]);
  });
});

it('logs in with a key from an SSH agent', async () => {
  const server = await startRclone();
  onTestFinished(() => server.stop());
  const directory = await scratchDirectory();
  const socket = join(directory, 'agent');
  const agent = await ServerChild.start('ssh-agent', ['-D', '-a', socket], join(directory, 'log'));
  onTestFinished(() => agent.kill());
  const addKey = () =>
    promisify(execFile)('ssh-add', ['-q', server.privateKey], {
      env: { ...process.env, SSH_AUTH_SOCK: socket },
    });
  await agent.until('the ssh-agent', () =>
    addKey().then(
      () => true,
      () => false,
    ),
  );
  const { block } = sftpDestination(server);
  const storage = storageForTest({
    kind: 'sftp',
    block: { ...block, private_key: undefined },
    env: { SSH_AUTH_SOCK: socket },
  });
  expect(await storage.stat(KEY, NEVER_ABORTED)).toBeUndefined();
});
