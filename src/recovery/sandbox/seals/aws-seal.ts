// The seal `awskms`. The server asks for its credentials as a container in ECS or EKS does.

import { timedOut, withTimeout } from '../../../base/async/timeout.ts';
import { readText, sendRequest } from '../../../base/http/client.ts';
import { NO_LOG } from '../../../base/log.ts';
import type { Environment } from '../../../base/secret.ts';
import {
  accessKeysIn,
  HOP_LIMIT_ADVICE,
  type SdkRequest,
  sendForSdk,
} from '../../../configuration/stores/aws-sdk.ts';
import { requestStore } from '../../../configuration/stores/request-store.ts';
import { type Advice, advise, reasonOf, SnapshotError, throwIfAborted } from '../../../errors.ts';
import type { CloudIdentity, SealContext, SealDefinition, TemporaryCredentials } from './contract.ts';
import type { SealSettings } from './seal-stanzas.ts';

export const AWS_SEAL: SealDefinition = {
  variables: {
    kms_key_id: ['AWSKMS_WRAPPER_KEY_ID', 'VAULT_AWSKMS_SEAL_KEY_ID'],
    endpoint: ['AWSKMS_ENDPOINT', 'AWS_KMS_ENDPOINT', 'AWS_ENDPOINT_URL_KMS'],
  },

  async prepare(settings, context) {
    const region = await findRegion(settings, context);
    // The server always gets the endpoint, so that its SDK cannot choose another one than the relay.
    const service = context.env.AWS_USE_FIPS_ENDPOINT === 'true' ? 'kms-fips' : 'kms';
    const endpoint = settings.endpoint ? withScheme(settings.endpoint) : serviceUrl(service, region);
    const located = { ...settings, region, endpoint };
    if (settings.access_key) return { settings: located, url: endpoint };
    const serverSettings = Object.entries(located).filter(([name]) => !LOGIN_SETTINGS.includes(name));
    return {
      settings: Object.fromEntries(serverSettings),
      url: endpoint,
      identity: createIdentity(located, context.env),
    };
  },
};

const LOGIN_SETTINGS = [
  'role_arn',
  'role_session_name',
  'web_identity_token_file',
  'shared_creds_filename',
  'shared_creds_profile',
];

type LocatedSettings = SealSettings & { readonly region: string; readonly endpoint: string };

/** The domains of the partitions other than `aws` and `aws-us-gov`, by the prefix of their regions. */
const DOMAINS = {
  'cn-': 'amazonaws.com.cn',
  'eusc-': 'amazonaws.eu',
  'us-iso-': 'c2s.ic.gov',
  'us-isob-': 'sc2s.sgov.gov',
  'us-isof-': 'csp.hci.ic.gov',
  'eu-isoe-': 'cloud.adc-e.uk',
};

function domainOf(region: string): string {
  return Object.entries(DOMAINS).find(([prefix]) => region.startsWith(prefix))?.[1] ?? 'amazonaws.com';
}

function serviceUrl(service: string, region: string): string {
  return `https://${service}.${region}.${domainOf(region)}`;
}

function withScheme(endpoint: string): string {
  return endpoint.includes('://') ? endpoint : `https://${endpoint}`;
}

/** Looks where Vault looks, and has the same default. But the key's ARN comes before this host's region. */
async function findRegion(settings: SealSettings, { env, signal }: SealContext): Promise<string> {
  const regionOfKey = /^arn:[\w-]+:kms:([\w-]+):/.exec(settings.kms_key_id ?? '')?.[1];
  const configured = settings.region || regionOfKey || env.AWS_REGION || env.AWS_DEFAULT_REGION;
  if (configured) return configured;
  const { loadSharedConfigFiles } = await import('@smithy/core/config');
  const { profile = 'default', ...files } = profileOptions(settings, env);
  const { configFile } = await loadSharedConfigFiles(files);
  return configFile[profile]?.region || (await findInstanceRegion(env, signal)) || 'us-east-1';
}

function profileOptions(settings: SealSettings, env: Environment) {
  const profile = settings.shared_creds_profile || env.AWS_PROFILE;
  const filepath = settings.shared_creds_filename || env.AWS_SHARED_CREDENTIALS_FILE;
  return {
    ...(profile && { profile }),
    ...(filepath && { filepath }),
    ...(env.AWS_CONFIG_FILE && { configFilepath: env.AWS_CONFIG_FILE }),
    ignoreCache: true,
  };
}

