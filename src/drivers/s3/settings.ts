import * as v from 'valibot';
import {
  type AgentKeys,
  defineKey,
  type KeyDefinitions,
  type Values,
} from '../../configuration/keys/key-definition.ts';
import {
  defineField,
  LineSchema,
  OPTIONAL_COUNT,
  OPTIONAL_FLAG,
  OPTIONAL_LIST,
  OPTIONAL_TEXT,
  optionalField,
  refusedField,
  toFlag,
} from '../../configuration/keys/objects.ts';

const OPTIONAL_TIME = optionalField(
  v.pipe(
    LineSchema,
    v.check((text) => !Number.isNaN(Date.parse(text))),
  ),
  'a time such as "2030-01-01T00:00:00Z"',
);

const RoleSchema = v.strictObject({
  profile: defineField(
    OPTIONAL_TEXT,
    'Profile in `~/.aws/config` or `~/.aws/credentials` to take the credentials from.',
  ),
  endpoint: defineField(OPTIONAL_TEXT, 'URL of a security token service (STS) other than that of AWS.'),
  // These are the parameters of AssumeRole.
  RoleArn: defineField(
    OPTIONAL_TEXT,
    'ARN of the IAM role to assume. The following keys only apply with this one.',
  ),
  RoleSessionName: defineField(
    OPTIONAL_TEXT,
    'Name of the role session, as shown in CloudTrail. Default: `vault-snapshotd`.',
  ),
  ExternalId: defineField(OPTIONAL_TEXT, "External ID that the role's trust policy requires."),
  SourceIdentity: defineField(
    OPTIONAL_TEXT,
    'Who assumes the role, for CloudTrail and the condition `aws:SourceIdentity`.',
  ),
  Policy: defineField(
    optionalField(v.string(), 'a string with JSON'),
    "Inline session policy that further restricts the role's permissions.",
  ),
  DurationSeconds: defineField(
    OPTIONAL_COUNT,
    "Lifetime of the role's credentials, in seconds. Default on AWS: 3600.",
  ),
  PolicyArns: defineField(
    OPTIONAL_LIST,
    'Managed policies that further restrict the role\'s permissions, such as `[{"arn": "arn:…"}]`.',
  ),
  ProvidedContexts: defineField(
    OPTIONAL_LIST,
    'Trusted context assertions for STS, each with `ProviderArn` and `ContextAssertion`.',
  ),
  Tags: defineField(OPTIONAL_LIST, 'Session tags, such as `[{"Key": "team", "Value": "platform"}]`.'),
  TransitiveTagKeys: defineField(
    OPTIONAL_LIST,
    'Keys of the session tags that carry over to the next role in a role chain.',
  ),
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
  ChecksumAlgorithm: defineField(
    optionalField(v.picklist(['CRC32', 'SHA256', 'off']), 'CRC32, SHA256 or off'),
    'Checksum with which the service verifies uploads. `off` means MD5. Default: `CRC32`, or MD5 if the ' +
      'service rejects that.',
  ),
  ObjectLockMode: defineField(
    optionalField(v.picklist(['GOVERNANCE', 'COMPLIANCE']), 'GOVERNANCE or COMPLIANCE'),
    'Mode of the lock. Privileged users can bypass `GOVERNANCE`, but nobody can bypass `COMPLIANCE`. The ' +
      'mode alone locks nothing: see `s3_object_lock`. Default: `GOVERNANCE`.',
  ),
  StorageClass: defineField(
    OPTIONAL_TEXT,
    'Storage class of snapshots, such as `STANDARD_IA`. Other objects keep the default class.',
  ),
  ServerSideEncryption: defineField(
    OPTIONAL_TEXT,
    'Type of server-side encryption, such as `AES256` (SSE-S3) or `aws:kms` (SSE-KMS).',
  ),
  SSEKMSKeyId: defineField(
    OPTIONAL_TEXT,
    'KMS key that encrypts each object. With it, `ServerSideEncryption` defaults to `aws:kms`.',
  ),
  SSEKMSEncryptionContext: defineField(OPTIONAL_TEXT, 'Encryption context for KMS, as base64-encoded JSON.'),
  // The keys for SSE-C are refused here, in favor of the setting `customer_provided_key`. `s3_options` must
  // not hold a secret, because `check --settings` prints it.
  SSECustomerAlgorithm: REPLACED_BY_CUSTOMER_KEY,
  SSECustomerKey: REPLACED_BY_CUSTOMER_KEY,
  SSECustomerKeyMD5: REPLACED_BY_CUSTOMER_KEY,
  Tagging: defineField(
    OPTIONAL_TEXT,
    'Tags of each object, as a URL query such as `team=platform&env=prod`.',
  ),
  ACL: defineField(OPTIONAL_TEXT, 'Canned ACL of each object, such as `bucket-owner-full-control`.'),
  ChecksumType: defineField(
    optionalField(v.picklist(['COMPOSITE', 'FULL_OBJECT']), 'COMPOSITE or FULL_OBJECT'),
    "Whether the checksum of a multipart upload is a checksum of its parts' checksums, or of the whole " +
      'object.',
  ),
  ContentType: defineField(OPTIONAL_TEXT, '`Content-Type` of each object.'),
  ExpectedBucketOwner: defineField(
    OPTIONAL_TEXT,
    'ID of the AWS account that must own the bucket. Otherwise, S3 denies every request.',
  ),
  GrantFullControl: defineField(
    OPTIONAL_TEXT,
    'Grantees who can read each object, and read and change its ACL, such as `id="…"`.',
  ),
  GrantRead: defineField(OPTIONAL_TEXT, 'Grantees who can read each object and its metadata.'),
  GrantReadACP: defineField(OPTIONAL_TEXT, 'Grantees who can read the ACL of each object.'),
  GrantWriteACP: defineField(OPTIONAL_TEXT, 'Grantees who can change the ACL of each object.'),
  ObjectLockEventHold: defineField(
    OPTIONAL_TEXT,
    '`ON` puts an event hold on snapshots and manifests, which locks them until you release it and its ' +
      'duration has passed.',
  ),
  ObjectLockLegalHoldStatus: defineField(
    OPTIONAL_TEXT,
    '`ON` puts a legal hold on snapshots and manifests, which locks them until you remove it.',
  ),
  ObjectLockRetainUntilDate: defineField(
    OPTIONAL_TIME,
    'Lock snapshots and manifests until this fixed time. `s3_object_lock` overrides it.',
  ),
  RequestPayer: defineField(
    optionalField(v.literal('requester'), '"requester"'),
    'Accept the charges for a Requester Pays bucket.',
  ),
  BucketKeyEnabled: defineField(
    OPTIONAL_FLAG,
    'Use an S3 Bucket Key with SSE-KMS, which saves requests to KMS.',
  ),
  Metadata: defineField(
    optionalField(v.record(v.string(), LineSchema), 'an object of strings'),
    'Custom metadata of each object (`x-amz-meta-*`).',
  ),
  ObjectLockEventHoldDurationDays: defineField(
    OPTIONAL_COUNT,
    'Days for which an object stays locked after its event hold is released.',
  ),
  ObjectLockEventHoldDurationYears: defineField(
    OPTIONAL_COUNT,
    'Years for which an object stays locked after its event hold is released. Set either days or years.',
  ),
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
  secret_access_key: defineKey('secret', 'Secret key that belongs to `access_key_id`.', {
    env: 'SECRET_ACCESS_KEY',
  }),
  session_token: defineKey('secret', 'Session token, if `access_key_id` is temporary.'),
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

/** Whether the bucket is at another service than Amazon S3. */
export function isOtherProvider({ s3_endpoint }: S3Settings): boolean {
  return s3_endpoint !== undefined && !s3_endpoint.includes('amazonaws');
}
