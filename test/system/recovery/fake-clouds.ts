// Stand-ins for the KMS and the logins of three clouds, under their real host names. moto is behind those of
// AWS. The others are our own, because no emulator exists: they only respond to what Vault and the SDKs ask,
// and they do not encrypt. A program sees the host names and trusts the CA if it is started through `wrap`.

import { randomInt, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { copyFile, mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { createSecureServer, type Http2ServerRequest, type Http2ServerResponse } from 'node:http2';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import protobuf from 'protobufjs';
import { Authority } from '../../support/helpers/certificates.ts';
import { serve } from '../../support/helpers/serve.ts';
import { MOTO_REGION, type Moto } from '../../support/servers/storage/moto.ts';

const AWS_KMS = `kms.${MOTO_REGION}.amazonaws.com`;
const AWS_STS = `sts.${MOTO_REGION}.amazonaws.com`;
const GOOGLE_KMS = 'cloudkms.googleapis.com';
const GOOGLE_LOGINS = ['oauth2.googleapis.com', 'www.googleapis.com'];
const AZURE_KMS = 'acme.vault.azure.net';
const AZURE_LOGIN = 'login.microsoftonline.com';
const HOSTS = [AWS_KMS, AWS_STS, GOOGLE_KMS, ...GOOGLE_LOGINS, AZURE_KMS, AZURE_LOGIN];

const HOUR_SECONDS = 3_600;
const KMS_MESSAGE = protobuf
  .parse('syntax = "proto3"; message Message { bytes first = 1; bytes second = 2; }')
  .root.lookupType('Message');

export async function startFakeClouds(moto: Moto) {
  const directory = await mkdtemp(join(tmpdir(), 'clouds-'));
  const authority = await Authority.create(directory);
  const names = HOSTS.map((host) => `DNS:${host}`);
  const { certFile, keyFile } = await authority.issue('clouds', { usage: 'server', names });
  const ip = `127.${randomInt(100, 200)}.${randomInt(256)}.${randomInt(1, 255)}`;
  await writeFile(`${directory}/hosts`, `127.0.0.1 localhost\n${ip} ${HOSTS.join(' ')}\n`);
  await mkdir(`${directory}/certs`);
  await copyFile(authority.caFile, `${directory}/certs/ca-certificates.crt`);

  const seen: Seen = { kmsCredentials: [], stsActions: [] };
  const tls = { cert: await readFile(certFile), key: await readFile(keyFile), allowHTTP1: true };
  const services = createSecureServer(tls, (request, response) => {
    respondAsCloud(request, response, moto, seen).catch(() => response.destroy());
  });
  await once(services.listen(443, ip), 'listening');
  const metadata = await serve(respondAsMetadataService);

  return {
    seen,
    caFile: authority.caFile,
    metadataUrl: metadata.address,
    /** Returns the path of a script that runs this command with the stand-ins instead of the clouds. */
    async wrap(command: readonly string[]): Promise<string> {
      const path = join(directory, randomUUID());
      const mounts = `mount --bind ${directory}/hosts /etc/hosts && mount --bind ${directory}/certs /etc/ssl/certs`;
      const script = `#!/bin/sh\nexec unshare --mount sh -c '${mounts} && exec "$@"' sh ${command.join(' ')} "$@"\n`;
      await writeFile(path, script, { mode: 0o755 });
      return path;
    },
    async stop(): Promise<void> {
      services.close();
      await metadata.close();
      await rm(directory, { recursive: true });
    },
  };
}

interface Seen {
  /** The access key ID or the access token of each request to a KMS. */
  kmsCredentials: string[];
  stsActions: string[];
}

async function respondAsCloud(
  request: Http2ServerRequest,
  response: Http2ServerResponse,
  moto: Moto,
  seen: Seen,
) {
  const { authorization = '', host = request.authority } = request.headers;
  const [hostname = ''] = host.split(':');
  const body = await buffer(request);
  const sendJson = (json: object) =>
    void response.writeHead(200, { 'content-type': 'application/json' }).end(JSON.stringify(json));
  const [, credential] = /(?:Bearer |Credential=)([^/]+)/.exec(authorization) ?? [];
  if (credential && [AWS_KMS, GOOGLE_KMS, AZURE_KMS].includes(hostname)) seen.kmsCredentials.push(credential);

  if (hostname === AWS_STS) seen.stsActions.push(String(new URLSearchParams(String(body)).get('Action')));
  if (hostname === AWS_KMS || hostname === AWS_STS) {
    const forwarded = ['authorization', 'content-type', 'x-amz-target'].filter(
      (name) => request.headers[name],
    );
    const headers = Object.fromEntries(forwarded.map((name) => [name, String(request.headers[name])]));
    const reply = await fetch(moto.endpoint, { method: 'POST', headers, body: String(body) });
    return void response.writeHead(reply.status).end(await reply.text());
  }

  if (GOOGLE_LOGINS.includes(hostname)) return sendJson(accessToken('from-key-file'));
  if (hostname === GOOGLE_KMS) {
    response.writeHead(200, { 'content-type': 'application/grpc' }).addTrailers({ 'grpc-status': '0' });
    return void response.end(respondAsGoogleKms(request.url, body));
  }

  const tenantUrl = `https://${AZURE_LOGIN}/tenant`;
  if (request.url.includes('openid-configuration'))
    return sendJson({
      issuer: `${tenantUrl}/v2.0`,
      authorization_endpoint: `${tenantUrl}/oauth2/v2.0/authorize`,
      token_endpoint: `${tenantUrl}/oauth2/v2.0/token`,
      jwks_uri: `${tenantUrl}/keys`,
    });
  if (hostname === AZURE_LOGIN)
    return sendJson(accessToken(body.includes('client_secret=') ? 'from-client-secret' : 'from-pod'));
  const challenge = `Bearer authorization="${tenantUrl}", resource="https://vault.azure.net"`;
  if (!credential) return void response.writeHead(401, { 'www-authenticate': challenge }).end();
  const kid = `https://${AZURE_KMS}/keys/unseal/1`;
  sendJson(request.method === 'GET' ? { key: { kid } } : { kid, value: JSON.parse(String(body)).value });
}

const GRPC_HEADER_BYTES = 5;

/** All messages that Vault uses have their data in their first two fields. */
function respondAsGoogleKms(method: string, frame: Buffer): Buffer {
  const { first, second } = KMS_MESSAGE.toObject(KMS_MESSAGE.decode(frame.subarray(GRPC_HEADER_BYTES)));
  const replies: Record<string, object> = {
    GetCryptoKey: { first },
    TestIamPermissions: { first: Buffer.from('cloudkms.cryptoKeyVersions.useToEncrypt') },
    Encrypt: { first, second },
    Decrypt: { first: second },
  };
  const message = KMS_MESSAGE.encode(replies[method.split('/').at(-1) ?? ''] ?? {}).finish();
  const header = Buffer.alloc(GRPC_HEADER_BYTES);
  header.writeUInt32BE(message.length, 1);
  return Buffer.concat([header, message]);
}

function accessToken(access_token: string) {
  const expires_on = String(Math.floor(Date.now() / 1000) + HOUR_SECONDS);
  return { access_token, token_type: 'Bearer', expires_in: HOUR_SECONDS, expires_on };
}

function roleCredentials(AccessKeyId: string, lifetimeSeconds: number) {
  const Expiration = new Date(Date.now() + lifetimeSeconds * 1000);
  return JSON.stringify({ AccessKeyId, SecretAccessKey: 'secret', Token: 'token', Expiration });
}

function respondAsMetadataService({ url = '' }: IncomingMessage, response: ServerResponse): void {
  const [path = ''] = url.split('?');
  const replies: Record<string, string> = {
    '/latest/api/token': 'token',
    '/latest/meta-data/placement/region': MOTO_REGION,
    '/latest/meta-data/iam/security-credentials/': 'role',
    '/latest/meta-data/iam/security-credentials/role': roleCredentials('ASIAINSTANCE', HOUR_SECONDS),
    '/pod-identity': roleCredentials('ASIAPOD', HOUR_SECONDS),
    // These are so close to their end that an SDK asks for new ones before each request.
    '/expiring': roleCredentials(`ASIA${randomUUID()}`, 240),
    '/computeMetadata/v1/instance': '',
    '/computeMetadata/v1/instance/service-accounts/default/token': JSON.stringify(
      accessToken('from-machine'),
    ),
    '/azure': JSON.stringify(accessToken('from-machine')),
  };
  const headers = { 'metadata-flavor': 'Google', 'content-type': 'application/json' };
  response.writeHead(path in replies ? 200 : 404, headers).end(replies[path]);
}
