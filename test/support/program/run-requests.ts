import type { IncomingMessage } from 'node:http';

/**
 * The steps of a run, in order: download the snapshot from Vault, begin the upload, send its parts, complete
 * it, read the object back, store the manifest, and delete old snapshots.
 */
export const RUN_STEPS = ['receive', 'open', 'write', 'commit', 'readback', 'manifest', 'prune'] as const;
export type RunStep = (typeof RUN_STEPS)[number];

/** The API that the requests use. */
export type Protocol = 'vault' | 'aws' | 'gcp' | 'azure';

type UploadStep = 'open' | 'write' | 'commit';

/** A request that belongs to a step of a run. */
export interface RunRequest {
  readonly step: RunStep;
  /** The step in the upload of the snapshot or its manifest. */
  readonly upload?: UploadStep;
  /** Whether the request asks S3 to copy a part from another object. */
  readonly isCopy?: boolean;
}

/** Finds the step of a run that a request belongs to. It must see all requests to a server, in order. */
export class RequestClassifier {
  readonly #protocol: Protocol;
  #isCommitted = false;
  #isManifestUpload = false;

  constructor(protocol: Protocol) {
    this.#protocol = protocol;
  }

  /** Returns undefined for a request that belongs to no step, such as a login or a listing. */
  classify(incoming: IncomingMessage): RunRequest | undefined {
    const url = new URL(incoming.url ?? '', 'http://localhost');
    if (this.#protocol === 'vault')
      return url.pathname === '/v1/sys/storage/raft/snapshot' ? { step: 'receive' } : undefined;
    const text = decodeURIComponent(`${url.pathname}${url.search}`);
    const upload = UPLOAD_STEPS[this.#protocol](incoming, url.searchParams);
    if (upload === undefined) return this.#classifyNonUpload(incoming, url, text);
    // At GCS, only the first request of an upload names the object.
    const isManifest =
      this.#protocol === 'gcp' && upload !== 'open' ? this.#isManifestUpload : text.includes('manifests/');
    if (upload === 'open') this.#isManifestUpload = isManifest;
    return {
      step: isManifest ? 'manifest' : upload,
      upload,
      isCopy: 'x-amz-copy-source' in incoming.headers,
    };
  }

  /**
   * Records that the server has accepted a request. Reads only count as `readback` after an accepted commit.
   */
  accepted({ step, upload }: RunRequest): void {
    if (upload === 'commit') this.#isCommitted = step === 'commit';
  }

  #classifyNonUpload(
    { method = '' }: IncomingMessage,
    { searchParams: query }: URL,
    text: string,
  ): RunRequest | undefined {
    const isUpload = query.has('uploadId') || query.has('upload_id');
    const isDelete =
      method === 'DELETE' || (method === 'POST' && (query.has('delete') || query.get('comp') === 'batch'));
    if (isDelete && !isUpload) return { step: 'prune' };
    const isRead = (method === 'HEAD' || method === 'GET') && /\.snap(\?|$)/.test(text);
    return isRead && this.#isCommitted ? { step: 'readback' } : undefined;
  }
}

const UPLOAD_STEPS: Readonly<
  Record<
    Exclude<Protocol, 'vault'>,
    (incoming: IncomingMessage, query: URLSearchParams) => UploadStep | undefined
  >
> = {
  aws: ({ method }, query) => {
    // A small object, such as a manifest, takes only this request.
    if (query.get('x-id') === 'PutObject') return 'commit';
    if (method === 'POST' && query.has('uploads')) return 'open';
    if (method === 'PUT' && query.has('partNumber')) return 'write';
    return method === 'POST' && query.has('uploadId') ? 'commit' : undefined;
  },
  gcp: ({ method, headers }, query) => {
    if (method === 'POST' && query.get('uploadType') === 'resumable') return 'open';
    if (method !== 'PUT') return undefined;
    return headers['content-range']?.endsWith('/*') ? 'write' : 'commit';
  },
  azure: ({ method }, query) => {
    if (method !== 'PUT') return undefined;
    if (query.get('comp') === 'block') return 'write';
    return query.get('comp') === 'blocklist' ? 'commit' : undefined;
  },
};
