import { isUtf8 } from 'node:buffer';
import * as v from 'valibot';
import { NO_LOG } from '../../base/log.ts';
import { tryParse } from '../../base/schema.ts';
import { Secret } from '../../base/secret.ts';
import { advise, quotedCommand } from '../../errors.ts';
import { type AccessKeys, accessKeysIn, HOP_LIMIT_ADVICE, type SdkRequest, sendForSdk } from './aws-sdk.ts';
import {
  type FetchFailure,
  type FetchResult,
  outage,
  refused,
  type SecretStore,
  type StoreContext,
} from './contract.ts';

/** AWS Secrets Manager. It uses access keys from the environment, or else the identity of the host or pod. */
export const awsSecretsManager: SecretStore<'id', 'key' | 'region' | 'profile'> = {
  name: 'aws_secretsmanager',
  required: ['id'],
  optional: ['key', 'region', 'profile'],
  credentialVariables: ['AWS_ACCESS_KEY_ID', 'AWS_SECRET_ACCESS_KEY', 'AWS_SESSION_TOKEN'],

  open({ id, key, region, profile }, context) {
    const { env } = context;
    const settings: Settings = {
      id,
      region: region || regionOfArn(id) || env.AWS_REGION || env.AWS_DEFAULT_REGION || undefined,
      endpoint: env.AWS_ENDPOINT_URL_SECRETS_MANAGER || env.AWS_ENDPOINT_URL || undefined,
      profile,
      accessKeys: profile ? undefined : accessKeysIn(env),
    };
    const caCert = context.caCert ?? (env.AWS_CA_BUNDLE || undefined);
    return {
      name: id,
      location: [id, settings.region, settings.endpoint, profile, settings.accessKeys?.accessKeyId],
      jsonKey: key,
      fetch: (signal) => getSecretValue(settings, { ...context, caCert }, signal),
    };
  },
};

/**
 * The settings that we pass to the SDK explicitly. The SDK cannot find them by itself: they can come from a
 * file such as `snapshot.env`, and it only sees the environment of the process.
 */
interface Settings {
  readonly id: string;
  readonly region: string | undefined;
  readonly endpoint: string | undefined;
  readonly profile: string | undefined;
  readonly accessKeys: AccessKeys | undefined;
}

function regionOfArn(id: string): string | undefined {
  return /^arn:[\w-]+:secretsmanager:([\w-]+):/.exec(id)?.[1];
}