/** Short, because on a host outside of AWS, nothing responds. */
const METADATA_TIMEOUT_MS = 3_000;
const MAX_METADATA_BYTES = 1_024;

/** Returns the region of this EC2 instance, or undefined on any other host. */
async function findInstanceRegion(env: Environment, signal: AbortSignal): Promise<string | undefined> {
  if (env.AWS_EC2_METADATA_DISABLED === 'true') return undefined;
  const timeoutError = () => timedOut('the metadata service does not respond');
  const ask = (method: string, path: string, headers: Record<string, string>) =>
    withTimeout(signal, METADATA_TIMEOUT_MS, timeoutError, async (requestSignal) => {
      const url = new URL(path, env.AWS_EC2_METADATA_SERVICE_ENDPOINT || 'http://169.254.169.254');
      const response = await sendRequest({ method, url, headers }, {}, requestSignal);
      const { text } = await readText(response, MAX_METADATA_BYTES);
      return response.status === 200 ? text : '';
    });
  try {
    const token = await ask('PUT', '/latest/api/token', { 'X-aws-ec2-metadata-token-ttl-seconds': '60' });
    const region = await ask('GET', '/latest/meta-data/placement/region', {
      'X-aws-ec2-metadata-token': token,
    });
    return /^[a-z\d-]+$/.test(region) ? region : undefined;
  } catch {
    throwIfAborted(signal);
    return undefined;
  }
}

interface AwsCredentials {
  readonly accessKeyId: string;
  readonly secretAccessKey: string;
  readonly sessionToken?: string;
  readonly expiration?: Date;
}

function createIdentity(settings: LocatedSettings, env: Environment): CloudIdentity {
  return {
    kmsName: 'AWS KMS',
    advice: advise`give this host or pod a role that can use the KMS key, or set AWS_PROFILE or
        AWS_ACCESS_KEY_ID. ${HOP_LIMIT_ADVICE}`,
    selectors: LOGIN_SETTINGS.map((name) => settings[name]),
    path: '/aws',
    serverVariables: (url) => ({ AWS_CONTAINER_CREDENTIALS_FULL_URI: url.href }),
    async logIn(signal) {
      const credentials = await findCredentials(settings, env, signal);
      if (credentials.sessionToken) return toContainerCredentials(credentials);
      return toContainerCredentials(await getSessionToken(credentials, settings, env, signal));
    },
  };
}

function toContainerCredentials(credentials: AwsCredentials): TemporaryCredentials {
  return {
    expiresAt: credentials.expiration,
    reveal: () => ({
      AccessKeyId: credentials.accessKeyId,
      SecretAccessKey: credentials.secretAccessKey,
      Token: credentials.sessionToken,
      Expiration: credentials.expiration,
    }),
  };
}

const SESSION_NAME = 'vault-snapshotd';

/** The SDK only sees the environment of the process, so this passes on what an environment file can set. */
async function findCredentials(
  settings: LocatedSettings,
  env: Environment,
  signal: AbortSignal,
): Promise<AwsCredentials> {
  const sdk = await import('@aws-sdk/credential-providers');
  const endpoint = env.AWS_ENDPOINT_URL_STS;
  const clientConfig = {
    requestHandler: { handle: (request: SdkRequest) => sendForSdk(request, connectionOptions(env), signal) },
    // Without a logger, the SDK prints warnings to stderr.
    logger: NO_LOG,
    region: settings.region,
    ...(endpoint && { endpoint }),
    // On this host, AWS_ENDPOINT_URL is usually meant for a bucket at another provider.
    ...(env.AWS_ENDPOINT_URL && { ignoreConfiguredEndpointUrls: true }),
  };
  const roleSessionName = settings.role_session_name || env.AWS_ROLE_SESSION_NAME || SESSION_NAME;
  const webIdentityTokenFile = settings.web_identity_token_file || env.AWS_WEB_IDENTITY_TOKEN_FILE;
  const roleArn = settings.role_arn || env.AWS_ROLE_ARN;
  const webIdentity = webIdentityTokenFile && roleArn && { webIdentityTokenFile, roleArn, roleSessionName };
  if (webIdentity && (settings.role_arn || settings.web_identity_token_file))
    return await sdk.fromTokenFile({ ...webIdentity, clientConfig })();

  const namesProfile = settings.shared_creds_profile || settings.shared_creds_filename;
  const accessKeys = namesProfile ? undefined : accessKeysIn(env);
  const chainOptions = { ...profileOptions(settings, env), ...webIdentity, clientConfig, logger: NO_LOG };
  const hostCredentials = accessKeys ?? (await sdk.fromNodeProviderChain(chainOptions)());
  if (!settings.role_arn) return hostCredentials;
  const params = { RoleArn: settings.role_arn, RoleSessionName: roleSessionName };
  return await sdk.fromTemporaryCredentials({ params, masterCredentials: hostCredentials, clientConfig })();
}

