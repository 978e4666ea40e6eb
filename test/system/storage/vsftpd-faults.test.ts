// Tests the FTPS driver against a real vsftpd with unusual settings, missing permissions and broken
// connections.

import { randomBytes } from 'node:crypto';
import { chmod, chown, mkdir, readdir, utimes, writeFile } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../src/base/async/timeout.ts';
import { NOBODY } from '../../support/helpers/child.ts';
import { freePorts } from '../../support/helpers/ports.ts';
import { mountSmallDisk } from '../../support/helpers/scratch.ts';
import { sha256Hex } from '../../support/helpers/sha256.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { type ConnectionFault, NatGateway } from '../../support/proxies/nat-gateway.ts';
import { type FtpsServer, startVsftpd } from '../../support/servers/storage/ftps-servers.ts';
import { ftpsDestination } from '../../support/storage/file-server-contract.ts';
import { openStorage } from '../../support/storage/open-storage.ts';
import { contentOf, KEY, keysOf, PREFIX, put, startHeldUpload } from '../../support/storage/operations.ts';

const MIB = 1024 * 1024;

type Settings = Parameters<typeof startVsftpd>[0];

async function startForTest(settings: Settings = {}): Promise<FtpsServer> {
  const server = await startVsftpd(settings);
  onTestFinished(() => server.stop());
  return server;
}

function open(server: FtpsServer, block: object = {}, idleMs = 60_000) {
  const destination = ftpsDestination(server);
  const storage = openStorage({ ...destination, idleMs, block: { ...destination.block, ...block } });
  onTestFinished(() => storage.close());
  return storage;
}

describe('vsftpd', () => {
  it('works with implicit TLS', async () => {
    const storage = open(await startForTest({ implicit_ssl: 'YES' }), { tls: 'implicit' });
    await put(storage, 'snap');
    expect(await keysOf(storage)).toEqual([KEY]);
  });

  it('resumes the TLS session if the server has a host name', async () => {
    const server = await startForTest();
    const storage = open(server, { host: `localhost:${server.port}` });
    await put(storage, 'snap');
    expect(await keysOf(storage)).toEqual([KEY]);
  });

  it('lists exact times, although LIST only has the day of an old file', async () => {
    const server = await startForTest();
    const storage = open(server);
    await put(storage, 'snap');
    const modifiedAt = new Date('2020-03-29T01:30:45Z');
    await utimes(join(server.files, KEY), modifiedAt, modifiedAt);
    expect(await Array.fromAsync(storage.list(PREFIX, NEVER_ABORTED))).toEqual([
      { key: KEY, size: 4, modifiedAt },
    ]);
  });

  it('ignores file names that contain commands or lines of a listing', async () => {
    const server = await startForTest();
    const storage = open(server);
    await put(storage, 'snap');
    const names = [
      `x\r\nDELE ${basename(KEY)}`,
      `y\rDELE ${basename(KEY)}`,
      'y\n-rw------- 1 0 0 4 Jan 01  2020 forged.snap',
      'z\nnot a line of a listing',
    ];
    for (const name of names) await writeFile(join(server.files, PREFIX, name), 'evil');
    expect(await keysOf(storage)).toEqual([KEY]);
    expect(await storage.sweep(PREFIX, NEVER_ABORTED)).toEqual([]);
    expect(await contentOf(storage)).toEqual(Buffer.from('snap'));
  });

  it('reports a full disk and leaves nothing behind', async () => {
    const server = await startForTest();
    await mountSmallDisk(server.files, MIB);
    await chown(server.files, NOBODY, NOBODY);
    await expect(put(open(server), randomBytes(30 * MIB))).rejects.toMatchObject({
      code: 'storage_no_space',
    });
    expect(await readdir(join(server.files, PREFIX))).toEqual([]);
  });

  it('reports a missing write permission', async () => {
    const server = await startForTest();
    await mkdir(join(server.files, PREFIX), { mode: 0o755 });
    await expect(put(open(server), 'snap')).rejects.toMatchObject({
      code: 'storage_denied',
      message: `store: ${KEY}: 553 Could not create file.`,
    });
  });

  it.each([
    { what: 'enter', path: PREFIX, mode: 0o000 },
    { what: 'read', path: PREFIX, mode: 0o100 },
    { what: 'reach', path: '', mode: 0o000 },
  ])('does not list a directory that it cannot $what as empty', async ({ path, mode }) => {
    const server = await startForTest();
    const storage = open(server);
    await put(storage, 'snap');
    await chmod(join(server.files, path), mode);
    await expect(keysOf(storage)).rejects.toMatchObject({ code: 'storage_denied' });
  });

  it('reports a file that it cannot delete', async () => {
    const server = await startForTest();
    const storage = open(server);
    await put(storage, 'snap');
    await chmod(join(server.files, PREFIX), 0o500);
    await expect(storage.delete(KEY, NEVER_ABORTED)).rejects.toMatchObject({ code: 'storage_denied' });
  });

  it('removes only the leftovers of killed processes', async () => {
    const server = await startForTest();
    const storage = open(server);
    await put(storage, 'snap');
    const dead = '.partial-vault-0-77-1700000000000-0123456789abcdef';
    const elsewhere = '.partial-vault-1-77-1700000000000-0123456789abcdef';
    const forgotten = '.partial-vault-1-78-1700000000000-0123456789abcdef';
    const directory = join(server.files, PREFIX);
    for (const name of [dead, elsewhere, forgotten]) await writeFile(join(directory, name), 'half');
    await utimes(join(directory, forgotten), new Date('2020-01-01'), new Date('2020-01-01'));
    const removed = await storage.sweep(PREFIX, NEVER_ABORTED);
    expect(removed.map((url) => basename(url)).sort()).toEqual([dead, forgotten]);
    expect((await readdir(directory)).sort()).toEqual([elsewhere, basename(KEY)]);
  });
});

