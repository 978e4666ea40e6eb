import { createSecureContext, getCACertificates, type SecureContext } from 'node:tls';
import { reasonOf, SnapshotError } from '../../errors.ts';
import { SharedCache } from '../async/shared-cache.ts';
import { unlessFileSystemHangs } from '../file-system.ts';
import type { Environment } from '../secret.ts';
import { readRegularFile } from '../users/trusted-file.ts';
import type { HttpRoute } from './agent.ts';
import { proxyFor } from './proxy.ts';

/**
 * Lets clients with the same CAs share a TLS context. With the system's CAs, each context takes more than a
 * megabyte of memory and 50 ms to create.
 */
export const secureContexts = new SharedCache<SecureContext>();

const ADVICE = "check that the file exists, is in PEM format, and is readable by the daemon's user";

/** The paths of PEM files with additional CAs: one, several or none. */
export type CaFiles = string | readonly string[] | undefined;

/** Returns a TLS context that trusts the CAs of Node, of the system, and in these files. */
export async function trustAuthorities(files: CaFiles): Promise<SecureContext> {
  const additionalCas = await Promise.all([files ?? []].flat().map(readPem));
  const create = () => {
    // Most CAs are both in Node's list and in the system's list, with different whitespace at the end.
    // Removing the duplicates and joining the rest into one string halves the load time.
    const builtInCas = new Set(
      [...getCACertificates('default'), ...getCACertificates('system')].map((pem) => pem.trim()),
    );
    return createSecureContext({
      ca: [[...builtInCas].join('\n'), ...additionalCas],
      allowPartialTrustChain: true,
    });
  };
  try {
    return secureContexts.get(`storage ${additionalCas.join('\n')}`, create);
  } catch (cause) {
    throw misconfiguredError(`${files ?? "the system's CAs"}: invalid certificate`, cause);
  }
}

export async function createRoute(url: URL, env: Environment, caCertFiles: CaFiles): Promise<HttpRoute> {
  const secureContext = url.protocol === 'http:' ? undefined : await trustAuthorities(caCertFiles);
  return { tls: { secureContext }, proxy: proxyFor(url, env) };
}

/** Reads a file with CAs. Throws if it contains no certificate, which Node would silently accept. */
async function readPem(file: string): Promise<string> {
  const text = await unlessFileSystemHangs(file, () => readRegularFile(file).then(String)).catch(
    (cause: unknown) => {
      const message = `cannot read the CA certificate ${file}: ${reasonOf(cause)}`;
      // The code `storage_failed` allows retries, because the file might appear later.
      throw new SnapshotError('storage_failed', message, { cause, advice: ADVICE });
    },
  );
  if (text.includes('-----BEGIN CERTIFICATE-----')) return text;
  throw misconfiguredError(`${file}: no CA certificate in PEM format found`, undefined);
}

function misconfiguredError(message: string, cause: unknown): SnapshotError {
  return new SnapshotError('storage_misconfigured', message, { cause, advice: ADVICE });
}
