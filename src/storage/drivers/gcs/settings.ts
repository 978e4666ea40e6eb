import * as v from 'valibot';
import { DateString } from '../../../base/schema.ts';
import { defineKey, type KeyDefinitions, type Values } from '../../../configuration/keys/key-definition.ts';
import {
  OPTIONAL_FLAG,
  OPTIONAL_LIST,
  OPTIONAL_OBJECT,
  OPTIONAL_TEXT,
  optionalField,
} from '../../../configuration/keys/objects.ts';

const TimeSchema = v.pipe(DateString, v.regex(/^\d{4}-\d\d-\d\dT/i));

// Unknown fields are rejected, even in the nested objects, because Google would silently ignore a misspelled
// field.
const OptionsSchema = v.strictObject({
  storageClass: OPTIONAL_TEXT,
  kmsKeyName: OPTIONAL_TEXT,
  userProject: OPTIONAL_TEXT,
  // The following options become the metadata of each object.
  acl: OPTIONAL_LIST,
  contentType: OPTIONAL_TEXT,
  contexts: optionalField(
    v.strictObject({ custom: v.record(v.string(), v.object({ value: v.string() })) }),
    'an object such as {"custom": {"team": {"value": "platform"}}}',
  ),
  customTime: optionalField(TimeSchema, 'a time such as "2030-01-01T00:00:00Z"'),
  metadata: OPTIONAL_OBJECT,
  // The following options lock snapshots and manifests.
  eventBasedHold: OPTIONAL_FLAG,
  retention: optionalField(
    v.strictObject({ mode: v.pipe(v.string(), v.regex(/^(un)?locked$/i)), retainUntilTime: TimeSchema }),
    '{"mode": "Locked" or "Unlocked", "retainUntilTime": "2030-01-01T00:00:00Z"}',
  ),
  temporaryHold: OPTIONAL_FLAG,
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
