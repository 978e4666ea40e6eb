// The driver for Azure Blob Storage. An upload *stages* its parts as blocks, and then *commits* the list of
// those blocks, which makes the blob visible. The name of each block contains its MD5, so that the checksum
// of a stored blob can be computed without a download.
//
// - `settings.ts` has the configuration keys, and derives the endpoint and the API version from them.
// - `credentials.ts` handles account keys, shared access signatures, connection strings, service
//   principals and managed identities.
// - `protection.ts` compares the locks, keys and access tier of a blob with the settings.

import { createHash, randomBytes } from 'node:crypto';
import type { Readable } from 'node:stream';
import type { BlockBlobClient, ContainerClient, RequestPolicyFactory } from '@azure/storage-blob';
import { readBody } from '../../base/async/double-buffer.ts';
import { createMd5 } from '../../base/digest.ts';
import { fieldOf } from '../../base/fields.ts';
import { guideLink } from '../../base/guide.ts';
import type { Driver, DriverDefinition, DriverDeps } from '../../core/storage/contract.ts';
import { hasLockEnded } from '../../core/storage/protection.ts';
import { lazily } from '../../core/storage/storage.ts';
import { advise } from '../../errors.ts';
import { createSdkAgent } from '../http-agent.ts';
import {
  combinePartChecksums,
  growingSize,
  type Part,
  PartBody,
  PartChecksums,
  sendParts,
} from '../parts.ts';
import {
  accessWithSecret,
  authorizeCopy,
  createClientSecretCredential,
  createIdentityCredential,
} from './credentials.ts';
import { AZURE_ERRORS } from './errors.ts';
import { azureProbeOptions, createAzureProtection } from './protection.ts';
import {
  AZURE_KEYS,
  type AzureSettings,
  apiVersionOf,
  blobEndpointOf,
  findAzureConflicts,
  identifyAccount,
  usesClientSecret,
} from './settings.ts';

/** All clusters share one import, because in the bundle, each `import()` copies all exports of the SDK. */
const importSdk = lazily(() => import('@azure/storage-blob'));

export const azure: DriverDefinition<typeof AZURE_KEYS> = {
  kind: 'azure',
  block: 'azure_storage',
  keys: AZURE_KEYS,
  hasConditionalWrites: true,
  location: (settings) => [identifyAccount(settings), settings.container_name, settings.prefix],
  prefix: ({ prefix }) => prefix,
  findConflicts: findAzureConflicts,
  cloud: {
    credentialsKey: 'account_key',
    variables: /^AZURE_(CLIENT|TENANT)/,
    ownVariables: {
      areUsed: usesClientSecret,
      fix: 'remove it, or set all of AZURE_TENANT_ID, AZURE_CLIENT_ID and AZURE_CLIENT_SECRET for a destination without "account_key" or "options.clientId"',
    },
  },
  errors: AZURE_ERRORS,
  advice: {
    readPermission:
      'Microsoft.Storage/storageAccounts/blobServices/containers/blobs/read ("r" in a shared access signature)',
    undelete: advise`look for deleted blobs and older versions, and undelete them
      (${guideLink('docs/azure.md')})`,
  },
  open: openAzure,
};

const BLOCK_CHECKSUM = { start: createMd5, encoding: 'hex' } as const;

const MD5_HEX_LENGTH = 32;

