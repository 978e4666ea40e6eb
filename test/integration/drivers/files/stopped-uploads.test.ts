import { randomUUID } from 'node:crypto';
import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import { SnapshotError } from '../../../../src/errors.ts';
import { useFakeTimeouts } from '../../../support/fakes/fake-timeouts.ts';
import { NatGateway } from '../../../support/proxies/nat-gateway.ts';
import { SftpFaultProxy } from '../../../support/proxies/sftp-fault-proxy.ts';
import { type SftpServer, startRclone } from '../../../support/servers/storage/file-servers.ts';
import { sftpDestination } from '../../../support/storage/file-server-contract.ts';
import { PREFIX, put, startHeldUpload } from '../../../support/storage/operations.ts';
import { storageForTest } from '../../../support/storage/storage-for-test.ts';

const STOP_REASON = new SnapshotError('run_timeout', 'timed out');

let server: SftpServer;

beforeAll(async () => {
  server = await startRclone();
});

afterAll(() => server.stop());

describe('a stopped SFTP upload', () => {
  it('leaves no partial file on a server that is slow to notice a disconnect', async () => {
    const { gateway, stop, stored, listFiles } = await startUpload();
    gateway.hidesDisconnects = true;
    stop();
    await expect(stored).rejects.toBe(STOP_REASON);
    expect(await listFiles()).toEqual([]);
  });

  it('waits no more than five seconds for a connection that hangs', async () => {
    const { gateway, stop, stored } = await startUpload();
    gateway.stallAll();
    stop();
    await vi.advanceTimersByTimeAsync(5_000);
    await expect(stored).rejects.toBe(STOP_REASON);
  });

  it('waits no more than ten seconds for an unreachable server', async () => {
    const { gateway, stop, stored } = await startUpload();
    gateway.stallAll();
    gateway.faults.set(server.port, { afterBytes: 0, action: 'stall' });
    stop();
    await vi.advanceTimersByTimeAsync(10_000);
    await expect(stored).rejects.toBe(STOP_REASON);
  });
});

it('stores nothing on an SFTP server that cannot sync the data to its disk', async () => {
  const proxy = await SftpFaultProxy.start(server);
  onTestFinished(() => proxy.stop());
  proxy.failsToSync = true;
  const path = `/${randomUUID()}`;
  const storage = storageForTest({ kind: 'sftp', block: { ...proxy.settings, path } });
  await expect(put(storage, 'snapshot')).rejects.toMatchObject({ code: 'storage_failed' });
  expect(await readdir(join(server.files, path, PREFIX))).toEqual([]);
});

/** Starts an upload through a gateway, and waits until the server is writing the partial file. */
async function startUpload() {
  useFakeTimeouts();
  const gateway = new NatGateway();
  await gateway.forward(server.port);
  const path = `/${randomUUID()}`;
  const { kind, block } = sftpDestination({ ...server, path });
  const storage = storageForTest({ kind, block: { ...block, host: `${gateway.host}:${server.port}` } });

  const controller = new AbortController();
  const { stored, reached } = startHeldUpload(storage, Buffer.alloc(4 * 1024 * 1024), {
    signal: controller.signal,
  });
  await reached;
  const listFiles = () => readdir(join(server.files, path, PREFIX));
  expect(await listFiles()).toHaveLength(1);
  return { gateway, stored, listFiles, stop: () => controller.abort(STOP_REASON) };
}
