// Tests single requests to Vault, with fake servers: what they send, how invalid responses are reported, and
// when connections are reused.

import type { IncomingMessage, ServerResponse } from 'node:http';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { Secret } from '../../../../src/base/secret.ts';
import * as api from '../../../../src/core/vault/api.ts';
import { type Command, connect } from '../../../../src/core/vault/http/server.ts';
import * as recoveryApi from '../../../../src/recovery/recovery-api.ts';
import { useFakeTimeouts } from '../../../support/fakes/fake-timeouts.ts';
import {
  type FakeServer,
  type Script,
  startHttpVault,
  startRawVault,
} from '../../../support/fakes/vault/http-vault.ts';
import {
  expectSnapshotError,
  LEADER_STATUS,
  ok,
  refused,
  SEAL_STATUS,
} from '../../../support/fixtures/vault-client-fixture.ts';
import { serve } from '../../../support/helpers/serve.ts';
import { until } from '../../../support/helpers/wait.ts';

const TOKEN = 'hvs.averysecrettoken0123456789';
const CALL = { path: 'sys/x', token: new Secret(TOKEN) };

function startServer(script: Script = () => ({ status: 200, json: {} })): Promise<FakeServer> {
  return startHttpVault(script);
}

describe('call', () => {
  it('sends token, namespace and body, and does not round numbers in the response', async () => {
    const text = '{"data":{"large":9007199254740993,"exact":1.0,"index":7}}';
    const server = await startServer(() => ({ status: 200, text }));
    const call = { ...CALL, method: 'POST', namespace: 'a/b', body: { k: 'v' } } as const;
    const response = await connect(`${server.address}/`).call(call, NEVER_ABORTED);
    expect(JSON.stringify(response)).toBe(text);
    expect(server.requests).toMatchObject([
      {
        method: 'POST',
        path: 'sys/x',
        json: { k: 'v' },
        headers: { 'x-vault-token': TOKEN, 'x-vault-namespace': 'a/b' },
      },
    ]);
  });

  it('ignores the token, namespace, URL and proxy in the environment', async () => {
    const [server, otherServer] = [await startServer(), await startServer()];
    for (const name of ['VAULT_TOKEN', 'VAULT_NAMESPACE', 'VAULT_PREFIX']) vi.stubEnv(name, TOKEN);
    for (const name of ['HTTP_PROXY', 'http_proxy', 'VAULT_ADDR']) vi.stubEnv(name, otherServer.address);
    onTestFinished(() => void vi.unstubAllEnvs());
    await connect(server.address).call({ path: 'sys/x' }, NEVER_ABORTED);
    expect(server.requests).toMatchObject([{ path: 'sys/x' }]);
    const headers = Object.keys(server.requests[0]!.headers);
    expect(headers.filter((name) => name.startsWith('x-'))).toEqual(['x-vault-request']);
    expect(otherServer.requests).toEqual([]);
  });

  it.each([
    '',
    '/',
    '//',
    '/base',
    '/base/',
  ])('adds a single slash to a URL that ends in "%s"', async (suffix) => {
    const requestedUrls: unknown[] = [];
    const server = await startServer((_, response) => {
      requestedUrls.push(response.req.url);
      return { status: 200, json: {} };
    });
    await connect(`${server.address}${suffix}`).call(CALL, NEVER_ABORTED);
    expect(requestedUrls).toEqual([suffix.startsWith('/base') ? '/base/v1/sys/x' : '/v1/sys/x']);
  });

  it.each([
    'GET',
    'POST',
  ] as const)('does not follow the redirect of a %s, which could leak the token', async (method) => {
    const otherServer = await startServer();
    const server = await startServer(() => ({
      status: 307,
      headers: { Location: `${otherServer.address}/v1/sys/x` },
    }));
    const request = connect(server.address).call({ ...CALL, method, body: { a: 1 } }, NEVER_ABORTED);
    expect((await expectSnapshotError(request, TOKEN)).code).toBe('vault_no_leader');
    expect([server.requests.length, otherServer.requests.length]).toEqual([1, 0]);
  });

  it('redacts secrets of the request wherever an error response repeats them', async () => {
    const server = await startServer(({ json, headers }) => {
      const quote = `${JSON.stringify(json)} and ${headers['x-vault-token']}`;
      return { status: 400, json: { errors: [`cannot use ${quote}`, `cannot audit ${quote}`] } };
    });
    const call = { ...CALL, method: 'POST', body: { role_id: 'r', secret_id: 'very-secret-id' } } as const;
    const error = await expectSnapshotError(
      connect(server.address).call(call, NEVER_ABORTED),
      'very-secret-id',
      TOKEN,
    );
    expect(error.message).toContain('{"role_id":"r","secret_id":"[secret]"} and [secret]');
  });

  it.each([
    ['a web page', 'HTTP/1.1 200 OK\r\nContent-Length: 13\r\n\r\n<html></html>'],
    ['incomplete JSON', `HTTP/1.1 200 OK\r\nContent-Length: 40\r\n\r\n{"token":"${TOKEN}`],
    ['a list', 'HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n[1]'],
    ['an incomplete body', 'HTTP/1.1 200 OK\r\nContent-Length: 999\r\n\r\n{}'],
    ['another protocol', 'SSH-2.0-OpenSSH_9.2\r\n'],
    ['an empty response', ''],
  ])('reports %s as vault_unreachable', async (_, bytes) => {
    const server = await startRawVault((socket) => socket.end(bytes));
    expect((await expectSnapshotError(connect(server.address).call(CALL, NEVER_ABORTED), TOKEN)).code).toBe(
      'vault_unreachable',
    );
  });

  it('rejects an endless response', async () => {
    const server = await startServer((_, response) => {
      const writeMore = () => response.write(Buffer.alloc(256 * 1024, ' '), () => setImmediate(writeMore));
      writeMore();
      return undefined;
    });
    expect((await expectSnapshotError(connect(server.address).call(CALL, NEVER_ABORTED))).message).toContain(
      'too long',
    );
  });

  it('times out even if data keeps arriving, and stops when the signal aborts', async () => {
    const stop = new AbortController();
    let isFirst = true;
    let sentBytes = 0;
    const server = await startServer((_, response) => {
      const drip = setInterval(() => response.write(' ', () => sentBytes++), 20);
      response.once('close', () => clearInterval(drip));
      if (!isFirst) stop.abort(new Error('enough'));
      isFirst = false;
      return undefined;
    });
    useFakeTimeouts();
    const calling = connect(server.address).call({ ...CALL, timeoutMs: 200 }, NEVER_ABORTED);
    for (let half = 0; half < 2; half++) {
      const sentBefore = sentBytes;
      await until('more data', async () => sentBytes > sentBefore + 1);
      vi.advanceTimersByTime(100);
    }
    const { message } = await expectSnapshotError(calling, TOKEN);
    expect(message).toBe(`vault: ${server.address}: no complete response within 0.2 s`);
    expect(await expectSnapshotError(connect(server.address).call(CALL, stop.signal))).toMatchObject({
      code: 'stopped',
    });
    await server.closedConnections(2);
  });
});

