import * as v from 'valibot';
import { DateString } from '../../base/schema.ts';
import {
  defineKey,
  type KeyConflict,
  type KeyDefinitions,
  type Values,
} from '../../configuration/keys/key-definition.ts';
import {
  defineField,
  fieldWithRule,
  OPTIONAL_FLAG,
  OPTIONAL_TEXT,
  optionalField,
} from '../../configuration/keys/objects.ts';

// Unknown fields are rejected, even in the nested objects, because the SDK would silently drop a misspelled
// field.
const OptionsSchema = v.strictObject({
  tier: defineField(
    optionalField(
      v.pipe(v.string(), v.regex(/^(hot|cool|cold|archive|smart)$/i)),
      'Hot, Cool, Cold, Archive or Smart',
    ),
    "Access tier of snapshots. Other blobs keep the account's default tier.",
  ),
  encryptionScope: defineField(
    OPTIONAL_TEXT,
    'Encryption scope whose key encrypts each blob. Has no effect with `customer_provided_key`.',
  ),
  clientId: defineField(
    OPTIONAL_TEXT,
    'Client ID that selects one of several managed identities. Has no effect with `account_key`.',
  ),
  // The following options are passed to the SDK with the request that completes an upload.
  blobHTTPHeaders: defineField(
    optionalField(
      v.strictObject({ blobContentType: defineField(OPTIONAL_TEXT, '`Content-Type` of each blob.') }),
      'an object such as {"blobContentType": "application/gzip"}',
    ),
    'HTTP headers that Azure stores with each blob.',
  ),
  metadata: defineField(
    optionalField(v.record(v.string(), v.string()), 'an object of strings'),
    'Custom metadata of each blob.',
  ),
  tags: defineField(
    optionalField(
      v.record(v.string(), v.union([v.string(), v.number(), v.boolean()])),
      'an object of strings',
    ),
    'Index tags of each blob, which lifecycle rules can filter by.',
  ),
  // The following options lock snapshots and manifests. `expiriesOn` is not our typo: the SDK spells it that
  // way.
  immutabilityPolicy: defineField(
    optionalField(
      v.strictObject({
        expiriesOn: defineField(
          fieldWithRule(DateString, 'a time such as "2030-01-01T00:00:00Z"'),
          "When the lock ends. Snapshots taken after that are not locked. The spelling is that of Azure's SDK.",
        ),
        policyMode: defineField(
          optionalField(v.pipe(v.string(), v.regex(/^(un)?locked$/i)), 'Locked or Unlocked'),
          'An `Unlocked` policy can be shortened or removed. A `Locked` one can only be extended. Default: ' +
            '`Unlocked`.',
        ),
      }),
      '{"expiriesOn": "2030-01-01T00:00:00Z", "policyMode": "Locked" or "Unlocked"}',
    ),
    'Lock snapshots and manifests until a fixed time. Requires a container with version-level ' +
      'immutability.',
  ),
  legalHold: defineField(
    OPTIONAL_FLAG,
    'Lock snapshots and manifests until you clear the hold. Requires a container with version-level ' +
      'immutability.',
  ),
});

/**
 * This API version has everything that the driver needs. By default, the SDK would ask for the latest
 * version, which some storage accounts only support months after its release.
 */
const DEFAULT_API_VERSION = '2023-11-03';
/** This is the first version with access tiers for new blobs, and with customer-provided keys. */
const MIN_API_VERSION = '2019-02-02';
/** The first API version that supports each option. An older version would ignore the option's header. */
const MIN_API_VERSION_OF_OPTIONS = [
  ['encryptionScope', '2019-07-07'],
  ['tags', '2019-12-12'],
  ['immutabilityPolicy', '2020-10-02'],
  ['legalHold', '2020-10-02'],
] as const;

export const DEFAULT_BLOB_ENDPOINT = 'https://{account}.blob.core.windows.net';
export const DEFAULT_AUTHORITY_HOST = 'https://login.microsoftonline.com';

