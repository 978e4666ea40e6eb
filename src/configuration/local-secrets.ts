// The sources of secrets on this host: environment variables, files and systemd credentials. A source reads
// its secret again on each use.

import { join } from 'node:path';
import { unlessFileSystemHangs } from '../base/file-system.ts';
import { type Environment, Secret, type SecretSource } from '../base/secret.ts';
import { readRegularFile } from '../base/users/trusted-file.ts';
import { type Advice, reasonOf, SnapshotError } from '../errors.ts';

const MAX_SECRET_BYTES = 65_536;

export function environmentSecret(name: string, env: Environment): SecretSource {
  return {
    origin: `env ${name}`,
    async read() {
      // `hasOwn` keeps a name such as "constructor" from finding an inherited property.
      const text = Object.hasOwn(env, name) ? env[name] : undefined;
      if (text) return new Secret(text);
      throw unavailableError(`environment variable ${name} is empty or not set`);
    },
  };
}

export function fileSecret(path: string): SecretSource {
  return { origin: `file ${path}`, path, read: () => readSecretFile(path) };
}

/**
 * Returns a systemd credential: a file in `$CREDENTIALS_DIRECTORY`, which systemd creates for the service.
 */
export function credentialSecret(name: string, env: Environment): SecretSource {
  const path = env.CREDENTIALS_DIRECTORY && join(env.CREDENTIALS_DIRECTORY, name);
  return {
    origin: `credential ${name}`,
    ...(path && { path }),
    async read() {
      if (path) return readSecretFile(path);
      const advice =
        `add LoadCredential=${name}:/path/to/file to the systemd unit. ` +
        `In a shell, set CREDENTIALS_DIRECTORY to the file's directory`;
      throw unavailableError(`credential ${name}: CREDENTIALS_DIRECTORY is not set`, { advice });
    },
  };
}

export function isSystemdCredential({ origin }: SecretSource): boolean {
  return origin.startsWith('credential ');
}

async function readSecretFile(path: string): Promise<Secret> {
  const read = async () => String(await readRegularFile(path, MAX_SECRET_BYTES));
  const text = await unlessFileSystemHangs(path, read).catch((cause: unknown) => {
    throw unavailableError(`${path}: ${reasonOf(cause)}`, { cause });
  });
  const secret = text.replace(/\r?\n$/, '');
  if (secret === '') throw unavailableError(`${path} is empty`);
  return new Secret(secret);
}

function unavailableError(message: string, options?: { cause?: unknown; advice?: Advice }): SnapshotError {
  return new SnapshotError('secret_unavailable', message, options);
}
