// Tests the download of a snapshot, with fake servers that stall, close the connection, or sit behind a
// proxy.

import { randomBytes } from 'node:crypto';
import type { Socket } from 'node:net';
import { gzipSync } from 'node:zlib';
import { describe, expect, it, vi } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { HOUR_MS } from '../../../../src/base/units.ts';
import { SnapshotError } from '../../../../src/errors.ts';
import { useFakeTimeouts } from '../../../support/fakes/fake-timeouts.ts';
import { RESPONSE_HEADS, startClosingProxy } from '../../../support/fakes/vault/closing-proxy.ts';
import { startRawVault } from '../../../support/fakes/vault/http-vault.ts';
import {
  APPROLE,
  createVaultClientFixture,
  downloadSnapshot,
  expectSnapshotError,
  openVaultClient,
  testSecret,
} from '../../../support/fixtures/vault-client-fixture.ts';

const TOKEN = 'hvs.averysecrettoken0123456789';
const ARCHIVE = gzipSync(randomBytes(3_000_000), { level: 0 });
const RESPONSE_HEAD =
  'HTTP/1.1 200 OK\r\nContent-Type: application/gzip\r\nTransfer-Encoding: chunked\r\n\r\n';

/**
 * Starts a fake Vault that passes the health check, and calls `respond` when it gets the snapshot request.
 * Returns the server and a client for it.
 */
async function startVaultAndClient(
  respond: (socket: Socket) => void,
  options: { readonly stallTimeoutMs?: number } = {},
) {
  const server = await startRawVault((socket) => {
    // The first request on the connection is a health check.
    socket.write('HTTP/1.1 200 OK\r\nContent-Length: 32\r\n\r\n{"sealed":false,"standby":false}');
    socket.once('data', () => respond(socket));
  });
  return { server, client: openVaultClient({ addr: server.address }, options) };
}

/** Encodes one chunk of HTTP's chunked transfer encoding. */
function asChunk(bytes: Uint8Array): Buffer {
  return Buffer.concat([Buffer.from(`${bytes.length.toString(16)}\r\n`), bytes, Buffer.from('\r\n')]);
}