async function openAzure(settings: AzureSettings, deps: DriverDeps): Promise<Driver> {
  const sdk = await importSdk();
  const { container_name, customer_provided_key: customerKey } = settings;
  const { tier, encryptionScope, clientId, immutabilityPolicy, legalHold, ...commitOptions } =
    settings.options ?? {};
  // The type is only `object`, because the SDK's types are too strict. At runtime, the SDK also accepts a
  // string for a date and a number for a tag.
  const blobOptions: object = commitOptions;
  const currentLocks = (): object => ({
    legalHold,
    ...(immutabilityPolicy &&
      !hasLockEnded(immutabilityPolicy.expiriesOn, deps.processes.now()) && { immutabilityPolicy }),
  });
  const apiVersion = apiVersionOf(settings);
  let cached: { readonly secret: string; readonly client: ContainerClient } | undefined;

  const chooseAccess = async (secret: string) => {
    const url = blobEndpointOf(settings);
    if (secret === '') return { url, credential: await createIdentityCredential(clientId, deps) };
    if (!usesClientSecret(settings)) return accessWithSecret(secret, settings, sdk);
    return { url, credential: await createClientSecretCredential(secret, settings, deps) };
  };

  /**
   * Creates the SDK's client. `secret` is the value of the configuration key `account_key` or `client_secret`. If
   * the secret is empty, the client uses the identity of the host or pod.
   */
  const createContainerClient = async (secret: string) => {
    const { url, credential } = await chooseAccess(secret);
    const options = {
      agent: await createSdkAgent(new URL(url), deps),
      retryOptions: { maxTries: 4, retryDelayInMs: 500 },
      // A redirect could send the credentials to another server.
      redirectOptions: { maxRetries: 0 },
    };
    const pipeline = sdk.newPipeline(credential, options);
    if (apiVersion) pipeline.factories.push(apiVersionPolicy(apiVersion));
    const serviceUrl = overrideSignedVersion(url, settings.api_version);
    return new sdk.BlobServiceClient(serviceUrl, pipeline).getContainerClient(container_name);
  };

  /**
   * Reads the secret each time, and creates a new client if the secret has changed. Uploads in progress keep
   * their client.
   */
  const getContainer = async () => {
    const source = usesClientSecret(settings) ? settings.client_secret : settings.account_key;
    const secret = (await source?.read())?.reveal() ?? '';
    if (cached?.secret !== secret) cached = { secret, client: await createContainerClient(secret) };
    return cached.client;
  };

  const encryptionOptions = async () => {
    if (!customerKey) return encryptionScope ? { encryptionScope } : {};
    const encryptionKey = (await customerKey.read()).reveal();
    const sha256 = createHash('sha256').update(Buffer.from(encryptionKey, 'base64')).digest('base64');
    return {
      customerProvidedKey: {
        encryptionKey,
        encryptionKeySha256: sha256,
        encryptionAlgorithm: 'AES256' as const,
      },
    };
  };

  return {
    // Calls need no timeout, because our HTTP agent closes stalled connections.
    idleTimeoutMs: Number.POSITIVE_INFINITY,
    locate: (key) => `${cached?.client.url.replace(/\?.*/, '') ?? `azure://${container_name}`}/${key}`,
    // A blob with a customer-provided key cannot be copied, because Azure would need that key to read the
    // original.
    canCopy: !customerKey,
    protection: createAzureProtection(settings.options ?? {}, {
      hasCustomerKey: Boolean(customerKey),
      getContainer,
      encryptionOptions,
    }),
    checksum: () => new PartChecksums(BLOCK_CHECKSUM, growingSize),

    async put(key, source, { role, replaces, checksum, file, copyOf, probe }, signal) {
      const client = await getContainer();
      const blob = client.getBlockBlobClient(key);
      const commonOptions = {
        ...(await encryptionOptions()),
        ...azureProbeOptions(probe, settings.options ?? {}),
      };

      // Concurrent uploads to the same blob share one set of staged blocks. So each block's name includes a
      // random ID of its upload, or the uploads could overwrite each other's blocks.
      const uploadId = randomBytes(12).toString('hex');
      const blockIds: string[] = [];
      const sendPart = async (part: Part, abortSignal: AbortSignal) => {
        const { number, offset, length } = part;
        // An empty blob has no blocks.
        if (length === 0) return;
        const sum = (checksum as PartChecksums).of(number);
        // Azure verifies a block's MD5 during the upload, but later only reports the block's name. So the
        // name contains the MD5, from which `stat` computes the blob's checksum. Azure requires all names to
        // have the same length.
        const name = `${sum.toString('hex')}-${String(number).padStart(6, '0')}-${uploadId}`;
        const blockId = Buffer.from(name).toString('base64');
        blockIds[number - 1] = blockId;
        const options = { ...commonOptions, abortSignal };
        if (!copyOf) {
          // The SDK calls this function again if it retries the request.
          const body = () => new PartBody(part);
          await blob.stageBlock(blockId, body, length, { ...options, transactionalContentMD5: sum });
          return;
        }

        // Copy block by block. Copying the whole blob would be asynchronous, and the target would be empty in
        // the meantime.
        const { url, ...access } = await authorizeCopy(
          client.getBlobClient(copyOf),
          apiVersion,
          sdk,
          abortSignal,
        );
        const copyOptions = { ...options, ...access, sourceContentMD5: sum };
        await blob.stageBlockFromURL(blockId, url, offset, length, copyOptions);
      };

      await sendParts({ source, file, sizeOf: growingSize }, sendPart, signal);
      await blob.commitBlockList(blockIds, {
        ...blobOptions,
        // Only snapshots and manifests are locked. Other objects, such as the catalog, are deleted or
        // replaced in every run.
        ...(role !== 'other' && currentLocks()),
        // This must come after the locks. For a probe, it replaces the configured lock with a short lock.
        ...commonOptions,
        abortSignal: signal,
        ...(!replaces && { conditions: { ifNoneMatch: '*' } }),
        // Only snapshots get the access tier, because other objects are read or replaced in every run.
        ...(role === 'snapshot' && tier && { tier }),
      });
    },

    async *list(prefix, abortSignal) {
      const pages = (await getContainer()).listBlobsByHierarchy('/', { prefix, abortSignal });
      for await (const { segment } of pages.byPage({ maxPageSize: deps.pageSize ?? 5_000 }))
        for (const { name, properties } of segment.blobItems)
          yield { name, size: properties.contentLength ?? Number.NaN, modifiedAt: properties.lastModified };
    },

    async *read(key, abortSignal) {
      const blob = (await getContainer()).getBlobClient(key);
      const response = await blob.download(0, undefined, { abortSignal, ...(await encryptionOptions()) });
      yield* readBody(response.readableStreamBody as Readable);
    },

    async stat(key, abortSignal) {
      const blob = (await getContainer()).getBlockBlobClient(key);
      const properties = await blob
        .getProperties({ abortSignal, ...(await encryptionOptions()) })
        .catch(explainBadRequest(blob, abortSignal));
      // In an account with a hierarchical namespace (Data Lake), directories also appear as blobs. A
      // directory is not one of our objects.
      if (properties.metadata?.hdi_isfolder === 'true') return undefined;
      return {
        checksum: await readChecksum(blob, abortSignal),
        size: properties.contentLength ?? Number.NaN,
        modifiedAt: properties.lastModified ?? new Date(Number.NaN),
      };
    },

    delete: async (key, abortSignal) => (await getContainer()).getBlobClient(key).delete({ abortSignal }),
  };
}

