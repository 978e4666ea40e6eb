import { buffer } from 'node:stream/consumers';
import { type Exchange, passThrough } from '../../support/proxies/proxy.ts';
import { proxyForTest } from '../../support/proxies/proxy-for-test.ts';

/** A request, described so that it can be recognized in another run, where the files have other names. */
export interface RecordedRequest {
  readonly label: string;
  /** How many requests with this label came before it. */
  readonly repetition: number;
  readonly isWrite: boolean;
}

export interface RequestFault extends RecordedRequest {
  /** A refusal also applies to the later requests with the same label, so that no retry succeeds. */
  readonly kind: 'refusal' | 'lost response';
}

const REFUSALS = {
  Vault: '{"errors":["permission denied"]}',
  bucket: '<Error><Code>AccessDenied</Code><Message>Access Denied</Message></Error>',
};
type ServerName = keyof typeof REFUSALS;

interface Recording {
  readonly requests: RecordedRequest[];
  readonly fault: RequestFault | undefined;
  /** The names that differ between runs, by the placeholder that replaces them in labels. */
  readonly names: Readonly<Record<string, string>>;
}

/** Records the requests to Vault and to a bucket, and makes one of them fail. */
export class RequestBreaker {
  #recording: Recording | undefined;

  /** Starts a proxy in front of a server, and returns its URL. */
  async proxy(server: ServerName, target: string): Promise<string> {
    return (await proxyForTest(target, (exchange) => this.#serve(server, exchange))).address;
  }

  /** Returns the requests that `action` has sent. The fault ends with the action. */
  async record(
    options: Omit<Recording, 'requests'>,
    action: () => Promise<unknown>,
  ): Promise<readonly RecordedRequest[]> {
    const requests: RecordedRequest[] = [];
    this.#recording = { ...options, requests };
    await action();
    this.#recording = undefined;
    return requests;
  }

  async #serve(server: ServerName, exchange: Exchange): Promise<unknown> {
    if (!this.#recording) return await passThrough(exchange);
    const { requests, fault, names } = this.#recording;
    const label = `${server}: ${describeRequest(exchange, names)}`;
    const repetition = requests.filter((request) => request.label === label).length;
    requests.push({ label, repetition, isWrite: !['GET', 'HEAD'].includes(exchange.method) });

    if (fault?.label !== label || repetition < fault.repetition) return await passThrough(exchange);
    if (fault.kind === 'refusal') return await exchange.respond(403, {}, REFUSALS[server]);
    if (repetition > fault.repetition) return await passThrough(exchange);
    await buffer(await exchange.forward());
    return exchange.cut();
  }
}

function describeRequest({ method, path, query }: Exchange, names: Recording['names']): string {
  let text = `${method} ${path}${query.get('prefix') ?? ''} ${[...query.keys()].join()}`.trim();
  for (const [placeholder, name] of Object.entries(names)) text = text.replace(name, placeholder);
  return text.replace(/raft_snapshot-\d+\.snap/, 'NEW');
}
