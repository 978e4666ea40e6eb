// Makes the AWS SDK use a cluster's own variables, proxy and CAs, instead of those of the process.

import type { Environment } from '../../base/secret.ts';
import { advise, quotedCommand } from '../../errors.ts';
import { requestStore, type StoreConnection } from './request-store.ts';

/**
 * With a hop limit of 1, the token of the metadata service (IMDSv2) never reaches a container. The SDK then
 * reports the same error as on a host without a role.
 */
export const HOP_LIMIT_ADVICE = advise`If this is a container on an EC2 instance that has a role, run
    ${quotedCommand('aws ec2 modify-instance-metadata-options --instance-id ID --http-put-response-hop-limit 2')}`;

export interface AccessKeys {
  readonly accessKeyId: string;
  readonly secretAccessKey: string;
  readonly sessionToken?: string;
}

export function accessKeysIn(env: Environment): AccessKeys | undefined {
  const { AWS_ACCESS_KEY_ID: accessKeyId, AWS_SECRET_ACCESS_KEY: secretAccessKey } = env;
  if (!accessKeyId || !secretAccessKey) return undefined;
  // A long-term access key, whose ID begins with "AKIA", has no session token. So ignore AWS_SESSION_TOKEN,
  // which then belongs to other keys in the operator's shell.
  const sessionToken = accessKeyId.startsWith('AKIA') ? undefined : env.AWS_SESSION_TOKEN;
  return { accessKeyId, secretAccessKey, ...(sessionToken && { sessionToken }) };
}

export interface SdkRequest {
  readonly method: string;
  readonly protocol: string;
  readonly hostname: string;
  readonly port?: number;
  readonly path: string;
  readonly query?: Readonly<Record<string, string>>;
  readonly headers: Readonly<Record<string, string>>;
  readonly body?: string | Uint8Array;
}

/**
 * Sends a request of the AWS SDK with our own HTTP client. The SDK also uses this to get temporary
 * credentials. The proxy is chosen for each request, because it depends on the URL, which only the SDK knows.
 */
export async function sendForSdk(request: SdkRequest, context: StoreConnection, signal: AbortSignal) {
  const { method, protocol, hostname, port, path, query, headers } = request;
  const url = new URL(`${protocol}//${hostname}${port ? `:${port}` : ''}${path}`);
  url.search = new URLSearchParams(query).toString();
  const body = request.body instanceof Uint8Array ? new TextDecoder().decode(request.body) : request.body;
  const response = await requestStore({ method, url, headers, body }, context, signal);
  return {
    response: { statusCode: response.status, headers: response.headers, body: Buffer.from(response.text) },
  };
}