describe('a command', () => {
  const login = api.logIn({ command: 'approleLogin', mount: 'approle', body: { role_id: 'role' } });
  const auth = { client_token: TOKEN, lease_duration: 60, renewable: true };

  it('only sends its own token and namespace, even during and after a login', async () => {
    const server = await startServer(({ path }) => ok(path.startsWith('auth/') ? { auth } : LEADER_STATUS));
    const vault = connect(server.address);
    const readLeaderAs = (name: string) =>
      vault.run({ ...api.leader(), token: new Secret(name), namespace: name }, NEVER_ABORTED);
    await Promise.all([readLeaderAs('a'), vault.run(login, NEVER_ABORTED), readLeaderAs('b')]);
    await vault.run(api.leader(), NEVER_ABORTED);
    const sent = server.requests.map(
      ({ path, headers }) =>
        `${path} ${headers['x-vault-token'] ?? '-'} ${headers['x-vault-namespace'] ?? '-'}`,
    );
    expect(sent.sort()).toEqual([
      'auth/approle/login - -',
      'sys/leader - -',
      'sys/leader a a',
      'sys/leader b b',
    ]);
  });

  it.each<[message: string, command: Command<unknown>, response: object]>([
    ['sys/seal-status: invalid response: "sealed"', api.sealStatus(), { ...SEAL_STATUS, sealed: TOKEN }],
    ['sys/leader: invalid response: "ha_enabled"', api.leader(), { status: TOKEN }],
    ['sys/health: invalid response: "sealed"', api.health(), { status: 'UP' }],
    ['auth/approle/login: invalid response: "auth"', login, { data: {} }],
    [
      'auth/approle/login: invalid response: "auth.renewable"',
      login,
      { auth: { ...auth, renewable: TOKEN } },
    ],
    ['sys/mounts: invalid response: "data"', api.mounts(''), { data: { [TOKEN]: TOKEN } }],
    ['sys/namespaces: invalid response: "data.keys"', api.namespaces(), { data: { keys: TOKEN } }],
    [
      'sys/storage/raft/configuration: invalid response: "data"',
      recoveryApi.raftConfiguration(),
      { data: null },
    ],
    [
      'sys/init: invalid response: "root_token"',
      recoveryApi.initialize('unseal keys', 1, 1),
      { keys_base64: [TOKEN] },
    ],
  ])('names the endpoint and the field, but no value: %s', async (message, command, response) => {
    const server = await startServer(() => ok(response));
    expect(
      await expectSnapshotError(connect(server.address).run(command, NEVER_ABORTED), TOKEN),
    ).toMatchObject({
      code: 'vault_unreachable',
      message: `vault: ${message} is missing or invalid`,
    });
  });

  it('accepts any status from sys/health with a report, but not with an error', async () => {
    const replies = [
      { status: 503, json: { sealed: true, standby: true } },
      refused(429, 'rate limit quota exceeded'),
    ];
    const vault = connect((await startServer(() => replies.shift())).address);
    expect(await vault.run(api.health(), NEVER_ABORTED)).toMatchObject({ sealed: true });
    expect((await expectSnapshotError(vault.run(api.health(), NEVER_ABORTED))).httpStatus).toBe(429);
  });
});