describe('vsftpd behind NAT', () => {
  /**
   * Starts vsftpd behind a gateway. The server has a single passive port, so it can only run one transfer at
   * a time.
   */
  async function startBehindNat(settings: Settings = {}, idleMs?: number) {
    const [dataPort = 0] = await freePorts('127.0.0.1', 1);
    const server = await startForTest({ pasv_min_port: dataPort, pasv_max_port: dataPort, ...settings });
    const gateway = new NatGateway();
    await gateway.forward(server.port);
    const storage = open(server, { host: `${gateway.host}:${server.port}` }, idleMs);
    const forwardData = async (fault?: ConnectionFault) => {
      if (fault) gateway.faults.set(dataPort, fault);
      await gateway.forward(dataPort);
    };
    return { server, gateway, storage, dataPort, forwardData };
  }

  it('ignores the address that the server announces', async () => {
    const { storage, forwardData } = await startBehindNat({ cmds_denied: 'EPSV', pasv_address: '127.0.0.3' });
    await forwardData();
    const content = randomBytes(3 * MIB);
    await put(storage, content);
    expect(sha256Hex(await contentOf(storage))).toBe(sha256Hex(content));
  });

  it('names a passive port that is not forwarded', async () => {
    const { storage, dataPort } = await startBehindNat();
    await expect(put(storage, 'snap')).rejects.toMatchObject({
      code: 'storage_unavailable',
      message: expect.stringContaining(`the data connection to port ${dataPort} failed (ECONNREFUSED)`),
      advice: "open the server's passive ports in all firewalls",
    });
  });

  it.each([
    'reset',
    'stall',
    'end',
  ] as const)('leaves nothing behind after a fault during an upload: %s', async (action) => {
    const { server, storage, forwardData } = await startBehindNat({}, action === 'stall' ? 5_000 : undefined);
    await forwardData({ afterBytes: MIB, action });
    await expect(put(storage, randomBytes(30 * MIB))).rejects.toMatchObject({ isRetryable: true });
    expect(await readdir(join(server.files, PREFIX))).toEqual([]);
  });

  it.each([
    'reset',
    'stall',
    'end',
  ] as const)('does not return half a file after a fault during a download: %s', async (action) => {
    const { server, storage, forwardData } = await startBehindNat({}, action === 'stall' ? 5_000 : undefined);
    await mkdir(join(server.files, PREFIX));
    await writeFile(join(server.files, KEY), randomBytes(3 * MIB));
    await forwardData({ afterBytes: MIB, action });
    await expect(contentOf(storage)).rejects.toMatchObject({ code: 'storage_unavailable' });
  });

  it('leaves nothing behind if all connections are cut during an upload, and logs in again', async () => {
    const { server, gateway, storage, forwardData } = await startBehindNat();
    await forwardData();
    const upload = startHeldUpload(storage, randomBytes(MIB));
    await upload.reached;
    gateway.resetAll();
    upload.verdict.resolve();
    await expect(upload.stored).rejects.toMatchObject({ code: 'storage_unavailable' });
    expect(await readdir(join(server.files, PREFIX))).toEqual([]);
    expect(await storage.stat(KEY, NEVER_ABORTED)).toBeUndefined();
  });

  it('times out if the server accepts connections, but does not respond', async () => {
    const { server, gateway, storage } = await startBehindNat({}, 500);
    gateway.faults.set(server.port, { afterBytes: 0, action: 'stall' });
    await expect(storage.stat(KEY, NEVER_ABORTED)).rejects.toMatchObject({
      code: 'storage_unavailable',
      message: expect.stringContaining('does not respond'),
    });
  });
});