function connectionOptions(env: Environment) {
  return { proxyEnv: env, caCert: env.AWS_CA_BUNDLE || undefined };
}

const GET_SESSION_TOKEN = 'Action=GetSessionToken&Version=2011-06-15&DurationSeconds=3600';

/**
 * Exchanges long-lived access keys for credentials that last an hour, which needs no permission. If the KMS
 * does not belong to AWS, neither do the keys, so the request goes to that service.
 */
async function getSessionToken(
  credentials: AwsCredentials,
  { region, endpoint }: LocatedSettings,
  env: Environment,
  signal: AbortSignal,
): Promise<AwsCredentials> {
  const [{ SignatureV4 }, { Sha256 }] = await Promise.all([
    import('@smithy/signature-v4'),
    import('@smithy/core/checksum'),
  ]);
  const { hostname: kmsHost } = new URL(endpoint);
  const isAws = [domainOf(region), 'api.aws'].some((domain) => kmsHost.endsWith(`.${domain}`));
  const url = new URL(env.AWS_ENDPOINT_URL_STS || (isAws ? serviceUrl('sts', region) : endpoint));
  const exchangeError = (reason: string, advice: Advice) =>
    new SnapshotError('failed', `cannot exchange the access key for AWS KMS at ${url.host}: ${reason}`, {
      advice,
    });

  const request = { method: 'POST', body: GET_SESSION_TOKEN };
  const { headers } = await new SignatureV4({ service: 'sts', region, credentials, sha256: Sha256 }).sign({
    ...request,
    protocol: url.protocol,
    hostname: url.hostname,
    path: url.pathname,
    headers: { host: url.host, 'content-type': 'application/x-www-form-urlencoded; charset=utf-8' },
  });
  const { status, text } = await requestStore(
    { ...request, url, headers },
    connectionOptions(env),
    signal,
  ).catch((error: unknown) => {
    if (isAws || env.AWS_ENDPOINT_URL_STS) throw exchangeError(reasonOf(error), NO_STS_ADVICE);
    throw new SnapshotError('failed', `cannot reach the KMS at ${url.host}: ${reasonOf(error)}`, {
      advice: 'check that the KMS is running, and that "endpoint" in "drill.seal_file" is its address',
    });
  });

  const element = (name: string) => new RegExp(`<${name}>\\s*([^<\\s]+)\\s*</${name}>`).exec(text)?.[1];
  const accessKeyId = element('AccessKeyId');
  const secretAccessKey = element('SecretAccessKey');
  const sessionToken = element('SessionToken');
  const expiration = new Date(element('Expiration') ?? '');
  if (accessKeyId && secretAccessKey && sessionToken && !Number.isNaN(expiration.getTime()))
    return { accessKeyId, secretAccessKey, sessionToken, expiration };
  const code = /^\w{1,64}$/.exec(element('Code') ?? '')?.[0];
  if (status === 403 && code) throw exchangeError(code, "check the access key, and this host's clock");
  throw exchangeError(`unexpected response with status ${status}`, NO_STS_ADVICE);
}

const NO_STS_ADVICE =
  'let this host reach STS, or set AWS_ENDPOINT_URL_STS. Without STS, ' +
  'set "access_key" and "secret_key" in "drill.seal_file", which gives them to the isolated server';
