// Connects to an S3 service: finds its endpoint, region and credentials, and sends the requests.

import { isIP } from 'node:net';
import type { S3Client, S3ClientConfig } from '@aws-sdk/client-s3';
import { proxyFor } from '../../base/http/proxy.ts';
import { NO_LOG } from '../../base/log.ts';
import type { DriverDeps } from '../../core/storage/contract.ts';
import { lazily } from '../../core/storage/storage.ts';
import { advise, quotedCommand, SnapshotError } from '../../errors.ts';
import { createSdkAgent } from '../http-agent.ts';
import { withLoginTimeout } from '../login-timeout.ts';
import { type AddressingStyle, detectStyle } from './addressing.ts';
import { hasName, OTHER_PROVIDER_ERRORS, regionNamedIn, S3_ERRORS, s3StatusOf } from './errors.ts';
import { isOtherProvider, type S3Settings } from './settings.ts';

type Sdk = typeof import('@aws-sdk/client-s3');
type CreateClient = (region: string | undefined, style: AddressingStyle) => Promise<S3Client>;
type S3Request<Output> = (client: S3Client) => Promise<Output>;

export type LockType = 'lock' | 'legal hold';

export interface ObjectAddress {
  readonly Key: string;
  readonly VersionId?: string | undefined;
}

/** The number of clients is limited, because a malicious server could name a new region in each response. */
const MAX_REGIONS = 8;

/** All clusters share one import, because in the bundle, each `import()` copies all exports of the SDK. */
const importSdk = lazily(() => import('@aws-sdk/client-s3'));

export class BucketClient {
  readonly sdk: Sdk;
  /** The URL in `s3_endpoint`. It is undefined for AWS itself. */
  readonly endpoint: URL | undefined;
  /** Every request needs these parameters. */
  readonly address;
  readonly #settings: S3Settings;
  readonly #deps: DriverDeps;
  readonly #createClient: CreateClient;
  /**
   * There is one SDK client for each style and region. Each client has its own connections, because the host
   * of AWS depends on the region.
   */
  readonly #clients = new Map<string, Promise<S3Client>>();
  readonly #closing = new AbortController();
  #region = '';
  /** Without `s3_endpoint`, the SDK uses the `endpoint_url` in the AWS configuration file. */
  #profileEndpoint: URL | undefined;
  /**
   * Whether requests name the bucket in the host or in the path. If the settings do not decide that, the
   * style is detected, and this field stays undefined until a request has worked with the detected style.
   */
  #style: AddressingStyle | undefined;
  /** The detection of the URL style that is in progress, which concurrent requests share. */
  #styleDetection: Promise<AddressingStyle> | undefined;

  private constructor(sdk: Sdk, createClient: CreateClient, settings: S3Settings, deps: DriverDeps) {
    const { s3_bucket: Bucket, s3_endpoint: endpoint, s3_options: options } = settings;
    const { RequestPayer, ExpectedBucketOwner } = options ?? {};
    this.sdk = sdk;
    this.endpoint = endpoint === undefined ? undefined : parseEndpoint(endpoint);
    this.address = { Bucket, RequestPayer, ExpectedBucketOwner };
    this.#settings = settings;
    this.#deps = deps;
    this.#createClient = createClient;
    this.#style = configuredStyle(settings, this.endpoint);
  }

