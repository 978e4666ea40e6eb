import type { IncomingHttpHeaders, IncomingMessage, ServerResponse } from 'node:http';
import { text } from 'node:stream/consumers';
import type { Certificate } from '../helpers/certificates.ts';
import { serve } from '../helpers/serve.ts';
import { onTestFinished } from '../helpers/test-end.ts';
import { waitFor } from '../helpers/wait.ts';

export interface ReceivedRequest {
  readonly method: string;
  readonly url: string;
  readonly headers: IncomingHttpHeaders;
  readonly body: string;
}

/** Handles a request. It can respond, hang, or close the connection. */
export type Reply = (outgoing: ServerResponse) => void;

export const respondWith =
  (status: number, headers: Readonly<Record<string, string>> = {}, body = ''): Reply =>
  (outgoing) =>
    void outgoing.writeHead(status, headers).end(body);
export const hang: Reply = () => undefined;
export const closeConnection: Reply = (outgoing) => void outgoing.socket?.destroy();
/**
 * A web server that records all requests. Each request is handled by the next of `replies`, and all further
 * ones by the last.
 */
export class WebReceiver {
  readonly received: ReceivedRequest[] = [];
  replies: readonly Reply[] = [respondWith(200)];
  address = '';
  #arrived = (): void => undefined;

  static async start(certificate?: Certificate): Promise<WebReceiver> {
    const receiver = new WebReceiver();
    const { address, close } = await serve((incoming, outgoing) => receiver.handle(incoming, outgoing), {
      certificate,
    });
    receiver.address = address;
    onTestFinished(close);
    return receiver;
  }

  /** Resolves when this number of requests have arrived since the start. */
  async until(count: number): Promise<void> {
    while (this.received.length < count) {
      const arrived = new Promise<void>((resolve) => {
        this.#arrived = resolve;
      });
      await waitFor(
        arrived,
        () => new Error(`only ${this.received.length} of ${count} requests have arrived`),
      );
    }
  }

  /** The method and URL of each request so far, such as `POST /abc/start?rid=1`. */
  get lines(): readonly string[] {
    return this.received.map(({ method, url }) => `${method} ${url}`);
  }

  async handle(incoming: IncomingMessage, outgoing: ServerResponse): Promise<void> {
    const body = await text(incoming);
    this.received.push({
      method: incoming.method ?? '',
      url: incoming.url ?? '',
      headers: incoming.headers,
      body,
    });
    const reply = this.replies[Math.min(this.received.length, this.replies.length) - 1] ?? hang;
    reply(outgoing);
    this.#arrived();
  }
}