describe('openSnapshot', () => {
  it('yields large chunks, whatever the size of the network packets', async () => {
    const { client, server } = await startVaultAndClient((socket) => {
      socket.write(RESPONSE_HEAD);
      // Send the archive in pieces of pseudo-random sizes.
      for (let offset = 0, size = 1; offset < ARCHIVE.length; offset += size, size = (size * 7919) % 100_003)
        socket.write(asChunk(ARCHIVE.subarray(offset, offset + size)));
      socket.write('0\r\n\r\n');
    });
    const sizes: number[] = [];
    const chunks: Buffer[] = [];
    for await (const chunk of await client.openSnapshot(NEVER_ABORTED)) {
      sizes.push(chunk.length);
      chunks.push(Buffer.from(chunk));
    }
    expect(Buffer.concat(chunks).equals(ARCHIVE)).toBe(true);
    expect(Math.min(...sizes.slice(0, -1))).toBeGreaterThanOrEqual(512 * 1024);
    await server.closedConnections(1);
  });

  it('sends the token, disables compression, and reuses the connection of the health check', async () => {
    const { client, server } = await createVaultClientFixture({}, { token: testSecret(TOKEN) });
    await expectSnapshotError(downloadSnapshot(client), TOKEN);
    const index = server.requests.findLastIndex(({ path }) => path === 'sys/storage/raft/snapshot');
    expect(server.requests[index]?.headers).toMatchObject({
      'x-vault-token': TOKEN,
      'accept-encoding': 'identity',
      connection: 'keep-alive',
    });
    expect(server.requests[index - 1]?.path).toBe('sys/health');
  });

  it.each([
    { how: 'closes early', act: (socket: Socket) => socket.end(asChunk(ARCHIVE.subarray(0, 400_000))) },
    {
      how: 'is reset',
      act: (socket: Socket) =>
        socket.write(asChunk(ARCHIVE.subarray(0, 400_000)), () => socket.resetAndDestroy()),
    },
  ])('fails if the connection $how', async ({ act }) => {
    const { client } = await startVaultAndClient((socket) => {
      socket.write(RESPONSE_HEAD);
      act(socket);
    });
    expect((await expectSnapshotError(downloadSnapshot(client), TOKEN)).code).toBe('vault_error');
  });

  it('fails if the snapshot is shorter than its Content-Length', async () => {
    const { client } = await startVaultAndClient((socket) => {
      socket.end(
        Buffer.concat([
          Buffer.from(`HTTP/1.1 200 OK\r\nContent-Length: ${ARCHIVE.length + 5}\r\n\r\n`),
          ARCHIVE,
        ]),
      );
    });
    expect((await expectSnapshotError(downloadSnapshot(client), TOKEN)).code).toBe('vault_error');
  });

  it('fails after the stall timeout and closes the connection', async () => {
    const { client, server } = await startVaultAndClient(
      (socket) => void socket.write(RESPONSE_HEAD + asChunk(Buffer.from('x'))),
      { stallTimeoutMs: 100 },
    );
    expect((await expectSnapshotError(downloadSnapshot(client), TOKEN)).code).toBe('vault_error');
    await server.closedConnections(1);
  });

  it('does not limit the total time, or the time of its reader', async () => {
    const connected = Promise.withResolvers<Socket>();
    const { client } = await startVaultAndClient(
      (socket) => {
        socket.write(RESPONSE_HEAD);
        connected.resolve(socket);
      },
      { stallTimeoutMs: 1_000 },
    );
    useFakeTimeouts();
    const chunks = await client.openSnapshot(NEVER_ABORTED);
    const socket = await connected.promise;
    const send = async () => {
      for (let offset = 0; offset < 3_000_000; offset += 10_000) {
        await new Promise((resolve) =>
          socket.write(asChunk(ARCHIVE.subarray(offset, offset + 10_000)), resolve),
        );
        // The client runs in this process, so it receives the data in the next turn of the event loop.
        for (let turn = 0; turn < 2; turn++) await new Promise(setImmediate);
        vi.advanceTimersByTime(100);
      }
      socket.end('0\r\n\r\n');
    };
    const read = async () => {
      let bytes = 0;
      for await (const chunk of chunks) {
        if (bytes === 0) vi.advanceTimersByTime(HOUR_MS);
        bytes += chunk.length;
      }
      return bytes;
    };

    const [bytes] = await Promise.all([read(), send()]);

    expect(bytes).toBe(3_000_000);
  });

  it('closes the connection if its reader stops early', async () => {
    const { client, server } = await startVaultAndClient(
      (socket) => void socket.write(Buffer.concat([Buffer.from(RESPONSE_HEAD), asChunk(ARCHIVE)])),
    );
    for await (const _chunk of await client.openSnapshot(NEVER_ABORTED)) break;
    await server.closedConnections(1);
  });

  it.each([
    'before the response',
    'before the first chunk',
    'between two chunks',
    'while waiting for data',
  ])('closes the connection if the signal aborts %s', async (moment) => {
    const stop = new AbortController();
    const reason = new SnapshotError('stopped', 'stopped by a test');
    const { client, server } = await startVaultAndClient((socket) => {
      if (moment === 'before the response') stop.abort(reason);
      else socket.write(Buffer.concat([Buffer.from(RESPONSE_HEAD), asChunk(ARCHIVE.subarray(0, 900_000))]));
    });
    const download = async () => {
      const chunks = (await client.openSnapshot(stop.signal))[Symbol.asyncIterator]();
      if (moment === 'before the first chunk') stop.abort(reason);
      await chunks.next();
      if (moment === 'between two chunks') stop.abort(reason);
      const next = chunks.next();
      stop.abort(reason);
      await next;
    };
    await expect(download()).rejects.toBe(reason);
    await server.closedConnections(1);
  });

  it('never reads from a standby, which could send stale data', async () => {
    const { client, calls } = await createVaultClientFixture({
      'sys/health': { status: 429, json: { standby: true, sealed: false } },
    });
    expect((await expectSnapshotError(downloadSnapshot(client))).code).toBe('vault_no_leader');
    expect(calls()).toEqual(['auth/approle/login -']);
  });

  it('never reads from a different cluster', async () => {
    const { client, calls } = await createVaultClientFixture({
      'sys/health': { status: 200, json: { sealed: false, standby: false, cluster_id: 'c-2' } },
    });
    await client.describe(NEVER_ABORTED);
    expect(await expectSnapshotError(downloadSnapshot(client))).toMatchObject({
      code: 'refused',
      message: expect.stringMatching(/leads to two different clusters: c-1 and c-2$/),
    });
    expect(calls()).toEqual(['auth/approle/login -']);
  });

  it.each(
    RESPONSE_HEADS,
  )('works behind a proxy that closes the connection after each response: %j', async (ending) => {
    const { server } = await createVaultClientFixture();
    const client = openVaultClient({ addr: await startClosingProxy([server.address], ending), ...APPROLE });
    expect(`${await downloadSnapshot(client)}`).toContain('and so on');
  });

  it('fails if a proxy that closes each connection also forwards to standbys', async () => {
    const leader = await createVaultClientFixture();
    const standby = await createVaultClientFixture({
      'sys/health': { status: 429, json: { standby: true, sealed: false } },
    });
    const addr = await startClosingProxy([leader.server.address, standby.server.address]);
    expect(
      (await expectSnapshotError(downloadSnapshot(openVaultClient({ addr, token: testSecret(TOKEN) })))).code,
    ).toBe('vault_no_leader');
    expect([...leader.calls(), ...standby.calls()].join()).not.toContain('snapshot');
  });
});
