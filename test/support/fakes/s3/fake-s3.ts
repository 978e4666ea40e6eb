// This folder fakes S3. This file is a bucket in memory, which misbehaves on demand. replaying-proxy.ts makes
// a real server respond as another provider does, and archive-tier.ts makes it behave like Glacier.

import { createHash } from 'node:crypto';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { buffer } from 'node:stream/consumers';
import { type RunningServer, serve } from '../../helpers/serve.ts';

export type Operation =
  | 'create'
  | 'part'
  | 'complete'
  | 'abort'
  | 'list'
  | 'uploads'
  | 'head'
  | 'get'
  | 'put'
  | 'delete'
  | 'delete-many'
  | 'restore';

export interface FakeS3Request {
  readonly operation: Operation;
  readonly key: string;
  readonly query: URLSearchParams;
  readonly headers: IncomingMessage['headers'];
  readonly body: Buffer;
}

/** Handles a request instead of the server. It can call `respondNormally` to let the server continue. */
export type S3Fault = (
  s3Request: FakeS3Request,
  response: ServerResponse,
  respondNormally: () => void,
) => void;

interface Upload {
  readonly key: string;
  readonly parts: Map<number, Buffer>;
}

/** An S3 bucket with the operations that the driver needs. Tests can inject faults. */
export class FakeS3 {
  readonly objects = new Map<string, Buffer>();
  readonly uploads = new Map<string, Upload>();
  readonly requests: FakeS3Request[] = [];
  /** If this is false, a commit ignores `If-None-Match` and overwrites the object. */
  honorsConditions = true;
  /** If this is true, a commit with `If-None-Match` gets status 501. */
  refusesConditions = false;
  readonly #faults = new Map<Operation, S3Fault[]>();
  #server!: RunningServer;
  #uploadCount = 0;

  static async start(): Promise<FakeS3> {
    const fake = new FakeS3();
    fake.#server = await serve((request, response) => fake.#handle(request, response));
    return fake;
  }

  get endpoint(): string {
    return this.#server.address;
  }

  async stop(): Promise<void> {
    await this.#server.close();
  }

  /** Queues faults for this operation. Each of the next requests gets one of them. */
  inject(operation: Operation, ...faults: readonly S3Fault[]): void {
    this.#faults.set(operation, [...(this.#faults.get(operation) ?? []), ...faults]);
  }

  operations(): readonly Operation[] {
    return this.requests.map(({ operation }) => operation);
  }

