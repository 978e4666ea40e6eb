// Provides S3 buckets on a real server (SeaweedFS). The program reaches each bucket through a proxy, so that
// a test can make chosen requests fail, and control the modification times of objects.

import { randomBytes } from 'node:crypto';
import { text } from 'node:stream/consumers';
import {
  CopyObjectCommand,
  DeleteObjectCommand,
  GetObjectCommand,
  ListObjectsV2Command,
  PutObjectCommand,
  type S3Client,
} from '@aws-sdk/client-s3';
import type { Settings } from '../fixtures/program-fixture.ts';
import { onTestFinished } from '../helpers/test-end.ts';
import { type Exchange, startProxy } from '../proxies/proxy.ts';
import { adminClient, bucketSettings, makeBucket, type S3Access } from '../servers/storage/s3-server.ts';

const PREFIX = 'vault';

/** The HTTP status of each error that a test can inject. */
const ERROR_STATUSES = {
  AccessDenied: 403,
  InvalidAccessKeyId: 403,
  InvalidRequest: 400,
  InvalidObjectState: 403,
  ObjectLocked: 403,
  ServiceUnavailable: 503,
};
type S3Error = keyof typeof ERROR_STATUSES;

/** A request that lists objects or unfinished multipart uploads. */
interface ListingRequest {
  readonly of: 'objects' | 'uploads';
  readonly accessKeyId: string | undefined;
}

/** A request about one object. */
export interface ObjectRequest {
  readonly action: 'get' | 'head' | 'put' | 'delete';
  /** The key without the prefix, such as `manifests/catalog-0000000001.json`. */
  readonly file: string;
}

/** A bucket that the program reaches through a proxy. The test itself has direct access. */
export class Bucket {
  /**
   * A test sets this to make requests about objects fail. If it returns an error, the proxy responds with
   * that error instead of forwarding the request.
   */
  refuse: (request: ObjectRequest) => S3Error | undefined | Promise<S3Error | undefined> = () => undefined;
  /** A test sets this to make listings fail, in the same way as with `refuse`. */
  refuseListing: (request: ListingRequest) => S3Error | undefined = () => undefined;
  /**
   * Objects that are stored from now on seem to be this much older. S3 reports times in whole seconds, so a
   * test that depends on the order of two objects sets this while it stores the first one.
   */
  timeAgoMs = 0;
  /** The value that `timeAgoMs` had when each file was stored. */
  readonly #timeAgoByFile = new Map<string, number>();
  readonly #name = `vault-${randomBytes(6).toString('hex')}`;
  readonly #server: S3Access;
  readonly #client: S3Client;
  #endpoint = '';

  private constructor(server: S3Access) {
    this.#server = server;
    this.#client = adminClient(server);
  }

