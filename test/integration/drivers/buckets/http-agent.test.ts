// Tests the idle timeout of the HTTP agent that the cloud drivers use. It must only count the time in which
// the upload waits for the server.

import { once } from 'node:events';
import { buffer } from 'node:stream/consumers';
import { expect, it, onTestFinished } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { exchange, openRequest } from '../../../../src/base/http/client.ts';
import { createSdkAgent } from '../../../../src/drivers/http-agent.ts';
import { serve } from '../../../support/helpers/serve.ts';
import { depsOf } from '../../../support/storage/open-storage.ts';

/** Starts a server, and returns its URL and an agent for it. */
async function startServerAndAgent(handle: Parameters<typeof serve>[0], idleMs: number) {
  const { address, close } = await serve(handle);
  onTestFinished(close);
  const url = new URL(address);
  const agent = await createSdkAgent(url, depsOf({ kind: 'aws', block: {}, idleMs }));
  onTestFinished(() => agent.destroy());
  return { url, agent };
}

it('keeps the connection of a streamed upload while its source pauses', async () => {
  const arrived = Promise.withResolvers<void>();
  const { url, agent } = await startServerAndAgent(async (incoming, outgoing) => {
    await once(incoming, 'readable');
    arrived.resolve();
    const { length } = await buffer(incoming);
    outgoing.writeHead(200, { 'x-length': length }).end();
  }, 60_000);
  async function* pauseUntilTimeout() {
    yield Buffer.from('first');
    await arrived.promise;
    // The timeout of a socket cannot be faked, so it is short during the pause, and only then.
    await once(request.setTimeout(1), 'timeout');
    request.setTimeout(60_000);
    yield Buffer.from('last');
  }
  const body: AsyncIterable<Uint8Array> = pauseUntilTimeout();
  const request = openRequest({ method: 'PUT', url, body }, agent);

  const response = await exchange(request, body, NEVER_ABORTED);

  expect(response.headers['x-length']).toBe('9');
});

it('closes the connection if the server does not respond', async () => {
  const { url, agent } = await startServerAndAgent((incoming) => incoming.resume(), 100);
  async function* sendAll() {
    yield Buffer.from('all');
  }
  const body = sendAll();

  const responding = exchange(openRequest({ method: 'PUT', url, body }, agent), body, NEVER_ABORTED);

  await expect(responding).rejects.toMatchObject({ code: 'storage_unavailable' });
});
