// This folder sends HTTP requests to a single Vault or OpenBao node, which a `Server` represents. There are
// three kinds of requests: `run` sends a *command* from `../api.ts`, `call` sends JSON to any path, and
// `transfer` streams a snapshot in either direction.
//
// - `connections.ts` decides when a connection is reused.
// - `rate-limit.ts` retries requests after the status 429.
// - `tls.ts` loads the certificates.
// - `request-path.ts` makes sure that a name cannot redirect a request to another path.

import nodeVault from 'node-vault';
import type * as v from 'valibot';
import { retryAfterMs } from '../../../base/async/retry.ts';
import { withTimeout } from '../../../base/async/timeout.ts';
import { type Fields, isRecord } from '../../../base/fields.ts';
import { type HttpResponse, readText } from '../../../base/http/client.ts';
import { JsonObject } from '../../../base/schema.ts';
import type { Secret } from '../../../base/secret.ts';
import { SnapshotError, throwIfAborted, tryOrUndefined } from '../../../errors.ts';
import {
  type ErrorResponse,
  notJsonError,
  parseResponse,
  responseTooLongError,
  toResponseError,
  toVaultError,
  unreachableError,
} from '../errors.ts';
import { type ConnectionCount, HttpConnections } from './connections.ts';
import type { RateLimitRetrier } from './rate-limit.ts';
import { requireSafeRequest } from './request-path.ts';
import type { TlsSettings } from './tls.ts';

const DEFAULT_TIMEOUT_MS = 15_000;
const MAX_RESPONSE_BYTES = 4 * 1024 * 1024;
/** Vault Agent can be configured to require this header. */
const COMMON_HEADERS = { 'X-Vault-Request': 'true' };

interface RequestOptions {
  readonly token?: Secret | undefined;
  readonly namespace?: string | undefined;
  readonly timeoutMs?: number;
  /**
   * Whether the status 404 counts as a success if the response has data. KV version 2 responds like that for
   * a deleted secret, whose version is in the data.
   */
  readonly includesDeleted?: boolean;
}

/**
 * A request to any path, with a JSON response. The caller has to validate the response, for example with
 * `parseResponse`.
 */
export interface Call extends RequestOptions {
  /** The default is GET. */
  readonly method?: 'GET' | 'POST' | 'DELETE';
  /** The path of the request, without `/v1/`. */
  readonly path: string;
  readonly body?: Fields;
}

/** A function that sends a request with a token that the caller does not need to know. */
export type VaultRequest = (call: Call) => Promise<Fields>;

export interface Command<Response> extends RequestOptions {
  /** Calls one function of node-vault. */
  send(vault: nodeVault.client): Promise<unknown>;
  readonly schema: v.GenericSchema<unknown, Response>;
}

/** A function that sends a command with a token that the caller does not need to know. */
export type RunCommand = <Response>(command: Command<Response>) => Promise<Response>;

/** A request that sends or receives a stream. */
export interface StreamRequest extends Pick<Call, 'method' | 'path' | 'token' | 'namespace'> {
  readonly headers?: Readonly<Record<string, string>>;
  readonly stream?: AsyncIterable<Uint8Array>;
}

/**
 * Returns a client for a Vault or OpenBao node, without connecting yet. `ip` selects one of the host's IP
 * addresses.
 */
export function connect(address: string, tls: TlsSettings = {}, ip?: string): Server {
  return new Server({ ...parseAddress(address), ip }, tls);
}

interface ServerAddress {
  /** The URL as messages show it. */
  readonly address: string;
  /** The part of the URL before `/v1/`. */
  readonly base: string;
  readonly host: string;
  readonly socketPath?: string;
  /** The IP address to connect to, if the host has several. */
  readonly ip?: string | undefined;
}

/** Parses the URL of a node. The returned `address` has no default port and no trailing slash. */
export function parseAddress(address: string): ServerAddress {
  const [, socketPath] = /^unix:\/\/(.+)$/.exec(address) ?? [];
  if (socketPath) return { address, base: 'http://localhost', host: 'localhost', socketPath };
  const url = URL.parse(address);
  if (url === null || !['http:', 'https:'].includes(url.protocol))
    throw new SnapshotError('config_invalid', `not a Vault URL: ${JSON.stringify(address)}`);
  const base = `${url.origin}${url.pathname}`.replace(/\/+$/, '');
  return { address: base, base, host: url.hostname.replace(/[[\]]/g, '') };
}

/**
 * A client for one node. The package node-vault builds its requests, but does not send them: its HTTP client
 * would follow redirects and use the proxy from the environment, which could leak the token. That HTTP client
 * also rounds large numbers.
 */
