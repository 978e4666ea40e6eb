import { hash, timingSafeEqual } from 'node:crypto';
import type { IncomingMessage } from 'node:http';
import type { Secret } from '../../base/secret.ts';

import { type HttpReply, textReply } from './reply.ts';

interface AccessRules {
  readonly address: string;
  readonly token: Secret | undefined;
  readonly hasTls: boolean;
}

/** Returns the reply that refuses a request to the public server, or undefined if the request is allowed. */
export function checkAccess(
  request: IncomingMessage,
  { address, token, hasTls }: AccessRules,
): HttpReply | undefined {
  if (token) return checkToken(request, token);
  // The check of the host name protects against DNS rebinding. That attack does not work against TLS or a
  // Unix socket, so those need no check.
  if (hasTls || address.startsWith('unix:')) return undefined;
  return checkHostName(request, address);
}

/**
 * Accepts the token as a bearer token, or as the password of HTTP basic authentication with any user name.
 * The second form is for browsers, which can only ask for a password.
 */
function checkToken({ headers }: IncomingMessage, token: Secret): HttpReply | undefined {
  const [scheme = '', credentials = ''] = (headers.authorization ?? '').split(/ +(.*)/s);
  const decoded = Buffer.from(credentials, 'base64').toString();
  const password = scheme.toLowerCase() === 'basic' ? decoded.replace(/^[^:]*:/, '') : credentials.trim();
  // Compare hashes, which have equal lengths, so that the time of the comparison reveals nothing.
  const digestOf = (secret: string) => hash('sha256', secret, 'buffer');
  const isExpected = timingSafeEqual(digestOf(password), digestOf(token.reveal()));
  return isExpected
    ? undefined
    : textReply(401, 'missing or invalid token: send the value of "listen.token"');
}

/**
 * Protects against DNS rebinding, by which a web page reaches a local server under a name that an attacker
 * controls. So the `Host` header must be something that an attacker cannot control: an IP address, a name
 * without a dot, the name in the setting `listen`, or a Kubernetes service. The short form `SERVICE.NAMESPACE`
 * is refused, because a namespace such as `dev` is also a public domain.
 */
function checkHostName({ headers }: IncomingMessage, address: string): HttpReply | undefined {
  const nameOf = (host = '') => host.replace(/:\d*$/, '').toLowerCase();
  const host = nameOf(headers.host);
  if (!host.includes('.') || /^([\d.]+|\[.*\])$/.test(host) || host === nameOf(address)) return undefined;
  if (/\.svc(\.cluster\.local)?\.?$/.test(host)) return undefined;
  return textReply(
    421,
    'unknown host name: use the IP address or SERVICE.NAMESPACE.svc, or set "listen.token"',
  );
}