  /** Imports the SDK and determines the region, but sends no request to the bucket. */
  static async open(settings: S3Settings, deps: DriverDeps): Promise<BucketClient> {
    const sdk = await importSdk();
    const credentials = await createCredentialProvider(settings, deps);
    const createClient: CreateClient = async (region, style) => {
      const config = await configureClient(region, settings, deps);
      return new sdk.S3Client({ ...config, forcePathStyle: style === 'path', credentials });
    };

    const bucket = new BucketClient(sdk, createClient, settings, deps);
    const style = bucket.#style ?? 'host';
    const client = await createClient(initialRegion(settings), style);
    bucket.#region = await client.config.region().catch(() => {
      const message = `unknown region of bucket "${settings.s3_bucket}"`;
      throw new SnapshotError('storage_misconfigured', message, { advice: 'set "s3_region" or AWS_REGION' });
    });

    const profileEndpoint = bucket.endpoint ? undefined : await client.config.serviceConfiguredEndpoint?.();
    if (profileEndpoint) bucket.#profileEndpoint = parseEndpoint(profileEndpoint);
    bucket.#clients.set(`${style} ${bucket.#region}`, Promise.resolve(client));
    return bucket;
  }

  get region(): string {
    return this.#region;
  }

  /** Whether nobody can read or change a request on its way, because it uses TLS or stays on this host. */
  get isConnectionSecure(): boolean {
    const endpoint = this.endpoint ?? this.#profileEndpoint;
    if (endpoint?.protocol !== 'http:') return true;
    const isLoopback = /^(127\.[\d.]+|localhost|\[::1\])$/.test(endpoint.hostname);
    return isLoopback && proxyFor(endpoint, this.#deps.env) === undefined;
  }

  /** This is false while the style is unknown, because the host `BUCKET.ENDPOINT` might not exist. */
  get isHostStyle(): boolean {
    return this.#style === 'host';
  }

  async send<Output>(request: S3Request<Output>): Promise<Output> {
    if (this.#style || !this.endpoint) return await this.#sendInStyle(this.#style ?? 'host', request);
    const style = await this.#detectStyle(this.endpoint);
    try {
      const output = await this.#sendInStyle(style, request);
      this.#keepStyle(style);
      return output;
    } catch (error) {
      // "Not found" confirms path style, which a listing has already shown to work. It does not confirm host
      // style, because a service that ignores the host can cause the same error.
      if (style === 'path' && hasName(error, 'NoSuchKey', 'NotFound')) this.#keepStyle(style);
      throw error;
    }
  }

  /**
   * Returns the parameters for encryption with a customer-provided key (SSE-C), if such a key is configured.
   * Every request for the data or the properties of an object needs them.
   */
  async customerKey() {
    const source = this.#settings.customer_provided_key;
    if (!source) return undefined;
    if (!this.isConnectionSecure)
      throw new SnapshotError('storage_misconfigured', 'customer_provided_key: cannot be sent without TLS', {
        advice: 'use https in "s3_endpoint"',
      });
    const SSECustomerKey = (await source.read()).reveal();
    if (!/^[A-Za-z0-9+/]{43}=$/.test(SSECustomerKey))
      throw new SnapshotError('storage_misconfigured', 'customer_provided_key: must be 32 bytes in base64', {
        advice: advise`correct it, or create a new key with ${quotedCommand('openssl rand -base64 32')}`,
      });
    // The SDK adds the MD5 of the key.
    return { SSECustomerAlgorithm: 'AES256', SSECustomerKey };
  }

  /**
   * Whether an object has a lock, or a legal hold. This rejects if the permission to read the lock or hold is
   * missing, whereas a HEAD request would just leave it out.
   */
  async hasLock(type: LockType, object: ObjectAddress, abortSignal: AbortSignal): Promise<boolean> {
    const input = { ...this.address, ...object };
    if (type === 'legal hold') {
      const { LegalHold } = await this.send((client) =>
        client.send(new this.sdk.GetObjectLegalHoldCommand(input), { abortSignal }),
      );
      return LegalHold?.Status === 'ON';
    }
    const { Retention } = await this.send((client) =>
      client.send(new this.sdk.GetObjectRetentionCommand(input), { abortSignal }),
    );
    return Retention?.RetainUntilDate !== undefined;
  }

  close(): void {
    this.#closing.abort();
    for (const clientPromise of this.#clients.values())
      clientPromise.then((client) => client.destroy()).catch(() => undefined);
  }

  #detectStyle(endpoint: URL): Promise<AddressingStyle> {
    const query = { ...this.address, Prefix: this.#settings.s3_key_prefix, MaxKeys: 1 };
    const options = { abortSignal: this.#closing.signal };
    const list = (style: AddressingStyle) =>
      this.#sendInStyle(style, (client) => client.send(new this.sdk.ListObjectsV2Command(query), options));
    this.#styleDetection ??= detectStyle(query.Bucket, endpoint, list).finally(() => {
      this.#styleDetection = undefined;
    });
    return this.#styleDetection;
  }

  #keepStyle(style: AddressingStyle): void {
    // A concurrent request might already have confirmed a style.
    if (this.#style) return;
    this.#style = style;
    const host = `${this.address.Bucket}.${this.endpoint?.hostname}`;
    if (style === 'path')
      this.#deps.onAdapted?.(`the bucket is not available at ${host}, using path-style URLs instead`);
  }

  async #sendInStyle<Output>(style: AddressingStyle, request: S3Request<Output>): Promise<Output> {
    const region = this.#region;
    try {
      return await request(await this.#clientFor(region, style));
    } catch (error) {
      const namedRegion = regionNamedIn(error);
      if (namedRegion === undefined || namedRegion === region) throw error;
      if (this.#clients.size >= MAX_REGIONS && !this.#clients.has(`${style} ${namedRegion}`)) throw error;
      return await this.#tryRegion(namedRegion, style, request);
    }
  }

  /**
   * Sends a request to another region. Later requests use that region only if the service accepts this
   * request.
   */
  async #tryRegion<Output>(
    region: string,
    style: AddressingStyle,
    request: S3Request<Output>,
  ): Promise<Output> {
    try {
      const output = await request(await this.#clientFor(region, style));
      this.#keepRegion(region);
      return output;
    } catch (error) {
      // "Not found" also shows that the service has accepted the request in this region.
      if (hasName(error, 'NoSuchKey', 'NotFound')) this.#keepRegion(region);
      if (s3StatusOf(error) !== 301 && s3StatusOf(error) !== 307) throw error;
      throw new SnapshotError('storage_misconfigured', `the bucket is in the region "${region}"`, {
        advice: `set "s3_region" to "${region}". If you use "s3_endpoint", set it to the URL of that region`,
      });
    }
  }

  #keepRegion(region: string): void {
    // A concurrent request might already have switched to this region.
    if (region === this.#region) return;
    this.#deps.onAdapted?.(`the bucket is in the region "${region}", using it instead of "${this.#region}"`);
    this.#region = region;
  }

  #clientFor(region: string, style: AddressingStyle): Promise<S3Client> {
    const key = `${style} ${region}`;
    const client =
      this.#clients.get(key) ??
      this.#createClient(region, style).catch((error: unknown) => {
        this.#clients.delete(key);
        throw error;
      });
    this.#clients.set(key, client);
    return client;
  }
}