export class Server {
  readonly endpoint: ServerAddress;
  readonly tls: TlsSettings;
  /** How far this host's clock is ahead of the server's. It is undefined before the first response. */
  skewMs: number | undefined;
  /**
   * If this is set, `run` and `call` wait out a rate limit, and so do the clients from `peer`.
   * `transfer` does not, because only its caller can start a stream again.
   */
  rateLimitRetrier: RateLimitRetrier | undefined;
  readonly #connections: HttpConnections;

  constructor(endpoint: ServerAddress, tls: TlsSettings, count: ConnectionCount = 'several') {
    this.endpoint = endpoint;
    this.tls = tls;
    this.#connections = new HttpConnections(endpoint, tls, count);
  }

  /**
   * Returns a client for the same address that sends all requests over one connection, so that they reach the
   * same node.
   */
  withSingleConnection(): Server {
    return new Server(this.endpoint, this.tls, 'single');
  }

  /**
   * Returns a client for another node of the cluster. If this client uses TLS, the new client does, too, even
   * for an http:// URL. That URL comes from a server's response, which must not be able to turn off TLS.
   */
  peer(address: string): Server {
    const isEncrypted = this.endpoint.base.startsWith('https:');
    const url = isEncrypted ? parseAddress(address).base.replace(/^http:/, 'https:') : address;
    const peer = connect(url, this.tls);
    peer.rateLimitRetrier = this.rateLimitRetrier;
    return peer;
  }

  async call(call: Call, signal: AbortSignal): Promise<Fields> {
    const { method = 'GET', path, body, ...options } = call;
    const send = (vault: nodeVault.client) => vault.request({ method, path: `/${path}`, json: body });
    return await this.run({ ...options, send, schema: JsonObject }, signal);
  }

  /**
   * Sends a command, and resolves with its validated response. The request takes these steps:
   *
   * 1. `command.send` calls a function of node-vault, which builds the URL, the headers and the body.
   * 2. node-vault passes those to `transport`, and `#send` sends them with our own HTTP client.
   * 3. The body of the response returns through node-vault, and is validated with `command.schema`.
   */
  async run<Response>(command: Command<Response>, signal: AbortSignal): Promise<Response> {
    const { send, schema } = command;
    const { base } = this.endpoint;

    // The error for an invalid response names the path of the request. We only learn that path when
    // node-vault calls `transport`, so it is saved here.
    let path = '';
    const transport: Transport = async ({ uri, ...request }) => {
      path = uri.slice(`${base}/v1/`.length);
      const sendOnce = () => this.#send({ ...request, path }, command, signal);
      return { statusCode: 200, body: await (this.rateLimitRetrier?.run(sendOnce, signal) ?? sendOnce()) };
    };
    const vault = createNodeVaultClient(base, command, transport);

    const response = await send(vault);
    return parseResponse(schema, response, path);
  }

  /**
   * Sends a request with a streamed body or response, without a timeout. Resolves when a successful response
   * starts. The connection is busy until its body ends or is destroyed.
   */
  async transfer(transfer: StreamRequest, signal: AbortSignal): Promise<HttpResponse> {
    requireSafeRequest(transfer);
    const { method = 'GET', path, headers, stream: body } = transfer;
    const request = {
      method,
      url: new URL(`${this.endpoint.base}/v1/${path}`),
      // If Vault refuses an upload while we are sending, it resets the connection, and its response is often lost.
      // With `Expect`, Vault can refuse it before the body is sent.
      headers: { ...headersOf(transfer), ...(body && { Expect: '100-continue' }), ...headers },
      body,
    };
    try {
      const response = await this.#connections.send(request, signal);
      if (isSuccess(response.status)) return response;
      const { text } = await readText(response, MAX_RESPONSE_BYTES);
      throw toResponseError(parseHttpResponse(response, text), transfer);
    } catch (error) {
      throwIfAborted(signal);
      throw toVaultError(error, this.endpoint.address);
    }
  }

  close(): void {
    this.#connections.close();
  }

