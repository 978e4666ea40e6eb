import { connect } from 'node:net';
import { expect, it } from 'vitest';
import { explainConnectionError, toConnectionError } from '../../../../src/base/http/connection-error.ts';

const TLS_ADVICE = 'check the scheme and port of the URL';

it.each([
  ['ECONNREFUSED', 'connection refused', undefined],
  ['ECONNRESET', 'connection lost', undefined],
  ['TimeoutError', 'timed out', undefined],
  ['ENOTFOUND', 'host name not found', 'check the host name and the DNS server'],
  ['CERT_NOT_YET_VALID', 'the certificate is not valid yet', "correct this host's clock"],
  [
    'SELF_SIGNED_CERT_IN_CHAIN',
    'the certificate was signed by an unknown CA',
    'set "tls.ca_cert" to the CA that signed the certificate, on every host. If a proxy intercepts TLS, use its CA',
  ],
  [
    'ERR_TLS_CERT_ALTNAME_INVALID',
    'the certificate is for another host name',
    'use a host name that is in the certificate',
  ],
  ['EPROTO', 'TLS handshake failed', TLS_ADVICE],
  ['ERR_SSL_WRONG_VERSION_NUMBER', 'TLS handshake failed', TLS_ADVICE],
  ['HPE_INVALID_CONSTANT', 'the server does not use HTTP', 'check the URL'],
  ['ESOMETHING', 'invalid response', undefined],
])('explains %s: %s', (code, fact, advice) => {
  const message = `${fact} (${code})`;
  expect(explainConnectionError({ code, text: '' }, 'tls.ca_cert')).toEqual({ message, advice });
});

it("includes OpenSSL's reason", () => {
  const text =
    'write EPROTO 00D7:error:0A00010B:SSL routines:tls_get_more_records:wrong version number:../record.c:354:';
  expect(explainConnectionError({ code: 'EPROTO', text }, 'tls.ca_cert').message).toBe(
    'TLS handshake failed (wrong version number)',
  );
});

it('distinguishes a lost connection from a timeout, even if an SDK has renamed the error', () => {
  const renamed = Object.assign(new Error('read ECONNRESET'), { name: 'TimeoutError', code: 'ECONNRESET' });
  expect(toConnectionError(renamed).code).toBe('ECONNRESET');
  expect(toConnectionError(Object.assign(new Error('late'), { name: 'TimeoutError' })).code).toBe(
    'TimeoutError',
  );
});

it('uses the first error if Node has tried several IP addresses', async () => {
  const error = await new Promise<unknown>((resolve) =>
    connect({ host: 'localhost', port: 1, autoSelectFamily: true }).once('error', resolve),
  );
  expect(toConnectionError(error).code).toBe('ECONNREFUSED');
  expect(toConnectionError(new AggregateError([error])).code).toBe('ECONNREFUSED');
});

it('accepts thrown values that are not errors', () => {
  expect(toConnectionError('thrown text').code).toBe('string');
});
