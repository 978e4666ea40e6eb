import type { Agent } from 'node:http';
import { exchange, type HttpRequest, openRequest, readText } from '../../base/http/client.ts';
import { parse } from '../../base/schema.ts';
import type { DriverDeps } from '../../core/storage/contract.ts';
import { invalidResponseError } from '../../core/storage/errors.ts';
import { throwIfAborted } from '../../errors.ts';
import { createSdkAgent } from '../http-agent.ts';
import { createAuthHeaderSource } from './credentials.ts';
import type { GcsRequest } from './protection.ts';
import { findOriginal, GcsPageSchema, type Generation } from './responses.ts';
import type { GcsSettings } from './settings.ts';

export const OBJECT_FIELDS = 'name,size,timeCreated,md5Hash,generation';
const MAX_PAGE_SIZE = 1_000;
const MAX_RESPONSE_BYTES = 1024 * 1024;

interface Connection {
  readonly Storage: typeof import('@google-cloud/storage').Storage;
  readonly google: typeof import('google-auth-library');
  readonly endpoint: string;
  readonly agent: Agent;
  getAuthHeaders(): Promise<Headers>;
}

export type SessionRequest = Pick<HttpRequest, 'headers' | 'body'>;

export class GcsBucket {
  /**
   * Every request needs these parameters. They name the project that pays for the requests, if
   * `options.userProject` is configured.
   */
  readonly payerParams: { readonly userProject?: string };
  readonly #connection: Connection;
  readonly #settings: GcsSettings;
  readonly #deps: DriverDeps;

  private constructor(connection: Connection, settings: GcsSettings, deps: DriverDeps) {
    const { userProject } = settings.options ?? {};
    this.payerParams = userProject === undefined ? {} : { userProject };
    this.#connection = connection;
    this.#settings = settings;
    this.#deps = deps;
  }

  /** Imports the SDK, but sends no request. */
  static async open(settings: GcsSettings, deps: DriverDeps): Promise<GcsBucket> {
    const [{ Storage }, { default: google }] = await Promise.all([
      import('@google-cloud/storage'),
      import('google-auth-library'),
    ]);
    // Remove trailing slashes. Otherwise a path would begin with "//", and its first part would be taken for
    // a host.
    const endpoint = settings.endpoint.replace(/\/+$/, '');
    const agent = await createSdkAgent(new URL(endpoint), deps);
    const getAuthHeaders = await createAuthHeaderSource(settings, deps, google);
    return new GcsBucket({ Storage, google, endpoint, agent, getAuthHeaders }, settings, deps);
  }

  /** Returns the SDK's client for the bucket, for one operation. */
  sdkClient(signal: AbortSignal, { retries = false } = {}) {
    const { Storage, endpoint } = this.#connection;
    const storage = new Storage({
      projectId: 'none',
      apiEndpoint: endpoint,
      useAuthWithCustomEndpoint: true,
      authClient: this.#createAuthClient(signal),
      // The SDK only retries the start of an upload. With retries, other requests would take a minute to
      // report a refused connection.
      retryOptions: { autoRetry: retries, maxRetries: 3 },
    });
    return storage.bucket(this.#settings.bucket);
  }

  async send({ key, params, ...request }: GcsRequest, signal: AbortSignal): Promise<unknown> {
    const url = `${this.#connection.endpoint}/storage/v1/${this.#pathOf(key)}`;
    const response = await this.#createAuthClient(signal).request({
      ...request,
      url,
      params: { ...params, ...this.payerParams },
    });
    return response.data;
  }

  /** Sends a request to the session of an upload. This resolves with any response, whatever its status. */
  async sendToSession(session: string, { headers, body }: SessionRequest, signal: AbortSignal) {
    const { agent, getAuthHeaders } = this.#connection;
    const url = this.#atEndpoint(session);
    for (const [name, value] of Object.entries(this.payerParams)) url.searchParams.set(name, value);
    const allHeaders = { ...Object.fromEntries(await getAuthHeaders()), ...headers };
    throwIfAborted(signal);
    const outgoing = openRequest({ method: 'PUT', url, headers: allHeaders, body }, agent);
    const response = await exchange(outgoing, body, signal);
    const { text } = await readText(response, MAX_RESPONSE_BYTES);
    return { status: response.status, headers: response.headers, text };
  }

  async *listObjects(prefix: string, signal: AbortSignal, { versions = false } = {}) {
    let query: object | null = {
      prefix,
      delimiter: '/',
      maxResults: this.#deps.pageSize ?? MAX_PAGE_SIZE,
      fields: `items(${OBJECT_FIELDS}${versions ? ',timeDeleted' : ''}),nextPageToken`,
      ...this.payerParams,
      ...(versions && { versions }),
    };
    while (query) {
      const response: unknown = await this.sdkClient(signal).getFiles({ autoPaginate: false, ...query });
      // Because the query has `fields`, the SDK returns Google's plain JSON instead of its own objects.
      const [files, nextQuery] = parse(GcsPageSchema, response, () =>
        invalidResponseError('the response is not a listing'),
      );
      yield* files;
      query = nextQuery;
    }
  }

  /**
   * Yields the first generation of each object, even if the object was deleted. Later generations are not
   * trusted, because only an attacker replaces snapshots.
   */
  async *listOriginals(prefix: string, signal: AbortSignal) {
    let generations: Generation[] = [];
    // The generations of an object are listed together.
    for await (const object of this.listObjects(prefix, signal, { versions: true })) {
      if (generations[0] && generations[0].name !== object.name) {
        yield findOriginal(generations);
        generations = [];
      }
      generations.push(object);
    }
    if (generations.length > 0) yield findOriginal(generations);
  }

  close(): void {
    this.#connection.agent.destroy();
  }

  /**
   * The SDK sends every request through its auth client, so that is where this adds our headers, our HTTP
   * agent and the signal.
   */
  #createAuthClient(signal: AbortSignal) {
    const { google, agent, getAuthHeaders } = this.#connection;
    const authClient = new google.PassThroughClient();
    const request = authClient.request.bind(authClient);
    authClient.request = async ({ adapter: _adapter, signal: _signal, ...options }) => {
      const headers = new Headers(options.headers);
      for (const [name, value] of await getAuthHeaders()) headers.set(name, value);
      // Remove the header with which the SDK asks for compressed downloads, because the SDK does not
      // decompress them.
      headers.delete('accept-encoding');
      // In SDK version 9.0.0, `file.delete()` puts two of its own options into the query.
      for (const name of ['responseType', 'validateStatus']) delete options.params?.[name];

      throwIfAborted(signal);
      return await request({
        responseType: 'json',
        ...options,
        url: this.#atEndpoint(String(options.url)),
        headers,
        redirect: 'manual',
        agent,
        signal,
      });
    };
    return authClient;
  }

  /** The URL of an upload session can name another host, but we only send data to the configured endpoint. */
  #atEndpoint(url: string): URL {
    const { pathname, search } = new URL(url);
    return Object.assign(new URL(this.#connection.endpoint), { pathname, search });
  }

  #pathOf(key: string | undefined): string {
    const objectsPath = `b/${encodeURIComponent(this.#settings.bucket)}/o`;
    return key === undefined ? objectsPath : `${objectsPath}/${encodeURIComponent(key)}`;
  }
}
