import { X509Certificate } from 'node:crypto';
import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { createSecureContext, getCACertificates, type SecureContext } from 'node:tls';
import { unlessFileSystemHangs } from '../../../base/file-system.ts';
import { secureContexts } from '../../../base/http/authorities.ts';
import { readRegularFile } from '../../../base/users/trusted-file.ts';
import type { GeneralSettings } from '../../../configuration/keys/keys.ts';
import { reasonOf, SnapshotError } from '../../../errors.ts';

export type TlsSettings = Partial<GeneralSettings['tls']>;

/**
 * Reads the configured certificates, and returns a TLS context for them. Each call returns the same context
 * until the files change.
 */
export async function loadSecureContext({
  ca_cert,
  client_cert,
  client_key,
}: TlsSettings): Promise<SecureContext> {
  const [ca, cert, key] = await Promise.all([
    ca_cert && readPem('ca_cert', ca_cert),
    client_cert && readPem('client_cert', client_cert),
    client_key?.read().then((secret) => secret.reveal()),
  ]);
  return secureContexts.get(JSON.stringify(['vault', ca, cert, key]), () => {
    const options = {
      ca: ca || readSystemAuthorities() || undefined,
      cert,
      key,
      allowPartialTrustChain: true,
    };
    try {
      return createSecureContext(options);
    } catch (error) {
      throw tlsFileError('client_cert', `cannot be used with client_key: ${reasonOf(error)}`, error);
    }
  });
}

/** Reads the first certificate in `tls.client_cert`, which is the client's own. */
export async function readClientCertificate(path: string): Promise<X509Certificate> {
  const pem = await readPem('client_cert', path);
  try {
    return new X509Certificate(pem);
  } catch (error) {
    throw tlsFileError('client_cert', `${path} is not a certificate: ${reasonOf(error)}`, error);
  }
}

/**
 * Returns the CAs to trust if `tls.ca_cert` is not set. Like the `vault` command, we trust the system's CAs
 * instead of Node's built-in list. The CAs are joined into one string, which halves the time to load them.
 */
function readSystemAuthorities(): string {
  const certificates = new Set([...getCACertificates('system'), ...getCACertificates('extra')]);
  return [...certificates].join('\n');
}

/** Reads a PEM file, or all PEM files in a directory. `key` is the name of the setting, for errors. */
async function readPem(key: string, path: string): Promise<string> {
  const read = async () => {
    const names = await readdir(path).catch(() => undefined);
    if (names === undefined) return String(await readRegularFile(path));
    const files = names.sort().map((name) => readRegularFile(join(path, name)).then(String, () => ''));
    return (await Promise.all(files)).filter(isPem).join('\n');
  };
  const pem = await unlessFileSystemHangs(path, read).catch((error: unknown) => {
    throw tlsFileError(key, `cannot read ${path}: ${reasonOf(error)}`, error);
  });
  if (isPem(pem)) return pem;
  throw tlsFileError(key, `${path} is not in PEM format`);
}

function isPem(text: string): boolean {
  return text.includes('-----BEGIN ');
}

function tlsFileError(key: string, message: string, cause?: unknown): SnapshotError {
  const advice = `set "tls.${key}" to a PEM file that the daemon's user can read, in a directory that it can enter`;
  return new SnapshotError('vault_tls', `tls.${key}: ${message}`, { cause, advice });
}