  /**
   * Sends a JSON request with a timeout. Resolves with the body of a successful response, and translates
   * every failure.
   */
  async #send(request: JsonRequest, options: RequestOptions, signal: AbortSignal): Promise<Fields> {
    const { path, json } = request;
    const { token, namespace, timeoutMs = DEFAULT_TIMEOUT_MS } = options;
    requireSafeRequest({ path, namespace });
    const { address } = this.endpoint;
    const timeoutError = () => unreachableError(address, `no complete response within ${timeoutMs / 1000} s`);
    try {
      const response = await withTimeout(signal, timeoutMs, timeoutError, (timeoutSignal) =>
        this.#exchange(request, timeoutSignal),
      );
      const { statusCode, body } = response;
      if (options.includesDeleted && statusCode === 404 && isRecord(body) && body.data) return body;
      // The status is checked here, because node-vault would ignore it for every path that contains
      // "sys/health", even that of a secret.
      if (!isSuccess(statusCode) && !isHealthReport(path, response))
        throw toResponseError(response, { path, token, ...(json && { body: json }) });
      if (isRecord(body)) return body;
      if (body === '') return {};
      throw notJsonError(path, body);
    } catch (error) {
      throwIfAborted(signal);
      throw toVaultError(error, address);
    }
  }

  async #exchange({ method, path, headers, json }: JsonRequest, signal: AbortSignal) {
    const url = new URL(`${this.endpoint.base}/v1/${path}`);
    const allHeaders = { ...COMMON_HEADERS, ...headers, Accept: 'application/json' };
    const request = { method, url, headers: allHeaders, body: json && JSON.stringify(json) };
    const response = await this.#connections.send(request, signal);
    const { text, isComplete } = await readText(response, MAX_RESPONSE_BYTES);
    if (!isComplete) throw responseTooLongError(url.pathname);
    const serverTimeMs = Date.parse(response.headers.date ?? '');
    if (!Number.isNaN(serverTimeMs)) this.skewMs = Date.now() - serverTimeMs;
    return parseHttpResponse(response, text);
  }
}

/**
 * Our replacement for node-vault's HTTP client. It throws our own error if the request fails, and otherwise
 * always reports the status 200. So node-vault's error handling never runs.
 */
type Transport = (request: NodeVaultRequest) => Promise<{ readonly statusCode: 200; readonly body: Fields }>;

/**
 * Returns a node-vault client that hands its requests to `transport` instead of sending them. Create a client
 * for each command: it has a single token and namespace, and a login replaces that token, so concurrent
 * requests cannot share a client.
 */
function createNodeVaultClient(
  baseUrl: string,
  { token, namespace = '' }: RequestOptions,
  transport: Transport,
): nodeVault.client {
  const vault = nodeVault({
    endpoint: baseUrl,
    // With its default `debug` function, node-vault can print the bodies of login requests.
    debug: () => undefined,
    // This option replaces node-vault's HTTP client. node-vault calls `defaults`, and then calls the returned
    // function for each request.
    'request-promise': { defaults: () => transport },
  });
  // These options are set after the client is created. If they were passed above, node-vault would replace
  // each empty value with that of a `VAULT_*` environment variable.
  return Object.assign(vault, { token: token?.reveal() ?? '', namespace, pathPrefix: '' });
}

interface NodeVaultRequest {
  readonly method: string;
  readonly uri: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly json: Fields | undefined;
}

interface JsonRequest extends Omit<NodeVaultRequest, 'uri'> {
  readonly path: string;
}

function isSuccess(status: number): boolean {
  return status === 200 || status === 204;
}

/**
 * Whether this is a regular response of `sys/health`. That endpoint uses its status to show the state of a
 * node, such as 429 for a standby and 503 for a sealed node.
 */
function isHealthReport(path: string, { body }: ErrorResponse): boolean {
  return path === 'sys/health' && isRecord(body) && !('errors' in body);
}

function headersOf({ token, namespace }: Pick<Call, 'token' | 'namespace'>) {
  return {
    ...COMMON_HEADERS,
    ...(token && { 'X-Vault-Token': token.reveal() }),
    ...(namespace && { 'X-Vault-Namespace': namespace }),
  };
}

function parseHttpResponse({ status, headers }: HttpResponse, text: string) {
  const delayMs = retryAfterMs(headers['retry-after'], new Date());
  return { statusCode: status, body: parseBody(text), retryAfterMs: delayMs };
}

/**
 * Parses the body of a response as JSON. Returns the text itself if it is not valid JSON, and an empty string
 * if it is blank.
 */
function parseBody(text: string): unknown {
  return text.trim() === '' ? '' : (tryOrUndefined(() => parseExactly(text)) ?? text);
}

/** TypeScript has no types yet for `JSON.rawJSON`, or for the third argument of a reviver. */
const { rawJSON } = JSON as unknown as { rawJSON(text: string): unknown };
type Reviver = (key: string, value: unknown, context: { readonly source?: string }) => unknown;

/**
 * Parses JSON, but keeps the source text of numbers that would otherwise change. So JSON.stringify writes
 * `9007199254740993` and `1.0` back as they were.
 */
export function parseExactly(text: string): unknown {
  const keepSourceText: Reviver = (_key, value, { source }) =>
    typeof value === 'number' && source !== undefined && String(value) !== source ? rawJSON(source) : value;
  return JSON.parse(text, keepSourceText as (key: string, value: unknown) => unknown);
}
