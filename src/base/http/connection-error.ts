import { getSystemErrorMap } from 'node:util';
import type { Advice } from '../../errors.ts';

type Meaning = readonly [codes: RegExp, message: string, advice?: Advice | ((caCertKey: string) => string)];

/**
 * Explanations for connection errors. The first match wins, and a code without a match gets the message of
 * the operating system.
 */
const MEANINGS: readonly Meaning[] = [
  [/^(ECONNRESET|EPIPE|ERR_STREAM_PREMATURE_CLOSE)$/, 'connection lost'],
  [/^TimeoutError$/, 'timed out'],
  [/^ENOTFOUND$/, 'host name not found', 'check the host name and the DNS server'],
  [/^EAI_AGAIN$/, 'the DNS server does not respond', "check the DNS server and this host's network"],
  [/^CERT_NOT_YET_VALID$/, 'the certificate is not valid yet', "correct this host's clock"],
  [
    /^CERT_HAS_EXPIRED$/,
    'the certificate or its CA has expired',
    "renew the server's certificate, or correct this host's clock",
  ],
  [
    /^ERR_TLS_CERT_ALTNAME_INVALID$/,
    'the certificate is for another host name',
    'use a host name that is in the certificate',
  ],
  [
    /SELF_SIGNED_CERT|^UNABLE_TO_|^CERT_SIGNATURE_FAILURE$/,
    'the certificate was signed by an unknown CA',
    (caCertKey) =>
      `set "${caCertKey}" to the CA that signed the certificate, on every host. If a proxy intercepts TLS, use its CA`,
  ],
  [/^(EPROTO$|ERR_(SSL|TLS)_)/, 'TLS handshake failed', 'check the scheme and port of the URL'],
  [/^PROXY_UNREACHABLE$/, 'the proxy does not respond', 'check HTTPS_PROXY, and the network in between'],
  [
    /^PROXY_/,
    'the proxy rejected the connection',
    'allow this host in the proxy. If it needs credentials, set HTTPS_PROXY=http://user:password@host:port',
  ],
  [/^HPE_/, 'the server does not use HTTP', 'check the URL'],
];

interface ConnectionError {
  readonly code: string;
  readonly text: string;
}

/**
 * Returns a message for the operator, and advice if there is any. `caCertKey` is the configuration key with
 * the CA of this server, such as `tls.ca_cert`.
 */
export function explainConnectionError({ code, text }: ConnectionError, caCertKey: string) {
  const [, systemMessage = 'invalid response'] =
    [...getSystemErrorMap().values()].find(([systemCode]) => systemCode === code) ?? [];
  const [, message = systemMessage, advice] = MEANINGS.find(([codes]) => codes.test(code)) ?? [];
  // OpenSSL's reason is only in the error text: `…:error:0A00010B:SSL routines:function:reason:file:line:`.
  const reason = /:SSL routines:[^:]*:([^:]+):/.exec(text)?.[1];
  return {
    message: `${message} (${reason ?? code})`,
    advice: typeof advice === 'function' ? advice(caCertKey) : advice,
  };
}

/**
 * Extracts the code and the message from anything that a request has thrown. If Node has tried several IP
 * addresses, it uses the first error. The error's name is only used if the error has no code, because some
 * SDKs change the name.
 */
export function toConnectionError(error: unknown): ConnectionError {
  if (error instanceof AggregateError && error.errors.length > 0) return toConnectionError(error.errors[0]);
  if (!(error instanceof Error)) return { code: typeof error, text: '' };
  const code = 'code' in error && typeof error.code === 'string' ? error.code : error.name;
  return { code, text: error.message };
}