function parseEndpoint(endpoint: string): URL {
  return new URL(endpoint.includes('://') ? endpoint : `https://${endpoint}`);
}

function configuredStyle(settings: S3Settings, endpoint: URL | undefined): AddressingStyle | undefined {
  if (settings.s3_force_path_style !== undefined) return settings.s3_force_path_style ? 'path' : 'host';
  if (!endpoint) return 'host';
  return isIP(endpoint.hostname.replace(/^\[|\]$/g, '')) ? 'path' : undefined;
}

/**
 * Returns the region for the first request, or undefined to let the SDK look it up. Most services other than
 * AWS ignore the region, but a request cannot be signed without a region.
 */
function initialRegion({ s3_region, s3_endpoint, s3_role }: S3Settings): string | undefined {
  return s3_region ?? (s3_endpoint !== undefined && !s3_role?.profile ? 'us-east-1' : undefined);
}

async function configureClient(
  region: string | undefined,
  settings: S3Settings,
  deps: DriverDeps,
): Promise<S3ClientConfig> {
  return {
    ...(await connectionConfigFor('s3', { endpoint: settings.s3_endpoint, region }, settings, deps)),
    // The SDK retries a part for up to three seconds, so that a short outage does not restart the whole
    // upload.
    maxAttempts: 6,
    // By default, the SDK waits for "100 Continue", which some services never send.
    expectContinueHeader: false,
    // Turn off the SDK's automatic checksums. The uploader adds its own checksum to each part, and no other
    // request needs a checksum.
    requestChecksumCalculation: 'WHEN_REQUIRED',
    responseChecksumValidation: 'WHEN_REQUIRED',
  };
}

async function connectionConfigFor(
  service: string,
  { endpoint, region }: { readonly endpoint: string | undefined; readonly region: string | undefined },
  settings: S3Settings,
  deps: DriverDeps,
) {
  const { profile } = settings.s3_role ?? {};
  const url = parseEndpoint(endpoint ?? `${service}.${region ?? 'us-east-1'}.amazonaws.com`);
  const caCert = deps.caCert ?? (deps.env.AWS_CA_BUNDLE || undefined);
  const agent = await createSdkAgent(url, { ...deps, caCert });
  return {
    requestHandler: url.protocol === 'http:' ? { httpAgent: agent } : { httpsAgent: agent },
    // Without a logger, the SDK prints warnings to stderr and logs whole requests.
    logger: NO_LOG,
    ...(endpoint !== undefined && { endpoint: url.href }),
    ...(region && { region }),
    ...(profile && { profile }),
  };
}

/**
 * Returns a function that resolves with credentials. It uses the configured access key, or else the
 * credentials that the SDK finds on this host. If a role is configured, the function uses those credentials
 * to assume the role.
 */
async function createCredentialProvider(settings: S3Settings, deps: DriverDeps) {
  const { profile, endpoint, RoleArn, ...roleOptions } = settings.s3_role ?? {};
  // The type is only `object`, so that the SDK's stricter types accept these options. AWS validates their
  // nested lists itself.
  const params: object = roleOptions;
  const staticProvider = staticCredentialProvider(settings);
  if (staticProvider && !RoleArn) return staticProvider;

  const { fromNodeProviderChain, fromTemporaryCredentials } = await import('@aws-sdk/credential-providers');
  const clientConfig = await connectionConfigFor(
    'sts',
    { endpoint, region: initialRegion(settings) },
    settings,
    deps,
  );
  const assumeRoleOptions = {
    params: { RoleArn, RoleSessionName: 'vault-snapshotd', ...params },
    ...(staticProvider && { masterCredentials: staticProvider }),
  };
  const createProvider = () => {
    if (RoleArn) return fromTemporaryCredentials({ ...assumeRoleOptions, clientConfig });
    return fromNodeProviderChain({ ...(profile && { profile }), clientConfig });
  };
  return withLoginTimeout(
    createProvider,
    deps.idleMs,
    isOtherProvider(settings) ? OTHER_PROVIDER_ERRORS : S3_ERRORS,
  );
}

/**
 * Returns a function that reads the configured credentials, or undefined if there are none. If only the
 * access key ID or only the secret key is set, it is ignored, as in the Lucretius agent.
 */
function staticCredentialProvider({ access_key_id, secret_access_key, session_token }: S3Settings) {
  if (!access_key_id || !secret_access_key) return undefined;
  return async () => ({
    accessKeyId: (await access_key_id.read()).reveal(),
    secretAccessKey: (await secret_access_key.read()).reveal(),
    ...(session_token && { sessionToken: (await session_token.read()).reveal() }),
    // An expiration in the past makes the SDK call this function before each request, so that a rotated
    // secret is used immediately.
    expiration: new Date(0),
  });
}
