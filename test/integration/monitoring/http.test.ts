// Tests the daemon's HTTP service over real sockets: the private socket that commands use, and the "listen"
// address for the status page and the metrics.

import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { mkdir, readFile, rename, stat, writeFile } from 'node:fs/promises';
import { type IncomingMessage, type OutgoingHttpHeaders, type RequestOptions, request } from 'node:http';
import { request as requestTls } from 'node:https';
import { connect, createServer, type Socket } from 'node:net';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import type { TLSSocket } from 'node:tls';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { NEVER_ABORTED } from '../../../src/base/async/timeout.ts';
import { literalSecret } from '../../../src/base/secret.ts';
import { HOUR_MS } from '../../../src/base/units.ts';
import type { ClusterState } from '../../../src/core/cluster/state/cluster-state.ts';
import { SnapshotError } from '../../../src/errors.ts';
import { controlSocketPath, sendControlRequest } from '../../../src/monitoring/http/control-client.ts';
import { type ControlCommand, HttpService } from '../../../src/monitoring/http/http-service.ts';
import { useFakeTimeouts } from '../../support/fakes/fake-timeouts.ts';
import { RecordingLog } from '../../support/fakes/recording-log.ts';
import { ago, exampleState, NOW } from '../../support/fixtures/example-states.ts';
import { Authority } from '../../support/helpers/certificates.ts';
import { freePorts } from '../../support/helpers/ports.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { until, untilTrue } from '../../support/helpers/wait.ts';

const SOCKET_ONLY = { address: undefined, token: undefined, tls: undefined };

/**
 * Creates the service without starting it. A test can change what it serves through `sources`. To listen on
 * `port`, pass `loopbackSettings` to `http.serve`.
 */
async function createService(directory?: string) {
  const stateDirectory = directory ?? (await scratchDirectory());
  const log = new RecordingLog();
  const socketPath = controlSocketPath(stateDirectory);
  const sources = {
    clusters: [exampleState()] as readonly ClusterState[],
    commands: {} as Record<string, ControlCommand>,
  };
  const { commands } = sources;
  const http = new HttpService(
    socketPath,
    { clusters: () => sources.clusters, clock: { now: () => NOW }, commands },
    log,
  );
  onTestFinished(() => http.close());
  const [port] = (await freePorts('127.0.0.1', 1)) as [number];
  const loopbackSettings = { ...SOCKET_ONLY, address: `127.0.0.1:${port}` };
  return { http, log, socketPath, sources, port, loopbackSettings };
}

/** Sends one request to a socket or a port. It uses HTTPS if `target` has a `ca`. */
async function fetchPath(
  target: RequestOptions,
  path = '/status',
  headers: OutgoingHttpHeaders = {},
  method = 'GET',
): Promise<{ readonly status: number; readonly headers: IncomingMessage['headers']; readonly body: string }> {
  const options = { ...target, path, headers, method, agent: false as const };
  const outgoing = ('ca' in target ? requestTls : request)(options).end();
  const [response] = (await once(outgoing, 'response')) as [IncomingMessage];
  return { status: response.statusCode!, headers: response.headers, body: await text(response) };
}

/** Resolves with the next response whose headers reach a client in this process. */
function nextResponse(): Promise<IncomingMessage> {
  return new Promise((resolve) => {
    const onResponse = (message: unknown) => resolve((message as { response: IncomingMessage }).response);
    subscribe('http.client.response.finish', onResponse);
    onTestFinished(() => void unsubscribe('http.client.response.finish', onResponse));
  });
}