  async #handle(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const url = new URL(request.url ?? '', this.endpoint);
    const key = decodeURIComponent(url.pathname.split('/').slice(2).join('/'));
    const s3Request = {
      operation: operationOf(request.method ?? '', url, key),
      key,
      query: url.searchParams,
      headers: request.headers,
      body: await buffer(request),
    };
    this.requests.push(s3Request);
    const fault = this.#faults.get(s3Request.operation)?.shift();
    const respondNormally = () => this.#serve(s3Request, response);
    if (fault === undefined) respondNormally();
    else fault(s3Request, response, respondNormally);
  }

  #serve({ operation, key, query, headers, body }: FakeS3Request, response: ServerResponse): void {
    const id = query.get('uploadId') ?? '';
    if (operation === 'create') {
      const uploadId = `upload-${++this.#uploadCount}`;
      this.uploads.set(uploadId, { key, parts: new Map() });
      sendXml(
        response,
        `<InitiateMultipartUploadResult><UploadId>${uploadId}</UploadId></InitiateMultipartUploadResult>`,
      );
    } else if (operation === 'part') {
      this.uploads.get(id)?.parts.set(Number(query.get('partNumber')), body);
      response.writeHead(200, { ETag: `"${createHash('md5').update(body).digest('hex')}"` }).end();
    } else if (this.refusesConditions && headers['if-none-match'] !== undefined) {
      sendError(
        response,
        501,
        'NotImplemented',
        'A header you provided implies functionality that is not implemented',
      );
    } else if (operation === 'complete') {
      this.#complete(id, key, headers['if-none-match'] === '*', response);
    } else if (operation === 'put') {
      this.#put(key, body, headers['if-none-match'] === '*', response);
    } else if (operation === 'abort' || operation === 'delete') {
      if (operation === 'abort') this.uploads.delete(id);
      else this.objects.delete(key);
      response.writeHead(204).end();
    } else if (operation === 'delete-many') {
      const keys = [...body.toString().matchAll(/<Key>(.*?)<\/Key>/g)].map(
        ([, deletedKey]) => deletedKey ?? '',
      );
      for (const deletedKey of keys) this.objects.delete(deletedKey);
      sendXml(
        response,
        `<DeleteResult>${keys.map((deletedKey) => `<Deleted><Key>${deletedKey}</Key></Deleted>`).join('')}</DeleteResult>`,
      );
    } else if (operation === 'list') {
      this.#list(query, response);
    } else if (operation === 'uploads') {
      sendXml(
        response,
        '<ListMultipartUploadsResult><IsTruncated>false</IsTruncated></ListMultipartUploadsResult>',
      );
    } else {
      this.#sendObject(operation, key, response);
    }
  }

  #put(key: string, body: Buffer, isConditional: boolean, response: ServerResponse): void {
    if (isConditional && this.honorsConditions && this.objects.has(key)) {
      sendError(response, 412, 'PreconditionFailed');
      return;
    }
    this.objects.set(key, body);
    response.writeHead(200, { ETag: '"x"' }).end();
  }

  #complete(id: string, key: string, isConditional: boolean, response: ServerResponse): void {
    const upload = this.uploads.get(id);
    if (upload === undefined) {
      sendError(response, 404, 'NoSuchUpload');
      return;
    }
    if (isConditional && this.honorsConditions && this.objects.has(key)) {
      sendError(response, 412, 'PreconditionFailed');
      return;
    }
    const parts = [...upload.parts].sort(([a], [b]) => a - b).map(([, bytes]) => bytes);
    this.objects.set(key, Buffer.concat(parts));
    this.uploads.delete(id);
    sendXml(
      response,
      `<CompleteMultipartUploadResult><Key>${key}</Key><ETag>"x"</ETag></CompleteMultipartUploadResult>`,
    );
  }

  #list(query: URLSearchParams, response: ServerResponse): void {
    const keys = [...this.objects.keys()]
      .sort()
      .filter((key) => key > (query.get('continuation-token') ?? ''));
    const page = keys.slice(0, Number(query.get('max-keys')));
    const next =
      keys.length > page.length ? `<NextContinuationToken>${page.at(-1)}</NextContinuationToken>` : '';
    sendXml(
      response,
      `<ListBucketResult><IsTruncated>${next !== ''}</IsTruncated>${next}${page.map((key) => renderListEntry(key, this.objects.get(key)?.length)).join('')}</ListBucketResult>`,
    );
  }

  #sendObject(operation: Operation, key: string, response: ServerResponse): void {
    const content = this.objects.get(key);
    if (content === undefined) {
      if (operation === 'head') response.writeHead(404).end();
      else sendError(response, 404, 'NoSuchKey');
      return;
    }
    response.writeHead(200, {
      'Content-Length': content.length,
      'Last-Modified': 'Sat, 21 Nov 2026 09:00:00 GMT',
    });
    response.end(operation === 'head' ? undefined : content);
  }
}

function operationOf(method: string, { searchParams: query }: URL, key: string): Operation {
  if (query.has('delete')) return 'delete-many';
  if (query.has('restore')) return 'restore';
  if (query.has('uploads')) return method === 'POST' ? 'create' : 'uploads';
  if (query.has('uploadId')) {
    if (method === 'PUT') return 'part';
    return method === 'POST' ? 'complete' : 'abort';
  }
  if (key === '') return 'list';
  return ({ GET: 'get', HEAD: 'head', PUT: 'put', DELETE: 'delete' } as const)[method] ?? 'get';
}

export function renderListEntry(key: string, size = 1): string {
  return `<Contents><Key>${key}</Key><Size>${size}</Size><LastModified>2026-11-21T09:00:00.500Z</LastModified></Contents>`;
}

export function sendXml(
  response: ServerResponse,
  xml: string,
  status = 200,
  headers: Record<string, string> = {},
): void {
  response
    .writeHead(status, { 'Content-Type': 'application/xml', ...headers })
    .end(`<?xml version="1.0" encoding="UTF-8"?>\n${xml}`);
}

export function sendError(
  response: ServerResponse,
  status: number,
  code: string,
  message = 'as asked',
  headers: Record<string, string> = {},
): void {
  sendXml(
    response,
    `<Error><Code>${code}</Code><Message>${message}</Message><RequestId>R1</RequestId></Error>`,
    status,
    headers,
  );
}

/** Closes the connection without a response. */
export const cut: S3Fault = (_, response) => void response.socket?.destroy();

/** Never responds. */
export const silence: S3Fault = () => undefined;

/** The request succeeds, but its response is lost. */
export const loseResponse: S3Fault = (_, response, respondNormally) => {
  const { socket } = response;
  response.writeHead = () => response;
  response.end = () => response;
  respondNormally();
  socket?.destroy();
};

export function refuse(
  status: number,
  code: string,
  message?: string,
  headers?: Record<string, string>,
): S3Fault {
  return (_, response) => sendError(response, status, code, message, headers);
}
