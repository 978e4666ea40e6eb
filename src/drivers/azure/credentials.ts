// The ways to authenticate with Azure Blob Storage: the secret in `account_key`, a service principal, or the
// identity of the host or pod.

import { globalAgent } from 'node:http';
import type { TokenCredential } from '@azure/identity';
import type { BlobClient } from '@azure/storage-blob';
import { HOUR_MS } from '../../base/units.ts';
import type { DriverDeps } from '../../core/storage/contract.ts';
import { SnapshotError } from '../../errors.ts';
import { createSdkAgent } from '../http-agent.ts';
import { withLoginTimeout } from '../login-timeout.ts';
import { AZURE_ERRORS, CLIENT_SECRET_ERRORS, UNREACHABLE_ENTRA_ADVICE } from './errors.ts';
import {
  type AzureSettings,
  blobEndpointOf,
  DEFAULT_AUTHORITY_HOST,
  DEFAULT_BLOB_ENDPOINT,
} from './settings.ts';

type AzureSdk = typeof import('@azure/storage-blob');

/**
 * Returns the URL and the credentials with which Azure can read the original of a copy. Azure needs them even
 * within one container, because it reads the original with a separate request.
 */
export async function authorizeCopy(
  original: BlobClient,
  version: string | undefined,
  sdk: AzureSdk,
  abortSignal: AbortSignal,
) {
  const { credential, url } = original;
  if (credential instanceof sdk.StorageSharedKeyCredential) {
    const permissions = sdk.BlobSASPermissions.parse('r');
    const expiresOn = new Date(Date.now() + HOUR_MS);
    return { url: await original.generateSasUrl({ permissions, expiresOn, ...(version && { version }) }) };
  }
  // If the client uses a shared access signature, that is already in the URL, and nothing has to be added.
  if (!('getToken' in credential)) return { url };
  const token = await credential.getToken(sdk.StorageOAuthScopes, { abortSignal });
  return { url, sourceAuthorization: { scheme: 'Bearer', value: token?.token ?? '' } };
}

/**
 * Returns the URL of the service and the credential for `account_key`. That secret is an account key, a
 * shared access signature or a connection string.
 */
export function accessWithSecret(secret: string, settings: AzureSettings, sdk: AzureSdk) {
  const url = blobEndpointOf(settings);
  const isAccountKey = /^[\w+/]+={0,2}$/.test(secret);
  if (isAccountKey)
    return { url, credential: new sdk.StorageSharedKeyCredential(settings.account_name ?? '', secret) };

  if (/^https?:\/\//i.test(secret))
    throw new SnapshotError('storage_misconfigured', 'account_key: is a URL, not a shared access signature', {
      advice: 'keep only the part after the "?", and set "account_name" and "container_name"',
    });

  const isSharedAccessSignature = secret.includes('sig=') && !secret.includes(';');
  if (isSharedAccessSignature)
    return { url: `${url}?${secret.replace(/^\?/, '')}`, credential: new sdk.AnonymousCredential() };

  const service = parseConnectionString(secret, sdk);
  const endpoint = blobEndpointOf({
    ...settings,
    account_name: settings.account_name ?? service.accountName,
  });
  if (settings.endpoint !== DEFAULT_BLOB_ENDPOINT && !isSameService(endpoint, service.url)) {
    const message = 'endpoint: differs from the URL in the connection string';
    const advice = 'remove "endpoint", or add it to the connection string as BlobEndpoint';
    throw new SnapshotError('storage_misconfigured', message, { advice });
  }
  return service;
}

function isSameService(first: string, second: string): boolean {
  const normalize = (url: string) => url.replace(/\/*(\?.*)?$/, '').toLowerCase();
  return normalize(first) === normalize(second);
}

function parseConnectionString(secret: string, sdk: AzureSdk) {
  try {
    return sdk.BlobServiceClient.fromConnectionString(secret);
  } catch {
    // Drop the SDK's error, because it might contain the connection string.
    const message = 'account_key: must be an account key, a shared access signature or a connection string';
    throw new SnapshotError('storage_misconfigured', message);
  }
}

export async function createClientSecretCredential(
  secret: string,
  { tenant_id, client_id, authority_host: authorityHost }: AzureSettings,
  deps: DriverDeps,
): Promise<TokenCredential> {
  const misconfigured = (key: string, fact: string) =>
    new SnapshotError('storage_misconfigured', `${key}: ${fact}`, {
      advice: `set "${key}" or AZURE_${key.toUpperCase()}`,
    });
  if (!tenant_id) throw misconfigured('tenant_id', 'is required for a client secret');
  if (!client_id) throw misconfigured('client_id', 'is required for a client secret');
  if (!/^[a-z\d.-]+$/i.test(tenant_id))
    throw misconfigured('tenant_id', 'must be the ID or the domain of a tenant');
  if (URL.parse(authorityHost)?.protocol !== 'https:')
    throw misconfigured('authority_host', 'must begin with https://');

  const { ClientSecretCredential } = await import('@azure/identity');
  const agent = await createSdkAgent(new URL(authorityHost), deps);
  const createLogin = () => {
    const options = { authorityHost, agent, disableInstanceDiscovery: true };
    const credential = new ClientSecretCredential(tenant_id, client_id, secret, options);
    return (...args: Parameters<TokenCredential['getToken']>) => credential.getToken(...args);
  };
  return {
    getToken: withLoginTimeout(createLogin, deps.idleMs, CLIENT_SECRET_ERRORS, UNREACHABLE_ENTRA_ADVICE),
  };
}

export async function createIdentityCredential(
  clientId: string | undefined,
  deps: DriverDeps,
): Promise<TokenCredential> {
  const { ManagedIdentityCredential, WorkloadIdentityCredential } = await import('@azure/identity');
  const { AZURE_FEDERATED_TOKEN_FILE, AZURE_AUTHORITY_HOST = DEFAULT_AUTHORITY_HOST } = deps.env;
  const clientIdOption = clientId === undefined ? {} : { clientId };
  const isPod = AZURE_FEDERATED_TOKEN_FILE !== undefined;
  // Always pass an HTTP agent, because the SDK would otherwise use the proxy from the environment.
  const agent = isPod ? await createSdkAgent(new URL(AZURE_AUTHORITY_HOST), deps) : globalAgent;
  const createLogin = () => {
    // Turn off the SDK's instance discovery, because it contacts an additional host, which private networks
    // block.
    const options = { ...clientIdOption, agent, disableInstanceDiscovery: true };
    const credential = isPod
      ? new WorkloadIdentityCredential(options)
      : new ManagedIdentityCredential(options);
    return (...args: Parameters<TokenCredential['getToken']>) => credential.getToken(...args);
  };
  return { getToken: withLoginTimeout(createLogin, deps.idleMs, AZURE_ERRORS) };
}
