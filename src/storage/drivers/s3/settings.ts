import * as v from 'valibot';
import {
  type AgentKeys,
  defineKey,
  type KeyDefinitions,
  type Values,
} from '../../../configuration/keys/key-definition.ts';
import {
  LineSchema,
  OPTIONAL_COUNT,
  OPTIONAL_FLAG,
  OPTIONAL_LIST,
  OPTIONAL_TEXT,
  optionalField,
  refusedField,
  toFlag,
} from '../../../configuration/keys/objects.ts';

const OPTIONAL_TIME = optionalField(
  v.pipe(
    LineSchema,
    v.check((text) => !Number.isNaN(Date.parse(text))),
  ),
  'a time such as "2030-01-01T00:00:00Z"',
);

const RoleSchema = v.strictObject({
  profile: OPTIONAL_TEXT,
  /** The URL of a security token service (STS) other than that of AWS. */
  endpoint: OPTIONAL_TEXT,
  // These are the parameters of AssumeRole.
  RoleArn: OPTIONAL_TEXT,
  RoleSessionName: OPTIONAL_TEXT,
  ExternalId: OPTIONAL_TEXT,
  SourceIdentity: OPTIONAL_TEXT,
  SerialNumber: OPTIONAL_TEXT,
  TokenCode: OPTIONAL_TEXT,
  Policy: optionalField(v.string(), 'a string with JSON'),
  DurationSeconds: OPTIONAL_COUNT,
  PolicyArns: OPTIONAL_LIST,
  ProvidedContexts: OPTIONAL_LIST,
  Tags: OPTIONAL_LIST,
  TransitiveTagKeys: OPTIONAL_LIST,
});

const REPLACED_BY_CUSTOMER_KEY = refusedField(
  'replaced with the secret "customer_provided_key" of the destination',
);

/**
 * `s3_options` has the parameters of CreateMultipartUpload, except for those that are meant for web browsers
 * and caches. `RequestPayer` and `ExpectedBucketOwner` are also sent with all other requests, and
 * `ChecksumType` also with CompleteMultipartUpload.
 */
const OptionsSchema = v.strictObject({
  // AWS has more algorithms, such as CRC32C, but the driver can only compute CRC32 and SHA256.
  ChecksumAlgorithm: optionalField(v.picklist(['CRC32', 'SHA256', 'off']), 'CRC32, SHA256 or off'),
  ObjectLockMode: optionalField(v.picklist(['GOVERNANCE', 'COMPLIANCE']), 'GOVERNANCE or COMPLIANCE'),
  StorageClass: OPTIONAL_TEXT,
  ServerSideEncryption: OPTIONAL_TEXT,
  SSEKMSKeyId: OPTIONAL_TEXT,
  SSEKMSEncryptionContext: OPTIONAL_TEXT,
  // The keys for SSE-C are refused here, in favor of the setting `customer_provided_key`. `s3_options` must
  // not hold a secret, because `check --settings` prints it.
  SSECustomerAlgorithm: REPLACED_BY_CUSTOMER_KEY,
  SSECustomerKey: REPLACED_BY_CUSTOMER_KEY,
  SSECustomerKeyMD5: REPLACED_BY_CUSTOMER_KEY,
  Tagging: OPTIONAL_TEXT,
  ACL: OPTIONAL_TEXT,
  ChecksumType: optionalField(v.picklist(['COMPOSITE', 'FULL_OBJECT']), 'COMPOSITE or FULL_OBJECT'),
  ContentType: OPTIONAL_TEXT,
  ExpectedBucketOwner: OPTIONAL_TEXT,
  GrantFullControl: OPTIONAL_TEXT,
  GrantRead: OPTIONAL_TEXT,
  GrantReadACP: OPTIONAL_TEXT,
  GrantWriteACP: OPTIONAL_TEXT,
  ObjectLockEventHold: OPTIONAL_TEXT,
  ObjectLockLegalHoldStatus: OPTIONAL_TEXT,
  ObjectLockRetainUntilDate: OPTIONAL_TIME,
  RequestPayer: optionalField(v.literal('requester'), '"requester"'),
  BucketKeyEnabled: OPTIONAL_FLAG,
  Metadata: optionalField(v.record(v.string(), LineSchema), 'an object of strings'),
  ObjectLockEventHoldDurationDays: OPTIONAL_COUNT,
  ObjectLockEventHoldDurationYears: OPTIONAL_COUNT,
});

export const S3_KEYS = {
  s3_bucket: defineKey('text', 'Bucket name.', { required: true, example: '<bucket>' }),
  s3_region: defineKey('text', 'AWS region. Not needed for other S3-compatible services.', {
    env: ['AWS_REGION', 'AWS_DEFAULT_REGION'],
  }),
  s3_endpoint: defineKey('text', 'URL of an S3-compatible service other than AWS.', {
    env: ['AWS_ENDPOINT_URL_S3', 'AWS_ENDPOINT_URL'],
  }),
  s3_key_prefix: defineKey('folder', 'Prefix in the bucket.', { default: 'raft_snapshots' }),
  access_key_id: defineKey(
    'secret',
    'Static credentials. Default: the credentials of the host, pod or profile.',
  ),
  secret_access_key: defineKey('secret', 'See `access_key_id`.', { env: 'SECRET_ACCESS_KEY' }),
  session_token: defineKey('secret', 'Only for temporary credentials.'),
  s3_role: defineKey(
    RoleSchema,
    'Role to assume: `{"RoleArn": "arn:…", "ExternalId": "…"}`, or `{"profile": "backup"}` from `~/.aws/config`.',
  ),
  s3_force_path_style: defineKey(
    'flag',
    'Whether to use path-style URLs. Default: only if the service at `s3_endpoint` needs them.',
  ),
  s3_static_snapshot_name: defineKey('name', 'Fixed name: keeps only the latest snapshot.'),
  s3_object_lock: defineKey('duration', 'How long to lock snapshots. Requires a bucket with Object Lock.', {
    protects: true,
  }),
  customer_provided_key: defineKey(
    'secret',
    'Encryption key for each request (SSE-C). The service does not store it: if you lose the key, ' +
      'you lose the snapshots.',
    { protects: true },
  ),
  s3_options: defineKey(
    OptionsSchema,
    'Options for each object, such as `{"StorageClass": "STANDARD_IA", "SSEKMSKeyId": "…"}`.',
    { protects: true },
  ),
} as const satisfies KeyDefinitions;

export const S3_AGENT_KEYS: AgentKeys = {
  // Only an explicit false turns encryption off, so that encryption stays on with a value such as "yes".
  s3_server_side_encryption: (isOn) =>
    toFlag(isOn) === false ? {} : { 's3_options.ServerSideEncryption': 'AES256' },
  // This key is from a fork of the Lucretius agent. It adds `http://` to an endpoint without a scheme.
  s3_disable_ssl: (isPlain, { s3_endpoint: endpoint }) =>
    toFlag(isPlain) === true && endpoint
      ? { s3_endpoint: String(endpoint).replace(/^(?!.*:\/\/)/, 'http://') }
      : {},
};

export type S3Settings = Values<typeof S3_KEYS>;
export type S3Options = v.InferOutput<typeof OptionsSchema>;
