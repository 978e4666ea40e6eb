// The seal `azurekeyvault`. The server asks for its access token as an application in App Service does.

import { Agent } from 'node:http';
import type { TokenCredential } from '@azure/identity';
import { createAgent } from '../../../base/http/agent.ts';
import { proxyFor } from '../../../base/http/proxy.ts';
import { SnapshotError } from '../../../errors.ts';
import type { SealContext, SealDefinition, TemporaryCredentials } from './contract.ts';
import type { SealSettings } from './seal-stanzas.ts';

const PUBLIC_CLOUD = { domain: 'vault.azure.net', authority: 'https://login.microsoftonline.com' };
const GOVERNMENT_CLOUD = { domain: 'vault.usgovcloudapi.net', authority: 'https://login.microsoftonline.us' };

/** The values of the setting `environment`, in uppercase. */
const CLOUDS: Readonly<Record<string, typeof PUBLIC_CLOUD>> = {
  AZUREPUBLICCLOUD: PUBLIC_CLOUD,
  AZURECLOUD: PUBLIC_CLOUD,
  AZUREUSGOVERNMENTCLOUD: GOVERNMENT_CLOUD,
  AZUREUSGOVERNMENT: GOVERNMENT_CLOUD,
  AZURECHINACLOUD: { domain: 'vault.azure.cn', authority: 'https://login.chinacloudapi.cn' },
};

export const AZURE_SEAL: SealDefinition = {
  variables: {
    tenant_id: ['AZURE_TENANT_ID'],
    client_id: ['AZURE_CLIENT_ID'],
    client_secret: ['AZURE_CLIENT_SECRET'],
    environment: ['AZURE_ENVIRONMENT'],
    resource: ['AZURE_AD_RESOURCE'],
    vault_name: ['AZUREKEYVAULT_WRAPPER_VAULT_NAME', 'VAULT_AZUREKEYVAULT_VAULT_NAME'],
    key_name: ['AZUREKEYVAULT_WRAPPER_KEY_NAME', 'VAULT_AZUREKEYVAULT_KEY_NAME'],
  },

  async prepare({ tenant_id, client_id, client_secret, ...settings }, { env }) {
    const cloud = settings.environment ? CLOUDS[settings.environment.toUpperCase()] : PUBLIC_CLOUD;
    if (!cloud)
      throw new SnapshotError(
        'config_invalid',
        `drill.seal_file: unknown environment ${settings.environment}`,
        {
          advice: 'use AzurePublicCloud, AzureUSGovernmentCloud or AzureChinaCloud',
        },
      );
    const domain = settings.resource || cloud.domain;
    const authority = env.AZURE_AUTHORITY_HOST || cloud.authority;
    return {
      settings,
      url: settings.vault_name ? `https://${settings.vault_name}.${domain}` : undefined,
      identity: {
        kmsName: 'Azure Key Vault',
        advice:
          'give this host or pod an identity that can use the key, ' +
          'or check "tenant_id", "client_id" and "client_secret" in "drill.seal_file"',
        selectors: [tenant_id, client_id, domain],
        path: '/azure',
        // The SDK only uses the endpoint if there is a header, too. Its value does not matter.
        serverVariables: (url) => ({ IDENTITY_ENDPOINT: url.href, IDENTITY_HEADER: 'unused' }),
        async logIn(signal) {
          const login = { tenant_id, client_id, client_secret };
          return await getToken(await createCredential(login, authority, { env, signal }), domain, signal);
        },
      },
    };
  },
};

/** Uses the client secret, the workload identity of a pod, or the managed identity of a virtual machine. */
async function createCredential(
  { tenant_id: tenantId, client_id: clientId, client_secret: secret }: SealSettings,
  authorityHost: string,
  { env, signal }: Pick<SealContext, 'env' | 'signal'>,
): Promise<TokenCredential> {
  const sdk = await import('@azure/identity');
  const url = new URL(authorityHost);
  const agent = createAgent(url, { proxy: proxyFor(url, env) }, { signal });
  // Instance discovery is off, because it contacts an additional host, which private networks block.
  const options = { authorityHost, agent, disableInstanceDiscovery: true };
  const tokenFilePath = env.AZURE_FEDERATED_TOKEN_FILE;
  if (tenantId && clientId && secret)
    return new sdk.ClientSecretCredential(tenantId, clientId, secret, options);
  if (tenantId && clientId && tokenFilePath)
    return new sdk.WorkloadIdentityCredential({ ...options, tenantId, clientId, tokenFilePath });
  // Without a plain agent, the SDK would send requests for the metadata service to the proxy.
  const managedOptions = { ...(clientId && { clientId }), agent: new Agent() };
  return new sdk.ManagedIdentityCredential(managedOptions);
}

async function getToken(
  credential: TokenCredential,
  domain: string,
  abortSignal: AbortSignal,
): Promise<TemporaryCredentials> {
  const resource = `https://${domain}`;
  const accessToken = await credential.getToken(`${resource}/.default`, { abortSignal });
  if (!accessToken) throw new Error('the response has no access token');
  const { token, expiresOnTimestamp } = accessToken;
  return {
    expiresAt: new Date(expiresOnTimestamp),
    reveal: () => ({
      access_token: token,
      token_type: 'Bearer',
      resource,
      expires_on: String(Math.floor(expiresOnTimestamp / 1000)),
    }),
  };
}