/**
 * Returns a policy that sets the API version of each request before it is signed. The SDK has no option for
 * that.
 */
function apiVersionPolicy(version: string): RequestPolicyFactory {
  return {
    create: (next) => ({
      sendRequest(request) {
        request.headers.set('x-ms-version', version);
        return next.sendRequest(request);
      },
    }),
  };
}

/**
 * Adds the API version to a URL with a shared access signature. Otherwise, Azure would use the version of the
 * signature.
 */
function overrideSignedVersion(url: string, version: string | undefined): string {
  return version && new URL(url).searchParams.has('sig') ? `${url}&api-version=${version}` : url;
}

/**
 * Returns an error handler for a HEAD request. The response to a HEAD has no body, and so gives no reason for
 * the status 400. The handler sends a GET request to learn the reason.
 */
function explainBadRequest(blob: BlockBlobClient, abortSignal: AbortSignal) {
  const isBadRequest = (error: unknown) => fieldOf(error, 'statusCode') === 400;
  return async (error: unknown): Promise<never> => {
    if (!isBadRequest(error)) throw error;
    const detailedError = await blob
      .getBlockList('committed', { abortSignal })
      .catch((cause: unknown) => cause);
    throw isBadRequest(detailedError) ? detailedError : error;
  };
}

/**
 * Returns the checksum of a blob, from the MD5s in the names of its blocks. Returns undefined in the archive
 * tier, where Azure does not list the blocks.
 */
async function readChecksum(blob: BlockBlobClient, abortSignal: AbortSignal): Promise<string | undefined> {
  try {
    const { committedBlocks = [] } = await blob.getBlockList('committed', { abortSignal });
    const sums = committedBlocks.map(({ name }) => Buffer.from(atob(name).slice(0, MD5_HEX_LENGTH), 'hex'));
    return combinePartChecksums(sums, BLOCK_CHECKSUM);
  } catch (error) {
    if (fieldOf(error, 'code') === 'BlobArchived') return undefined;
    throw error;
  }
}
