// The driver for Google Cloud Storage. It is called `google_storage` in the configuration and `gcp` in the
// log. Both names come from the Lucretius agent. Google calls each version of an object a *generation*.
//
// - `settings.ts` has the configuration keys.
// - `bucket.ts` sends the requests, with the access tokens from `credentials.ts`.
// - `upload.ts` uploads an object, and chooses its locks, key and storage class.
// - `responses.ts` parses Google's responses.
// - `protection.ts` compares the locks, keys and storage class of an object with the settings.

import { createHash } from 'node:crypto';
import { readBody } from '../../base/async/double-buffer.ts';
import { parse } from '../../base/schema.ts';
import type { Driver, DriverDefinition, DriverDeps, ObjectHistory } from '../../core/storage/contract.ts';
import { headerOf, invalidResponseError } from '../../core/storage/errors.ts';
import { SnapshotError } from '../../errors.ts';
import { requireComplete } from '../require-complete.ts';
import { GcsBucket, OBJECT_FIELDS } from './bucket.ts';
import { GCS_ERRORS } from './errors.ts';
import { createGcsProtection } from './protection.ts';
import { GcsObjectSchema, type Generation, parseDownloadError, toFileStats } from './responses.ts';
import { GCS_KEYS, type GcsSettings } from './settings.ts';
import { commonMetadataOf, uploadToGcs } from './upload.ts';

export const gcs: DriverDefinition<typeof GCS_KEYS> = {
  kind: 'gcp',
  name: 'gcs',
  block: 'google_storage',
  keys: GCS_KEYS,
  hasVersions: true,
  hasConditionalWrites: true,
  location: ({ endpoint, bucket, prefix }) => [new URL(endpoint).origin, bucket, prefix],
  prefix: ({ prefix }) => prefix,
  cloud: { credentialsKey: 'credentials_file', variables: /^GOOGLE_APPLICATION/ },
  errors: GCS_ERRORS,
  advice: { readPermission: 'storage.objects.get' },
  open: openGcs,
};

async function openGcs(settings: GcsSettings, deps: DriverDeps): Promise<Driver> {
  const bucket = await GcsBucket.open(settings, deps);
  const options = settings.options ?? {};

  /**
   * Returns the SDK's handle for an object. If the driver was opened to read deleted objects, the handle is
   * for the object's first version.
   */
  const findFile = async (key: string, signal: AbortSignal) => {
    if (!deps.isDeleted) return bucket.sdkClient(signal).file(key);
    for await (const { name, generation } of bucket.listOriginals(key, signal))
      if (name === key)
        return bucket.sdkClient(signal).file(key, generation === undefined ? {} : { generation });
    throw new SnapshotError('not_found', 'no version found');
  };

  const stat = async (key: string, signal: AbortSignal) => {
    const query = { fields: OBJECT_FIELDS, ...bucket.payerParams };
    const [file] = await (await findFile(key, signal)).getMetadata(query);
    const object = parse(GcsObjectSchema, file, invalidResponseError);
    return { ...toFileStats(object), checksum: object.md5Hash, tag: object.generation };
  };

  return {
    // Calls need no timeout, because our HTTP agent closes stalled connections.
    idleTimeoutMs: Number.POSITIVE_INFINITY,
    canCopy: true,
    protection: createGcsProtection(options, (request, signal) => bucket.send(request, signal)),
    locate: (key) => `gs://${settings.bucket}/${key}`,

    checksum() {
      const md5 = createHash('md5');
      return { update: (chunk) => void md5.update(chunk), value: () => md5.copy().digest('base64') };
    },

    async put(key, source, putOptions, signal) {
      const { copyOf, replaces } = putOptions;
      if (copyOf && replaces) {
        // Google copies the bytes itself, but the source must still be read to its end, because it throws if
        // the snapshot fails its verification.
        for await (const _ of source);
        // Without metadata of its own, the copy would get the storage class of the original.
        const copyOptions = {
          ...commonMetadataOf(options),
          ...bucket.payerParams,
          ...(options.kmsKeyName && { destinationKmsKeyName: options.kmsKeyName }),
        };
        const client = bucket.sdkClient(signal);
        await client.file(copyOf).copy(client.file(key), copyOptions);
        return undefined;
      }
      const now = () => deps.processes.now();
      return await uploadToGcs(bucket, { ...putOptions, key, source, options, now }, signal);
    },

    async *list(prefix, signal) {
      const objects: AsyncIterable<Generation & { readonly history?: ObjectHistory }> = deps.isDeleted
        ? bucket.listOriginals(prefix, signal)
        : bucket.listObjects(prefix, signal);
      for await (const { name, history, ...object } of objects)
        yield { name, ...toFileStats(object), ...history };
    },

    async *read(key, signal) {
      const readOptions = { validation: false, decompress: false, ...bucket.payerParams };
      try {
        const body = (await findFile(key, signal)).createReadStream(readOptions);
        let length: string | undefined;
        body.once('response', (response: unknown) => {
          length = headerOf(response, 'content-length');
        });
        // A proxy can remove the length from a response.
        yield* requireComplete(readBody(body), async () => Number(length ?? (await stat(key, signal)).size));
      } catch (error) {
        throw parseDownloadError(error);
      }
    },

    stat,

    delete: (key, signal) => bucket.sdkClient(signal).file(key).delete(bucket.payerParams),

    close: () => bucket.close(),
  };
}