describe('the socket in the state directory', () => {
  it.each([
    ['/', 200, 'text/html; charset=utf-8', /^<!doctype html>/],
    ['/status', 200, 'application/json', /"cluster": "prod-eu"/],
    ['/metrics', 200, 'text/plain; version=0.0.4; charset=utf-8', /^# HELP vault_snapshotd_/],
    ['/-/healthy', 200, 'text/plain; charset=utf-8', /^alive$/m],
    ['/other', 404, 'text/plain; charset=utf-8', /^not found/],
    ['/constructor', 404, 'text/plain; charset=utf-8', /^not found/],
  ])('serves %s', async (path, status, type, body) => {
    const { http, socketPath } = await createService();
    await http.serve(SOCKET_ONLY);
    const response = await fetchPath({ socketPath }, path);
    expect({ ...response, headers: response.headers['content-type'] }).toEqual({
      status,
      headers: type,
      body: expect.stringMatching(body),
    });
  });

  it('fails the health check if checks stop, but not before the first one', async () => {
    const { http, socketPath, sources } = await createService();
    await http.serve(SOCKET_ONLY);
    const check = async () => (await fetchPath({ socketPath }, '/-/healthy')).status;
    // Before the first check, the time of the last check is the epoch.
    sources.clusters = [exampleState({ at: new Date(0).toISOString() })];
    expect(await check()).toBe(200);
    sources.clusters = [exampleState(), exampleState({ at: ago(2 * HOUR_MS) })];
    expect(await check()).toBe(503);
  });

  it('is private, and replaces the socket of a killed daemon', async () => {
    const { http, socketPath, log } = await createService();
    const killedServer = createServer().listen(`${socketPath}.old`);
    await once(killedServer, 'listening');
    // A server deletes its socket when it closes, but a killed process doesn't. Renaming the socket first
    // makes it stay behind.
    await rename(`${socketPath}.old`, socketPath);
    await new Promise((resolve) => killedServer.close(resolve));
    await http.serve(SOCKET_ONLY);
    expect((await fetchPath({ socketPath })).status).toBe(200);
    expect((await stat(socketPath)).mode & 0o777).toBe(0o600);
    expect(log.lines).toEqual([]);
  });

  it('never replaces another file', async () => {
    const { http, socketPath, log } = await createService();
    await writeFile(socketPath, 'precious');
    await http.serve(SOCKET_ONLY);
    expect(await readFile(socketPath, 'utf8')).toBe('precious');
    expect(log.lines.map(({ fields }) => fields.error)).toEqual([`${socketPath}: is not a socket`]);
  });

  it('is omitted if its path is too long, while "listen" still works', async () => {
    const { http, log, loopbackSettings, port } = await createService(
      join(await scratchDirectory(), 'd'.repeat(120)),
    );
    await http.serve(loopbackSettings);
    expect(log.events()).toEqual(['error status_socket_failed', 'info listening']);
    expect((await fetchPath({ port })).status).toBe(200);
  });
});

describe('a command', () => {
  it("gets the daemon's response or error", async () => {
    const { http, socketPath, sources, loopbackSettings, port } = await createService();
    sources.commands.snapshot = async (query) => ({ taken: query.get('cluster') });
    sources.commands.accept = () => Promise.reject(new SnapshotError('refused', 'no', { advice: 'ask' }));
    await http.serve(loopbackSettings);
    expect(await sendControlRequest(socketPath, 'POST', '/snapshot?cluster=prod', NEVER_ABORTED)).toEqual({
      taken: 'prod',
    });
    expect(await sendControlRequest(socketPath, 'GET', '/status', NEVER_ABORTED)).toMatchObject({
      clusters: [{ cluster: 'prod-eu' }],
    });
    await expect(sendControlRequest(socketPath, 'POST', '/accept', NEVER_ABORTED)).rejects.toMatchObject({
      code: 'refused',
      message: 'no',
      advice: 'ask',
    });
    expect((await fetchPath({ port }, '/snapshot', {}, 'POST')).status).toBe(405);
  });

  it('gets the stack trace of a bug, which the daemon also logs', async () => {
    const { http, socketPath, sources, log } = await createService();
    sources.commands.accept = async function faultyFunction() {
      throw new TypeError('x is not a function');
    };
    await http.serve(SOCKET_ONLY);
    const stack = expect.arrayContaining([expect.stringContaining('faultyFunction')]);
    await expect(sendControlRequest(socketPath, 'POST', '/accept', NEVER_ABORTED)).rejects.toMatchObject({
      trace: stack,
    });
    expect(log.of('answer_failed')).toMatchObject([{ fields: { stack } }]);
  });

  it('gets no response if no daemon is running', async () => {
    const { socketPath } = await createService();
    expect(await sendControlRequest(socketPath, 'GET', '/status', NEVER_ABORTED)).toBeUndefined();
  });

  it("suggests sudo, or starting your own daemon, if the directory is another user's", async () => {
    const directory = join(await scratchDirectory(), 'state');
    await mkdir(directory, { mode: 0o600 });
    if (process.geteuid?.() === 0) {
      process.seteuid?.('nobody');
      onTestFinished(() => process.seteuid?.(0));
    }
    const response = sendControlRequest(controlSocketPath(directory), 'GET', '/status', NEVER_ABORTED);
    await expect(response).rejects.toMatchObject({
      advice: 'run this command with sudo. If you run the daemon as your own user, start it first',
    });
  });

  it('fails right away if the daemon exits', async () => {
    const { http, socketPath, sources } = await createService();
    const started = Promise.withResolvers<void>();
    sources.commands.snapshot = () => {
      started.resolve();
      return new Promise(() => undefined);
    };
    await http.serve(SOCKET_ONLY);
    const pendingResponse = sendControlRequest(socketPath, 'POST', '/snapshot', NEVER_ABORTED);
    await started.promise;
    await http.close();
    await expect(pendingResponse).rejects.toMatchObject({ code: 'no_daemon' });
  });

  it('times out if the daemon hangs, but not during a long request', async () => {
    const { http, socketPath, sources } = await createService();
    const done = Promise.withResolvers<object>();
    sources.commands.snapshot = () => done.promise;
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'setInterval', 'clearInterval'] });
    onTestFinished(() => void vi.useRealTimers());
    await http.serve(SOCKET_ONLY);
    const pendingResponse = sendControlRequest(socketPath, 'POST', '/snapshot', NEVER_ABORTED);
    const incoming = await nextResponse();
    await untilTrue(() => incoming.readableDidRead);
    for (let seconds = 0; seconds < 60; seconds += 3) {
      const { bytesRead } = incoming.socket;
      vi.advanceTimersByTime(3_000);
      // The client's timeout only restarts when it has read the space that the daemon has just sent.
      await untilTrue(() => incoming.socket.bytesRead > bytesRead && incoming.readableLength === 0);
      // The daemon still responds to health checks.
      await fetchPath({ socketPath }, '/-/healthy');
    }
    done.resolve({ taken: 1 });
    expect(await pendingResponse).toEqual({ taken: 1 });

    const frozenServer = createServer().listen(`${socketPath}.frozen`);
    onTestFinished(() => void frozenServer.close());
    const connected = once(frozenServer, 'connection');
    const hangingResponse = sendControlRequest(`${socketPath}.frozen`, 'GET', '/status', NEVER_ABORTED);
    hangingResponse.catch(() => undefined);
    await connected;
    vi.advanceTimersByTime(10_000);
    await expect(hangingResponse).rejects.toMatchObject({
      code: 'no_daemon',
      message: `${socketPath}.frozen: the daemon does not respond`,
    });
  });
});