  static async create(server: S3Access): Promise<Bucket> {
    const bucket = new Bucket(server);
    await makeBucket(server, bucket.#name);
    const proxy = await startProxy(server.endpoint, (exchange) => bucket.#serve(exchange));
    bucket.#endpoint = proxy.address;
    onTestFinished(async () => {
      bucket.#client.destroy();
      await proxy.close();
    });
    return bucket;
  }

  /** Returns the part of a configuration that names this destination. */
  settings(): Settings {
    const access = bucketSettings({ ...this.#server, endpoint: this.#endpoint }, this.#name);
    return { aws_storage: { ...access, s3_key_prefix: PREFIX } };
  }

  /** Returns all keys without the prefix, sorted. */
  async files(): Promise<readonly string[]> {
    const { Contents = [] } = await this.#client.send(new ListObjectsV2Command({ Bucket: this.#name }));
    return Contents.map(({ Key = '' }) => Key.slice(PREFIX.length + 1)).sort();
  }

  /** Returns the names of the snapshots, oldest first. */
  async snapshots(): Promise<readonly string[]> {
    return (await this.files()).filter((file) => file.endsWith('.snap'));
  }

  async catalogs(): Promise<readonly string[]> {
    return (await this.files()).filter(isCatalog);
  }

  /** Returns the files that the latest catalog lists. Rejects if a daemon has just deleted that catalog. */
  async cataloguedFiles(): Promise<readonly string[]> {
    const Key = `${PREFIX}/${(await this.catalogs()).at(-1)}`;
    const { Body } = await this.#client.send(new GetObjectCommand({ Bucket: this.#name, Key }));
    return JSON.parse(await Body!.transformToString()).files;
  }

  /** Deletes a snapshot with its manifest. */
  async delete(name: string): Promise<void> {
    for (const file of [name, `manifests/${name}.json`])
      await this.#client.send(new DeleteObjectCommand({ Bucket: this.#name, Key: `${PREFIX}/${file}` }));
  }

  /** Replaces the bytes of an object. */
  async rewrite(file: string, change: (bytes: Uint8Array) => Uint8Array): Promise<void> {
    const object = { Bucket: this.#name, Key: `${PREFIX}/${file}` };
    const { Body } = await this.#client.send(new GetObjectCommand(object));
    await this.#client.send(
      new PutObjectCommand({ ...object, Body: change(await Body!.transformToByteArray()) }),
    );
    this.#timeAgoByFile.set(file, this.timeAgoMs);
  }

  async deleteCatalogs(): Promise<void> {
    for (const file of await this.catalogs())
      await this.#client.send(new DeleteObjectCommand({ Bucket: this.#name, Key: `${PREFIX}/${file}` }));
  }

  /** Copies all objects in the order of their keys, as `aws s3 sync` does. */
  async copyTo(target: Bucket): Promise<void> {
    for (const file of await this.files()) {
      const key = `${PREFIX}/${file}`;
      const copy = { Bucket: target.#name, Key: key, CopySource: `${this.#name}/${key}` };
      await this.#client.send(new CopyObjectCommand(copy));
      target.#timeAgoByFile.set(file, target.timeAgoMs);
    }
  }

  async #serve(exchange: Exchange): Promise<void> {
    const error = await this.#chooseError(exchange);
    if (error === undefined) {
      await this.#forward(exchange);
      return;
    }

    const body = `<Error><Code>${error}</Code><Message>${error}</Message></Error>`;
    await exchange.respond(ERROR_STATUSES[error], { 'content-type': 'application/xml' }, body);
  }

  /** Forwards a request, and applies `timeAgoMs` to the modification times in the response. */
  async #forward(exchange: Exchange): Promise<void> {
    const request = this.#parseObjectRequest(exchange);
    if (request?.action === 'put') this.#timeAgoByFile.set(request.file, this.timeAgoMs);

    const response = await exchange.forward();
    const lastModified = response.headers['last-modified'];
    if (request && lastModified) {
      const time = this.#backdate(request.file, lastModified);
      await exchange.relay(response, response, { 'last-modified': time.toUTCString() });
    } else if (parseListingRequest(exchange)?.of === 'objects') {
      const listing = Buffer.from(this.#backdateListing(await text(response)));
      await exchange.relay(response, [listing], { 'content-length': String(listing.length) });
    } else {
      await exchange.relay(response);
    }
  }

  #backdateListing(xml: string): string {
    return xml.replace(/<Contents>.*?<\/Contents>/gs, (entry) => {
      const [, key = ''] = /<Key>([^<]+)/.exec(entry) ?? [];
      const file = decodeURIComponent(key).slice(PREFIX.length + 1);
      return entry.replace(/(?<=<LastModified>)[^<]+/, (time) => this.#backdate(file, time).toISOString());
    });
  }

  #backdate(file: string, storedAt: string): Date {
    return new Date(Date.parse(storedAt) - (this.#timeAgoByFile.get(file) ?? 0));
  }

  /** Returns the error that the test wants for this request, or undefined to forward it. */
  async #chooseError(exchange: Exchange): Promise<S3Error | undefined> {
    const objectRequest = this.#parseObjectRequest(exchange);
    if (objectRequest) return await this.refuse(objectRequest);

    const listing = parseListingRequest(exchange);
    return listing ? this.refuseListing(listing) : undefined;
  }

  #parseObjectRequest({ method, path, query }: Exchange): ObjectRequest | undefined {
    const [, file] = path.split(`/${this.#name}/${PREFIX}/`);
    if (!file) return undefined;
    if (method === 'GET') return { action: 'get', file };
    if (method === 'HEAD') return { action: 'head', file };
    // Of a multipart upload, only the request that starts it counts as `put`.
    if (query.has('uploadId')) return undefined;
    return { action: method === 'DELETE' ? 'delete' : 'put', file };
  }
}

function parseListingRequest({ query, incoming }: Exchange): ListingRequest | undefined {
  const accessKeyId = /Credential=([^/]+)/.exec(incoming.headers.authorization ?? '')?.[1];
  if (query.has('uploads')) return { of: 'uploads', accessKeyId };
  return query.has('list-type') ? { of: 'objects', accessKeyId } : undefined;
}

export function isCatalog(file: string): boolean {
  return file.startsWith('manifests/catalog-');
}

export function isRead({ action }: ObjectRequest): boolean {
  return action === 'get' || action === 'head';
}