async function getSecretValue(
  { id, region, endpoint, profile, accessKeys }: Settings,
  context: StoreContext,
  signal: AbortSignal,
): Promise<FetchResult> {
  if (endpoint && !/^https?:\/\//.test(endpoint))
    return refused('AWS_ENDPOINT_URL is not an http or https URL', 'write it with https://');

  const { GetSecretValueCommand, SecretsManagerClient } = await import('@aws-sdk/client-secrets-manager');
  const clientConfig = {
    requestHandler: { handle: (request: SdkRequest) => sendForSdk(request, context, signal) },
    // Without a logger, the SDK prints warnings to stderr.
    logger: NO_LOG,
    ...(region && { region }),
    ...(profile && { profile }),
  };
  const client = new SecretsManagerClient({
    ...clientConfig,
    ...(endpoint && { endpoint }),
    credentials: accessKeys ? { ...accessKeys } : await hostCredentials(clientConfig),
  });
  try {
    return secretIn(await client.send(new GetSecretValueCommand({ SecretId: id })));
  } catch (error) {
    const failure = explainError(error);
    if (failure) return failure;
    throw error;
  }
}

/** Finds the credentials of the profile, pod or instance. */
async function hostCredentials(clientConfig: { readonly profile?: string }) {
  const { fromNodeProviderChain } = await import('@aws-sdk/credential-providers');
  const { profile } = clientConfig;
  // With its cache, the SDK would never notice new keys in `~/.aws/credentials`.
  return fromNodeProviderChain({ ...(profile && { profile }), clientConfig, ignoreCache: true });
}

/** The response needs a schema, because the SDK passes on whatever types the server has sent. */
const SecretValueResponse = v.object({
  SecretString: v.optional(v.string()),
  SecretBinary: v.optional(v.instance(Uint8Array)),
});

function secretIn(response: unknown): FetchResult {
  const { SecretString, SecretBinary } = tryParse(SecretValueResponse, response) ?? {};
  if (SecretString !== undefined) return { kind: 'found', value: new Secret(SecretString) };
  if (SecretBinary === undefined) return outage('the response is not from Secrets Manager');
  if (!isUtf8(SecretBinary)) return refused('contains binary data', 'store the secret as text');
  return { kind: 'found', value: new Secret(Buffer.from(SecretBinary).toString()) };
}

/**
 * The fields of an SDK error that we use. They are untrusted, because the SDK copies them from the response.
 */
const SdkErrorSchema = v.object({
  name: v.fallback(v.string(), ''),
  message: v.fallback(v.string(), ''),
  $metadata: v.optional(v.object({ httpStatusCode: v.optional(v.number()) })),
});

/**
 * Explains an error of the SDK, or returns undefined for a connection error. It never quotes the message from
 * AWS, which can contain the session token.
 */
function explainError(error: unknown): FetchFailure | undefined {
  const { name = '', message = '', $metadata } = tryParse(SdkErrorSchema, error) ?? {};
  switch (name) {
    case 'ResourceNotFoundException':
      return refused('not found', 'check "id", the region and the AWS account');
    case 'InvalidRequestException':
      return refused(
        'cannot be read in its current state',
        advise`if it is scheduled for deletion, run ${quotedCommand('aws secretsmanager restore-secret')}`,
      );
    case 'InvalidParameterException':
    case 'ValidationException':
      return refused('invalid name', 'set "id" to the name or ARN of the secret');
    case 'AccessDenied':
    case 'AccessDeniedException': {
      if (message.includes('sts:AssumeRole'))
        return refused(
          'cannot assume the IAM role',
          'check the trust policy of the role of this pod or profile',
        );
      const identity = /^User: (arn:\S+) /.exec(message)?.[1] ?? 'the AWS identity of this host';
      return refused(
        'access denied',
        `check "id", and allow secretsmanager:GetSecretValue for ${identity}. ` +
          `With your own KMS key, also allow kms:Decrypt`,
      );
    }
    case 'DecryptionFailure':
      return refused('cannot be decrypted', 'enable its KMS key, and allow kms:Decrypt for that key');
    case 'InvalidClientTokenId':
    case 'UnrecognizedClientException':
      return refused('invalid AWS credentials', "check AWS_ACCESS_KEY_ID, or this host's AWS profile");
    // The following errors count as outages, because they can go away by themselves, for example when the
    // metadata service recovers.
    case 'ExpiredTokenException':
    case 'InvalidSignatureException':
    case 'SignatureDoesNotMatch':
      return outage(`AWS credentials rejected (${name})`, "check the AWS credentials and this host's clock");
    case 'CredentialsProviderError':
      return outage(
        'no AWS credentials found',
        advise`give this host or pod an IAM role, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
          With "profile", check that profile. ${HOP_LIMIT_ADVICE}`,
      );
  }
  if (/^Region (is missing|not accepted)/.test(message))
    return refused('no valid AWS region', 'set "region" in the reference to a name such as "eu-central-1"');
  const status = $metadata?.httpStatusCode;
  if (status === undefined) return undefined;
  // A 403 without one of the error names above can also come from a gateway instead of AWS. So it counts as
  // an outage, during which the cached secret stays in use.
  if (status === 403)
    return outage(
      'access denied (status 403)',
      'check the permission secretsmanager:GetSecretValue, and any proxy in between',
    );
  return outage(/^\w+Exception$/.test(name) ? `status ${status} (${name})` : `status ${status}`);
}
