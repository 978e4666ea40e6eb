import * as v from 'valibot';
import { DateString } from '../../base/schema.ts';
import { defineKey, type KeyDefinitions, type Values } from '../../configuration/keys/key-definition.ts';
import {
  defineField,
  fieldWithRule,
  OPTIONAL_FLAG,
  OPTIONAL_LIST,
  OPTIONAL_OBJECT,
  OPTIONAL_TEXT,
  optionalField,
} from '../../configuration/keys/objects.ts';

const TimeSchema = v.pipe(DateString, v.regex(/^\d{4}-\d\d-\d\dT/i));

// Unknown fields are rejected, even in the nested objects, because Google would silently ignore a misspelled
// field.
const OptionsSchema = v.strictObject({
  storageClass: defineField(
    OPTIONAL_TEXT,
    "Storage class of snapshots, such as `NEARLINE`. Other objects keep the bucket's default class.",
  ),
  kmsKeyName: defineField(OPTIONAL_TEXT, 'Resource name of the Cloud KMS key that encrypts each object.'),
  userProject: defineField(OPTIONAL_TEXT, 'Project that pays for the requests to a Requester Pays bucket.'),
  // The following options become the metadata of each object.
  acl: defineField(
    OPTIONAL_LIST,
    'ACL of each object, such as `[{"entity": "group-…", "role": "READER"}]`. Not for buckets with ' +
      'uniform bucket-level access.',
  ),
  contentType: defineField(
    OPTIONAL_TEXT,
    '`Content-Type` of each object. Default: `application/octet-stream`.',
  ),
  contexts: defineField(
    optionalField(
      v.strictObject({
        custom: defineField(
          fieldWithRule(
            v.record(v.string(), v.object({ value: v.string() })),
            'an object such as {"team": {"value": "platform"}}',
          ),
          'Your own contexts, by name.',
        ),
      }),
      'an object such as {"custom": {"team": {"value": "platform"}}}',
    ),
    'Object contexts: labels by which you can filter a listing.',
  ),
  customTime: defineField(
    optionalField(TimeSchema, 'a time such as "2030-01-01T00:00:00Z"'),
    'Fixed `Custom-Time` of each object, which lifecycle rules can refer to.',
  ),
  metadata: defineField(OPTIONAL_OBJECT, 'Custom metadata of each object.'),
  // The following options lock snapshots and manifests.
  eventBasedHold: defineField(
    OPTIONAL_FLAG,
    "Lock snapshots and manifests until you release the hold. The bucket's retention period starts then.",
  ),
  retention: defineField(
    optionalField(
      v.strictObject({
        mode: defineField(
          fieldWithRule(v.pipe(v.string(), v.regex(/^(un)?locked$/i)), 'Locked or Unlocked'),
          'Privileged users can shorten or remove an `Unlocked` lock. A `Locked` one can only be extended.',
        ),
        retainUntilTime: defineField(
          fieldWithRule(TimeSchema, 'a time such as "2030-01-01T00:00:00Z"'),
          'When the lock ends. Snapshots taken after that are not locked.',
        ),
      }),
      '{"mode": "Locked" or "Unlocked", "retainUntilTime": "2030-01-01T00:00:00Z"}',
    ),
    'Lock snapshots and manifests until a fixed time. Requires a bucket with object retention.',
  ),
  temporaryHold: defineField(
    OPTIONAL_FLAG,
    "Lock snapshots and manifests until you release the hold. Does not affect the bucket's retention " +
      'period.',
  ),
});

export const GCS_KEYS = {
  bucket: defineKey('text', 'Bucket name.', { required: true, example: '<bucket>' }),
  prefix: defineKey('folder', 'Prefix in the bucket.', { default: '' }),
  credentials_file: defineKey(
    'keyFile',
    'Service account key, or workload identity federation configuration. Default: the identity of the host or pod.',
  ),
  endpoint: defineKey('url', 'URL of Cloud Storage. With `http://`, an emulator without credentials.', {
    default: 'https://storage.googleapis.com',
  }),
  options: defineKey(
    OptionsSchema,
    'Options for each snapshot, such as `{"storageClass": "NEARLINE", "kmsKeyName": "projects/…"}`.',
    { protects: true },
  ),
} as const satisfies KeyDefinitions;

export type GcsSettings = Values<typeof GCS_KEYS>;