describe('the "listen" address', () => {
  it('is retried while it is in use, with a single log line', async () => {
    const { http, log, loopbackSettings, port, socketPath } = await createService();
    const otherServer = createServer().listen(port, '127.0.0.1');
    await once(otherServer, 'listening');
    useFakeTimeouts();

    await http.serve(loopbackSettings);
    expect(log.lines.map(({ level, fields }) => [level, fields.error])).toEqual([
      ['error', `${loopbackSettings.address}: address already in use (EADDRINUSE)`],
    ]);
    expect((await fetchPath({ socketPath })).status).toBe(200);

    await new Promise((resolve) => otherServer.close(resolve));
    vi.advanceTimersByTime(10_000);
    await until('the next attempt', async () => log.events().includes('info listening'));
    expect((await fetchPath({ port })).status).toBe(200);
  });

  it.each([
    ['127.0.0.1:9217', 200],
    ['[::1]:9217', 200],
    ['localhost', 200],
    ['vault-snapshotd.vault.svc:9217', 200],
    ['vault-snapshotd.vault.svc.cluster.local.:9217', 200],
    ['evil.example.com', 421],
    ['vault.svc.example.com', 421],
    ['vault.svc.cluster.local.example.com', 421],
  ])('responds to the host name %s with status %i', async (host, status) => {
    const { http, loopbackSettings, port } = await createService();
    await http.serve(loopbackSettings);
    expect((await fetchPath({ port }, '/status', { host })).status).toBe(status);
  });

  it.each([
    ['/status', undefined, 401],
    ['/status', 'Bearer wrong', 401],
    ['/status', 'Bearer the:token', 200],
    ['/metrics', `Basic ${btoa('anybody:the:token')}`, 200],
    ['/-/healthy', undefined, 200],
  ])('requires the token: %s %s', async (path, authorization, status) => {
    const { http, loopbackSettings, port } = await createService();
    await http.serve({ ...loopbackSettings, token: literalSecret('the:token') });
    const headers = { host: 'snapshots.example.com', ...(authorization && { authorization }) };
    expect((await fetchPath({ port }, path, headers)).status).toBe(status);
  });

  it('also requires the token with TLS', async () => {
    const { http, loopbackSettings, port } = await createService();
    const authority = await Authority.create(await scratchDirectory());
    const server = await authority.issue('server', { usage: 'server', names: ['IP:127.0.0.1'] });
    const tls = { cert: server.certFile, key: server.keyFile };
    await http.serve({ ...loopbackSettings, tls, token: literalSecret('the:token') });
    const target = { host: '127.0.0.1', port, ca: await readFile(authority.caFile, 'utf8') };
    expect((await fetchPath(target)).status).toBe(401);
    expect((await fetchPath(target, '/status', { authorization: 'Bearer the:token' })).status).toBe(200);
  });

  it('also requires the token at a socket', async () => {
    const { http } = await createService();
    const socketPath = join(await scratchDirectory(), 'status');
    await http.serve({ ...SOCKET_ONLY, address: `unix:${socketPath}`, token: literalSecret('the:token') });
    expect((await fetchPath({ socketPath })).status).toBe(401);
  });

  it('reloads its certificate, and keeps the last valid one', async () => {
    const { http, log, loopbackSettings, port } = await createService();
    const directory = await scratchDirectory();
    const authority = await Authority.create(directory);
    const issue = () => authority.issue('server', { usage: 'server', names: ['IP:127.0.0.1'] });
    const { certFile: cert, keyFile: key } = await issue();
    const ca = await readFile(authority.caFile, 'utf8');
    const serialNumber = async () => {
      const outgoing = requestTls({ host: '127.0.0.1', port, ca, path: '/-/healthy', agent: false }).end();
      const [{ socket }] = (await once(outgoing, 'response')) as [IncomingMessage];
      return (socket as TLSSocket).getPeerCertificate().serialNumber;
    };

    await http.serve({ ...loopbackSettings, tls: { cert, key } });
    const first = await serialNumber();
    await issue();
    await http.serve({ ...loopbackSettings, tls: { cert, key } });
    const second = await serialNumber();
    expect(second).not.toBe(first);

    await writeFile(key, 'no key');
    await http.serve({ ...loopbackSettings, tls: { cert, key } });
    expect(log.events()).toEqual(['info listening', 'info listening', 'error listen_failed']);
    expect(await serialNumber()).toBe(second);
  });

  it('can be a socket for a group', async () => {
    const { http } = await createService();
    const socketPath = join(await scratchDirectory(), 'status:80');
    await http.serve({ ...SOCKET_ONLY, address: `unix:${socketPath}` });
    expect((await fetchPath({ socketPath })).status).toBe(200);
    expect((await stat(socketPath)).mode & 0o777).toBe(0o660);
  });

  it.each(['http', 'https'])('responds even if idle clients hold many connections: %s', async (protocol) => {
    const { http, loopbackSettings, port } = await createService();
    const authority = await Authority.create(await scratchDirectory());
    const { certFile, keyFile } = await authority.issue('server', {
      usage: 'server',
      names: ['IP:127.0.0.1'],
    });
    const tls = protocol === 'https' ? { cert: certFile, key: keyFile } : undefined;
    await http.serve({ ...loopbackSettings, tls, token: literalSecret('the:token') });
    const idleSockets = await openIdleConnections(port, 600, '127.0.0.1');
    const target = { host: '127.0.0.1', port, ...(tls && { ca: await readFile(authority.caFile, 'utf8') }) };
    expect((await fetchPath(target, '/-/healthy')).status).toBe(200);
    await until('the oldest connections to be closed', async () =>
      idleSockets.slice(0, 100).every(({ closed }) => closed),
    );
  });

  it('keeps the connection of a slow client while another host opens many', async () => {
    const { http, loopbackSettings, port } = await createService();
    await http.serve(loopbackSettings);
    const slowClient = connect(port, '127.0.0.1');
    await once(slowClient, 'connect');
    const idleSockets = await openIdleConnections(port, 600, '127.0.0.2');
    await until('the limit to be reached', async () => idleSockets.some(({ closed }) => closed));
    slowClient.write('GET /-/healthy HTTP/1.0\r\n\r\n');
    expect(await text(slowClient)).toMatch(/^HTTP\/1.1 200 /);
  });
});