export const AZURE_KEYS = {
  container_name: defineKey('text', 'Container name.', { required: true, example: '<container>' }),
  account_name: defineKey('text', 'Storage account.', { env: 'AZURE_STORAGE_ACCOUNT', example: '<account>' }),
  account_key: defineKey(
    'secret',
    'Account key, shared access signature or connection string. Default: `client_secret`, or else the managed identity of the host or pod.',
    { env: 'AZURE_STORAGE_ACCESS_KEY' },
  ),
  client_secret: defineKey(
    'secret',
    'Client secret of a service principal. Has no effect with `account_key` or `options.clientId`.',
    {
      env: 'AZURE_CLIENT_SECRET',
    },
  ),
  client_id: defineKey(
    'text',
    'Application ID for `client_secret`. A managed identity uses `options.clientId` instead.',
    { env: 'AZURE_CLIENT_ID' },
  ),
  tenant_id: defineKey('text', 'Tenant for `client_secret`.', { env: 'AZURE_TENANT_ID' }),
  // The login validates this URL, because the variable might be meant for another program.
  authority_host: defineKey('text', 'URL of Microsoft Entra for `client_secret`, for other Azure clouds.', {
    default: DEFAULT_AUTHORITY_HOST,
    env: 'AZURE_AUTHORITY_HOST',
  }),
  prefix: defineKey('folder', 'Prefix in the container.', { default: '' }),
  endpoint: defineKey('url', 'URL of the blob service, for other Azure clouds or an emulator.', {
    default: DEFAULT_BLOB_ENDPOINT,
  }),
  api_version: defineKey(
    'azureVersion',
    `Version of the API, ${MIN_API_VERSION} or later. Default: ${DEFAULT_API_VERSION}, ` +
      'or the latest one for the tier `Smart`.',
  ),
  customer_provided_key: defineKey(
    'secret',
    'Encryption key for each request. Azure does not store it: if you lose the key, you lose the snapshots.',
    { protects: true },
  ),
  options: defineKey(
    OptionsSchema,
    'Options for each blob, such as `{"tier": "Cool", "encryptionScope": "…"}`.',
    {
      protects: true,
    },
  ),
} as const satisfies KeyDefinitions;

export type AzureSettings = Values<typeof AZURE_KEYS>;

export function* findAzureConflicts(settings: AzureSettings): Generator<KeyConflict> {
  const { account_key, api_version = DEFAULT_API_VERSION, customer_provided_key, options = {} } = settings;
  if (api_version < MIN_API_VERSION)
    yield { key: 'api_version', fact: 'is too old', fix: `set it to ${MIN_API_VERSION} or later` };
  for (const [option, minVersion] of MIN_API_VERSION_OF_OPTIONS) {
    if (!options[option] || api_version >= minVersion) continue;
    const fix = `set "api_version" to ${minVersion} or later`;
    yield { key: `options.${option}`, fact: 'has no effect in this version of the API', fix };
  }
  if (options.encryptionScope && customer_provided_key) {
    const fact = 'has no effect with "customer_provided_key"';
    yield { key: 'options.encryptionScope', fact, fix: 'remove "encryptionScope"' };
  }
  if (options.clientId && account_key) {
    const fact = 'has no effect with "account_key" or AZURE_STORAGE_ACCESS_KEY';
    yield { key: 'options.clientId', fact, fix: 'remove one of them' };
  }
  if (customer_provided_key && settings.endpoint.startsWith('http:'))
    yield { key: 'customer_provided_key', fact: 'requires TLS', fix: 'write "endpoint" with https://' };
}

/** Any other login in the configuration wins, because the variable with the secret might be meant for the KMS. */
export function usesClientSecret({ account_key, client_secret, options }: AzureSettings): boolean {
  return client_secret !== undefined && account_key === undefined && !options?.clientId;
}

/** Returns the API version to request, or undefined to let the SDK use its latest version. */
export function apiVersionOf({ api_version, options }: AzureSettings): string | undefined {
  if (api_version) return api_version;
  return options?.tier?.toLowerCase() === 'smart' ? undefined : DEFAULT_API_VERSION;
}

export function blobEndpointOf({ endpoint, account_name = '' }: AzureSettings): string {
  return endpoint.replace('{account}', account_name);
}

/**
 * Returns a string that identifies the storage account, to find destinations with the same location. That is
 * usually its URL. Without `account_name`, the URL comes from the connection string. If the connection string
 * is not written in the configuration itself, this returns where it is read from, such as the path of a file.
 */
export function identifyAccount(settings: AzureSettings): string | undefined {
  const { account_name, account_key: secret } = settings;
  const text = secret?.literal?.reveal() ?? '';
  const fieldInConnectionString = (name: string) => new RegExp(`(?:^|;)${name}=([^;]+)`).exec(text)?.[1];
  const account = account_name ?? fieldInConnectionString('AccountName');
  if (!account_name && fieldInConnectionString('BlobEndpoint'))
    return fieldInConnectionString('BlobEndpoint');
  return account ? blobEndpointOf({ ...settings, account_name: account }) : secret?.origin;
}
