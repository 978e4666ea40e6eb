// Checks that Google Cloud Storage applies the configured locks, holds, encryption keys and storage classes.

import * as v from 'valibot';
import { DateString, type Parsed, parse } from '../../base/schema.ts';
import { invalidResponseError } from '../../core/storage/errors.ts';
import {
  type BucketProtection,
  compareClass,
  compareHold,
  compareLock,
  type Evidence,
  IGNORED_KEY_EVIDENCE,
  INVENTED_KEY,
  isStrictMode,
  OTHER_KEY_EVIDENCE,
  type ProbeVariant,
  type Safeguard,
  type VersionedKey,
} from '../../core/storage/protection.ts';

interface GcsSafeguardOptions {
  readonly storageClass?: string | undefined;
  readonly kmsKeyName?: string | undefined;
  readonly eventBasedHold?: boolean | undefined;
  readonly temporaryHold?: boolean | undefined;
  readonly retention?: { readonly mode: string; readonly retainUntilTime: string } | undefined;
}

export interface GcsRequest {
  readonly method: 'GET' | 'PATCH' | 'DELETE';
  /** The key of the object. Without one, the request is about all objects of the bucket. */
  readonly key?: string;
  readonly params: Readonly<Record<string, string>>;
  readonly data?: object;
}

type Send = (request: GcsRequest, signal: AbortSignal) => Promise<unknown>;

/** A generation is a large number, so it is kept as a string. */
export const GenerationSchema = v.optional(v.pipe(v.union([v.string(), v.number()]), v.transform(String)));

const MetadataSchema = v.object({
  generation: GenerationSchema,
  storageClass: v.optional(v.string()),
  kmsKeyName: v.optional(v.string()),
  eventBasedHold: v.nullish(v.boolean(), false),
  temporaryHold: v.nullish(v.boolean(), false),
  retention: v.nullish(
    v.object({ mode: v.optional(v.string()), retainUntilTime: v.optional(DateString) }),
    {},
  ),
  /** This is when the object's last lock ends, including the retention policy of the bucket. */
  retentionExpirationTime: v.optional(DateString),
});
type Metadata = Parsed<typeof MetadataSchema>;

const VersionsSchema = v.object({
  items: v.nullish(
    v.array(
      v.object({
        name: v.string(),
        generation: GenerationSchema,
        timeCreated: DateString,
        timeDeleted: v.optional(v.string()),
      }),
    ),
    [],
  ),
});

export function createGcsProtection(options: GcsSafeguardOptions, send: Send): BucketProtection {
  const safeguards = listSafeguards(options);
  const addressOf = ({ key, version }: VersionedKey) => ({
    key,
    params: version === undefined ? {} : { generation: version },
  });

  return {
    safeguards,

    async inspect(key, minLockEnd, signal) {
      const response = await send({ method: 'GET', key, params: {} }, signal);
      const metadata = parse(MetadataSchema, response, invalidResponseError);
      return {
        version: metadata.generation,
        lockedUntil: metadata.retentionExpirationTime ?? metadata.retention.retainUntilTime,
        isHeld: metadata.eventBasedHold || metadata.temporaryHold,
        findings: safeguards.map((safeguard) => ({
          ...safeguard,
          ...compareSafeguard(safeguard, metadata, minLockEnd),
        })),
      };
    },

    async listVersions(prefix, signal) {
      const response = await send({ method: 'GET', params: { prefix, versions: 'true' } }, signal);
      return parse(VersionsSchema, response, invalidResponseError).items.map((item) => ({
        name: item.name,
        version: item.generation,
        modifiedAt: item.timeCreated,
        // fake-gcs-server is an emulator that sends the year 1 as `timeDeleted` of a current version, instead
        // of leaving the field out.
        state: Date.parse(item.timeDeleted ?? '') > 0 ? 'noncurrent' : 'current',
      }));
    },

    deleteVersion: (object, signal) => send({ method: 'DELETE', ...addressOf(object) }, signal),

    releaseHolds(object, signal) {
      const data = { eventBasedHold: false, temporaryHold: false };
      return send({ method: 'PATCH', ...addressOf(object), data }, signal);
    },

    // This driver does not implement these three tests, which the result `false` tells the caller.
    bypassLock: async () => false,
    readWithoutKey: async () => false,
    startAndAbortUpload: async () => false,
  };
}

export function gcsProbeOptions(
  probe: ProbeVariant | undefined,
  { retention, kmsKeyName }: GcsSafeguardOptions,
): Pick<GcsSafeguardOptions, 'kmsKeyName' | 'retention'> {
  if (probe?.type === 'invented key')
    return { kmsKeyName: withoutVersion(kmsKeyName).replace(/[^/]*$/, INVENTED_KEY) };
  if (!probe || !retention) return {};
  const { lockedUntil: retainUntilTime } = probe;
  return { retention: retainUntilTime === undefined ? undefined : { ...retention, retainUntilTime } };
}

function listSafeguards(options: GcsSafeguardOptions): Safeguard[] {
  const { retention, eventBasedHold, temporaryHold, kmsKeyName, storageClass } = options;
  const safeguards: Safeguard[] = [];
  if (retention) {
    const { mode: value, retainUntilTime: endsAt } = retention;
    const caveat = isStrictMode(value)
      ? undefined
      : 'anyone with storage.objects.overrideUnlockedRetention can remove it: set "mode" to "Locked"';
    safeguards.push({ setting: 'options.retention', type: 'lock', value, endsAt, caveat });
  }
  if (eventBasedHold)
    safeguards.push({ setting: 'options.eventBasedHold', type: 'hold', value: 'event-based' });
  if (temporaryHold) safeguards.push({ setting: 'options.temporaryHold', type: 'hold', value: 'temporary' });
  if (kmsKeyName) safeguards.push({ setting: 'options.kmsKeyName', type: 'named key', value: kmsKeyName });
  if (storageClass) safeguards.push({ setting: 'options.storageClass', type: 'class', value: storageClass });
  return safeguards;
}

function compareSafeguard(safeguard: Safeguard, metadata: Metadata, minLockEnd: Date): Evidence {
  const { type, value } = safeguard;
  if (type === 'lock') {
    const { mode, retainUntilTime } = metadata.retention;
    const until = retainUntilTime === undefined ? undefined : new Date(retainUntilTime);
    return compareLock(safeguard, { mode, until }, minLockEnd);
  }
  if (type === 'hold')
    return compareHold(value === 'temporary' ? metadata.temporaryHold : metadata.eventBasedHold);
  if (type === 'class') return compareClass(safeguard, metadata.storageClass, 'STANDARD');

  const { kmsKeyName: reportedKey } = metadata;
  if (!reportedKey) return IGNORED_KEY_EVIDENCE;
  if (withoutProject(reportedKey) !== withoutProject(value)) return { ...OTHER_KEY_EVIDENCE, reportedKey };
  return { state: 'reported', detail: `encrypted with the KMS key ${reportedKey}`, reportedKey };
}

/**
 * Removes the version from the name of a KMS key. When Google reports the key of an object, it appends the
 * key version that it has used.
 */
function withoutVersion(keyName = ''): string {
  return keyName.replace(/\/cryptoKeyVersions\/[^/]*$/, '');
}

/**
 * Removes the project and the version from the name of a KMS key. A project can be written as its name or its
 * number, so the same key can appear with two different projects.
 */
function withoutProject(keyName: string): string {
  return withoutVersion(keyName).replace(/^projects\/[^/]+\//, '');
}
