// Tests requests through an HTTP proxy, which opens a tunnel to the server with CONNECT.

import { once } from 'node:events';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { inspect } from 'node:util';
import { expect, it, onTestFinished, vi } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { createAgent } from '../../../../src/base/http/agent.ts';
import { createRoute } from '../../../../src/base/http/authorities.ts';
import { exchange, openRequest, readText, sendRequest } from '../../../../src/base/http/client.ts';
import { useFakeTimeouts } from '../../../support/fakes/fake-timeouts.ts';
import { startConnectProxy } from '../../../support/fakes/gcs/connect-proxy.ts';
import { Authority } from '../../../support/helpers/certificates.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';
import { serve } from '../../../support/helpers/serve.ts';

/** Starts a server with a certificate from a private CA, and a proxy that only forwards to that server. */
async function startServerAndProxy(scheme: 'http' | 'https') {
  const authority = await Authority.create(await scratchDirectory());
  const certificate = await authority.issue('server', { usage: 'server', names: ['IP:127.0.0.1'] });
  const server = await serve(
    (_, response) => response.end('here'),
    scheme === 'https' ? { certificate } : {},
  );
  onTestFinished(() => server.close());
  const url = new URL(server.address);
  const proxy = await startConnectProxy({ [url.host]: server.address });
  const env = { HTTPS_PROXY: proxy.address, HTTP_PROXY: proxy.address };
  return { url, proxy, route: await createRoute(url, env, authority.caFile) };
}

it.each([
  'http',
  'https',
] as const)('connects to an IP address with %s, once for several requests', async (scheme) => {
  const { url, proxy, route } = await startServerAndProxy(scheme);
  const agent = createAgent(url, route, { keepAlive: true, timeout: 60_000 });
  onTestFinished(() => agent.destroy());
  for (let count = 0; count < 2; count++) {
    const response = await exchange(openRequest({ method: 'GET', url }, agent), undefined, NEVER_ABORTED);
    expect(await readText(response, 100)).toEqual({ text: 'here', isComplete: true });
    await new Promise(setImmediate);
  }
  expect(proxy.requestedHosts).toEqual([url.host]);
});

it('compares the certificate with the host behind the proxy', async () => {
  const { url, proxy, route } = await startServerAndProxy('https');
  const otherUrl = new URL(`https://other.example:${url.port}`);
  const { address } = await startConnectProxy({ [otherUrl.host]: url.origin });
  const sent = sendRequest(
    { method: 'GET', url: otherUrl },
    { ...route, proxy: new URL(address) },
    NEVER_ABORTED,
  );
  await expect(sent).rejects.toMatchObject({ code: 'ERR_TLS_CERT_ALTNAME_INVALID' });
  expect(proxy.requestedHosts).toEqual([]);
});

it('reports an error of the proxy, without its password', async () => {
  const { address } = await startConnectProxy({});
  const proxy = new URL(address.replace('//', '//user:s3cr3t@'));
  const sent = sendRequest(
    { method: 'GET', url: new URL('https://vault.example') },
    { proxy },
    NEVER_ABORTED,
  );
  const error = await sent.catch((thrown: unknown) => thrown);
  expect(error).toMatchObject({ code: 'PROXY_407' });
  // The second pattern is the user and the password in base64, as in the Proxy-Authorization header.
  expect(inspect(error, { depth: 10 })).not.toMatch(/s3cr3t|dXNlcjpzM2NyM3Q/);
});

/** Starts a proxy that never responds. `connection` resolves with the first connection to it. */
async function startSilentProxy() {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const connection = once(server, 'connection') as Promise<[Socket]>;
  onTestFinished(() => void server.close());
  return { proxy: new URL(`http://127.0.0.1:${(server.address() as AddressInfo).port}`), connection };
}

it('closes the connection to an unresponsive proxy when the signal aborts', async () => {
  const { proxy, connection } = await startSilentProxy();
  const stop = new AbortController();
  const sent = sendRequest({ method: 'GET', url: new URL('https://vault.example') }, { proxy }, stop.signal);
  const ended = expect(sent).rejects.toThrow('enough');
  const [socket] = await connection;
  stop.abort(new Error('enough'));
  await ended;
  await once(socket.resume(), 'close');
});

it('times out if the proxy does not respond', async () => {
  const { proxy, connection } = await startSilentProxy();
  const url = new URL('https://vault.example');
  const agent = createAgent(url, { proxy }, { timeout: 5_000 });
  useFakeTimeouts();
  const sent = exchange(openRequest({ method: 'GET', url }, agent), undefined, NEVER_ABORTED);
  const [socket] = await connection;
  vi.advanceTimersByTime(5_000);
  await expect(sent).rejects.toMatchObject({ code: 'PROXY_UNREACHABLE' });
  await once(socket.resume(), 'close');
});