describe.each(['port', 'socket'])('a connection to the %s', (kind) => {
  async function openConnection(): Promise<Socket> {
    const { http, loopbackSettings, port, socketPath } = await createService();
    await http.serve(loopbackSettings);
    return kind === 'port' ? connect(port, '127.0.0.1') : connect(socketPath);
  }

  // Node responds to the last two by itself, but keeps them in memory like any other request.
  it.each([
    ['ordinary requests', 'GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n'],
    ['HTTP/1.0', 'GET /metrics HTTP/1.0\r\nConnection: keep-alive\r\n\r\n'],
    ['no host name', 'GET /metrics HTTP/1.1\r\n\r\n'],
    ['an unknown expectation', 'GET /metrics HTTP/1.1\r\nHost: localhost\r\nExpect: more\r\n\r\n'],
  ])('ends after the first of many pipelined requests: %s', async (_, pipelinedRequest) => {
    let parsedRequests = 0;
    const count = () => void parsedRequests++;
    subscribe('http.server.request.start', count);
    onTestFinished(() => void unsubscribe('http.server.request.start', count));

    const socket = (await openConnection()).on('error', () => undefined);
    socket.resume().end(pipelinedRequest.repeat(500));
    await until('the connection to be closed', async () => socket.closed);
    expect(parsedRequests).toBe(1);
  });

  it('tells the client not to reuse it, and does not wait for a body', async () => {
    const socket = await openConnection();
    socket.write('GET /-/healthy HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000000\r\n\r\n');
    const [response] = await once(socket, 'data');
    expect(String(response)).toMatch(/^HTTP\/1.1 200 .*connection: close/is);
    await until('the connection to be closed', async () => socket.closed);
  });
});

/** Opens connections that never send anything. */
async function openIdleConnections(port: number, count: number, localAddress: string): Promise<Socket[]> {
  const sockets: Socket[] = [];
  onTestFinished(() => {
    for (const socket of sockets) socket.destroy();
  });
  while (sockets.length < count) {
    const socket = connect({ port, host: '127.0.0.1', localAddress }).on('error', () => undefined);
    sockets.push(socket);
    await once(socket.resume(), 'connect');
  }
  return sockets;
}
