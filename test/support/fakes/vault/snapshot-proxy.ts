import type { ServerResponse } from 'node:http';
import { buffer } from 'node:stream/consumers';
import { type Exchange, passThrough } from '../../proxies/proxy.ts';
import { proxyForTest } from '../../proxies/proxy-for-test.ts';

/**
 * What happens to the body of a snapshot. The response remains valid HTTP, unless the connection is cut.
 * A negative position counts from the end of the body.
 */
export type SnapshotFault =
  | { readonly kind: 'none' }
  /** The connection ends after this many bytes of the body. */
  | { readonly kind: 'cut'; readonly at: number }
  /** The body ends early, but as if it were complete. */
  | { readonly kind: 'short'; readonly at: number }
  | { readonly kind: 'flip'; readonly bit: number }
  | { readonly kind: 'replace'; readonly body: Uint8Array }
  | { readonly kind: 'append'; readonly bytes: Uint8Array };

/** A snapshot that is held back halfway. */
interface Hold {
  /** Resolves when the proxy has sent all bytes before the hold. */
  readonly reached: Promise<void>;
  release(): void;
}

/** A proxy in front of a real Vault. It can change, hold or interrupt snapshots. */
export class SnapshotProxy {
  fault: SnapshotFault = { kind: 'none' };
  /** The latest snapshot as Vault sent it. A snapshot that was held back is not recorded. */
  lastArchive: Buffer = Buffer.alloc(0);
  address = '';
  #hold: { readonly at: number; readonly reach: () => void; readonly released: Promise<void> } | undefined;

  /** Starts a proxy for the current test. */
  static async forTest(target: string): Promise<SnapshotProxy> {
    const proxy = new SnapshotProxy();
    const { address } = await proxyForTest(target, (exchange) => proxy.#handle(exchange));
    proxy.address = address;
    return proxy;
  }

  /**
   * Holds back the next snapshot after this many bytes, so that Vault cannot send the rest. If the snapshot
   * is smaller, only the end of the response is held back.
   */
  hold(at: number): Hold {
    const [reached, released] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    this.#hold = { at, reach: reached.resolve, released: released.promise };
    return { reached: reached.promise, release: released.resolve };
  }

  async #handle(exchange: Exchange): Promise<void> {
    if (exchange.path !== '/v1/sys/storage/raft/snapshot') return void (await passThrough(exchange));
    const response = await exchange.forward();
    if (response.statusCode !== 200) return await exchange.relay(response);
    if (this.#hold !== undefined) return await exchange.relay(response, this.#held(response));
    const body = await buffer(response);
    this.lastArchive = body;
    const { 'content-length': _length, 'transfer-encoding': _framing, ...headers } = response.headers;
    exchange.outgoing.writeHead(200, headers).flushHeaders();
    sendWithFault(body, this.fault, exchange.outgoing);
  }

  async *#held(body: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void, undefined> {
    let sentBytes = 0;
    for await (const chunk of body) {
      yield chunk;
      sentBytes += chunk.length;
      if (sentBytes >= (this.#hold?.at ?? Number.POSITIVE_INFINITY)) await this.#wait();
    }
    await this.#wait();
  }

  async #wait(): Promise<void> {
    const hold = this.#hold;
    this.#hold = undefined;
    hold?.reach();
    await hold?.released;
  }
}

function sendWithFault(body: Buffer, fault: SnapshotFault, outgoing: ServerResponse): void {
  if (fault.kind === 'none') outgoing.end(body);
  else if (fault.kind === 'short') outgoing.end(body.subarray(0, fault.at));
  else if (fault.kind === 'replace') outgoing.end(fault.body);
  else if (fault.kind === 'append') outgoing.end(Buffer.concat([body, fault.bytes]));
  else if (fault.kind === 'flip') {
    const damaged = Buffer.from(body);
    damaged[fault.bit >> 3]! ^= 1 << (fault.bit & 7);
    outgoing.end(damaged);
  }
  // The kernel must have the bytes before the connection ends.
  else outgoing.write(body.subarray(0, fault.at), () => outgoing.socket?.end());
}