/**
 * Starts a server that keeps its connections open, and a client for it. `requests` has the method and the
 * connection number of each request, such as "GET 1". `isFirst` says whether a request is the first one on
 * its connection.
 */
async function startRecordingServer(
  respond: (request: IncomingMessage, response: ServerResponse, isFirst: boolean) => void,
) {
  const requests: string[] = [];
  const connectionNumbers = new Map<unknown, number>();
  const server = await serve((request, response) => {
    const isFirst = !connectionNumbers.has(request.socket);
    const number = connectionNumbers.get(request.socket) ?? connectionNumbers.size + 1;
    connectionNumbers.set(request.socket, number);
    requests.push(`${request.method} ${number}`);
    request.resume().once('end', () => respond(request, response, isFirst));
  });
  onTestFinished(() => server.close());
  const vault = connect(server.address);
  onTestFinished(() => vault.close());
  const send = (method: 'GET' | 'POST' = 'GET') => vault.call({ path: 'sys/x', method }, NEVER_ABORTED);
  return { requests, vault, send };
}

describe('a connection', () => {
  /**
   * Responds to the first request on a connection, and resets the connection at the second, as after a
   * restart.
   */
  const serveOncePerConnection = (request: IncomingMessage, response: ServerResponse, isFirst: boolean) => {
    if (isFirst) response.end('{}');
    else request.socket.resetAndDestroy();
  };

  it('is reused for a GET, but never for a POST, which must not be sent twice', async () => {
    const { requests, send } = await startRecordingServer(serveOncePerConnection);
    for (const method of ['GET', 'GET', 'POST', 'POST'] as const) await send(method);
    expect(requests).toEqual(['GET 1', 'GET 1', 'GET 2', 'POST 3', 'POST 4']);
  });

  it('is never reused for an unseal key, which node-vault sends with PUT', async () => {
    const { requests, vault, send } = await startRecordingServer((_, response) =>
      response.end(JSON.stringify(SEAL_STATUS)),
    );
    await send();
    await vault.run(recoveryApi.enterUnsealKey(new Secret('key')), NEVER_ABORTED);
    expect(requests).toEqual(['GET 1', 'PUT 2']);
  });

  it('is closed by us after a POST, because a close by Vault can end "kubectl port-forward"', async () => {
    const received = Promise.withResolvers<IncomingMessage>();
    const { send } = await startRecordingServer((request, response) => {
      received.resolve(request);
      response.end('{}');
    });
    await send('POST');
    const { headers, socket } = await received.promise;
    expect(headers.connection).toBe('keep-alive');
    await expect.poll(() => socket.readableEnded).toBe(true);
  });

  it('does not retry a request on a new connection, even if the response is lost', async () => {
    const { requests, send } = await startRecordingServer((request) => void request.socket.resetAndDestroy());
    for (const method of ['GET', 'POST'] as const)
      expect((await expectSnapshotError(send(method))).code).toBe('vault_unreachable');
    expect(requests).toEqual(['GET 1', 'POST 2']);
  });

  it.each([
    { how: 'breaks at the next request', act: serveOncePerConnection, expected: ['GET 1', 'GET 1'] },
    {
      how: 'was closed in the meantime',
      act: (_: IncomingMessage, response: ServerResponse) =>
        void response.setHeader('Connection', 'close').end('{}'),
      expected: ['GET 1'],
    },
  ])('is never replaced after single(), even if it $how', async ({ act, expected }) => {
    const { requests, vault } = await startRecordingServer(act);
    const single = vault.withSingleConnection();
    await single.call(CALL, NEVER_ABORTED);
    expect((await expectSnapshotError(single.call(CALL, NEVER_ABORTED), TOKEN)).code).toBe(
      'vault_unreachable',
    );
    expect(requests).toEqual(expected);
  });
});
