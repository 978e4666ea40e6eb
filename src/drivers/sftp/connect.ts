// Opens a connection to an SFTP server. The server's host key must be *pinned*, which means that the
// configuration lists it in `host_key`. No other server gets credentials or data.

import { createHash } from 'node:crypto';
import type { AnyAuthMethod, ServerHostKeyAlgorithm } from 'ssh2';
import { advise, quotedCommand, SnapshotError } from '../../errors.ts';
import { parseHostPort } from '../file-server.ts';
import { SftpSession } from './session.ts';
import { DEFAULT_SSH_PORT, type SftpSettings } from './settings.ts';

type Ssh2 = typeof import('ssh2');

const HOST_KEY_ALGORITHMS: readonly ServerHostKeyAlgorithm[] = [
  'ssh-ed25519',
  'ecdsa-sha2-nistp256',
  'ecdsa-sha2-nistp384',
  'ecdsa-sha2-nistp521',
  'rsa-sha2-512',
  'rsa-sha2-256',
];

export async function connectSftp(
  settings: SftpSettings,
  ssh2: Ssh2,
  agentSocket: string | undefined,
): Promise<SftpSession> {
  const { user: username, host_key: pinnedKeys = [] } = settings;
  const authHandler = await readAuthMethods(settings, ssh2, agentSocket);
  const client = new ssh2.Client();
  const { promise, resolve, reject } = Promise.withResolvers<SftpSession>();

  // This listener stays after the login, because an error without a listener would end the process.
  client.on('error', (error) => reject(explainLoginError(error, settings)));
  client.on('close', () => reject(new Error('the server closed the connection')));
  client.on('ready', () => {
    client.sftp((error, sftp) =>
      error ? reject(noSftpError(error)) : resolve(new SftpSession(client, sftp)),
    );
  });

  const hostVerifier = (key: Buffer) => {
    const isTrusted = pinnedKeys.some((line) => matchesHostKey(line, key));
    if (!isTrusted) reject(unknownHostKeyError(key, pinnedKeys));
    return isTrusted;
  };

  client.connect({
    ...parseHostPort(settings.host, DEFAULT_SSH_PORT),
    username,
    authHandler,
    hostVerifier,
    algorithms: { serverHostKey: orderAlgorithms(pinnedKeys) },
    // This disables the login timeout of ssh2, because the connection pool already limits the time to
    // connect.
    readyTimeout: 0,
  });
  // Turn off Nagle's algorithm, with which each response would take 40 ms longer.
  client.setNoDelay(true);

  return await promise.catch((error: unknown) => {
    client.destroy();
    throw error;
  });
}

/**
 * Returns the host key algorithms, starting with the algorithms of the keys in the setting `host_key`. A
 * server can have several keys, and presents the key for the first algorithm that it supports. In another
 * order, it could present a key that we do not know.
 */
function orderAlgorithms(pinnedKeys: readonly string[]): ServerHostKeyAlgorithm[] {
  const isPinned = (algorithm: string) => {
    const keyType = algorithm.replace(/^rsa-.*/, 'ssh-rsa');
    return pinnedKeys.some((line) => line.includes(keyType));
  };
  return [
    ...HOST_KEY_ALGORITHMS.filter(isPinned),
    ...HOST_KEY_ALGORITHMS.filter((algorithm) => !isPinned(algorithm)),
  ];
}

/** Reads the secrets again for each connection. */
async function readAuthMethods(
  settings: SftpSettings,
  { utils }: Ssh2,
  agentSocket = '',
): Promise<AnyAuthMethod[]> {
  const { user: username, private_key: source } = settings;
  const password = (await settings.password?.read())?.reveal();
  if (source !== undefined) {
    const [key] = [utils.parseKey((await source.read()).reveal(), password)].flat();
    if (key !== undefined && !(key instanceof Error) && key.isPrivateKey())
      return [{ type: 'publickey', username, key }];
    const reason = key instanceof Error ? key.message : 'is not a private key';
    throw new SnapshotError('storage_misconfigured', `private_key (${source.origin}): ${reason}`);
  }

  if (password === undefined) return [{ type: 'agent', username, agent: agentSocket }];
  // Some servers only accept a password interactively.
  const interactive: AnyAuthMethod = {
    type: 'keyboard-interactive',
    username,
    prompt: (_name, _instructions, _language, prompts, answer) => answer(prompts.map(() => password)),
  };
  return [{ type: 'password', username, password }, interactive];
}

/** Returns the fingerprint of a key, as OpenSSH prints it. */
function fingerprintOf(key: Buffer): string {
  return `SHA256:${createHash('sha256').update(key).digest('base64').replace('=', '')}`;
}

/**
 * Whether a line of the setting `host_key` has this key or its fingerprint. A line with a marker from
 * `known_hosts`, such as `@revoked`, never matches.
 */
function matchesHostKey(line: string, key: Buffer): boolean {
  const words = line.startsWith('@') ? [] : line.split(/\s+/);
  return words.includes(key.toString('base64')) || words.includes(fingerprintOf(key));
}

function unknownHostKeyError(key: Buffer, pinnedKeys: readonly string[]): SnapshotError {
  // An SSH key begins with the name of its type, after four bytes for the length of that name.
  const type = key.toString('latin1', 4, 4 + key.readUInt32BE(0));
  const file = `/etc/ssh/ssh_host_${/ecdsa|rsa/.exec(type)?.[0] ?? 'ed25519'}_key.pub`;
  const howToCompare = advise`run ${quotedCommand(`ssh-keygen -lf ${file}`)} on the server`;
  const actualKey = `the server has "${type} ${key.toString('base64')}" (${fingerprintOf(key)})`;
  if (pinnedKeys.length === 0)
    return new SnapshotError('storage_misconfigured', `"host_key" is missing: ${actualKey}`, {
      advice: advise`${howToCompare}. If it shows the same key, set "host_key" to it`,
    });
  return new SnapshotError('storage_misconfigured', `the host key does not match "host_key": ${actualKey}`, {
    advice: advise`${howToCompare}, and only change "host_key" if it shows the same key: an attacker might
        be impersonating the server`,
  });
}

/**
 * Translates the errors of a login, which ssh2 marks with `level` instead of `code`. Returns other errors
 * unchanged.
 */
function explainLoginError(error: Error & { readonly level?: string }, settings: SftpSettings): Error {
  if (error.level === 'agent')
    return new SnapshotError('secret_unavailable', `cannot use the SSH agent: ${error.message}`, {
      advice: 'set "private_key", or set SSH_AUTH_SOCK to the socket of a running SSH agent',
    });
  if (error.level !== 'client-authentication') return error;
  return new SnapshotError('storage_login_failed', `login failed for user "${settings.user}"`, {
    advice: loginAdvice(settings),
  });
}

function loginAdvice({ private_key, password }: SftpSettings): string {
  if (private_key)
    return 'check "user", and add the public key of "private_key" to the user\'s authorized_keys';
  if (password) return 'check "user", "password", and whether the server allows password logins';
  return 'check "user", and that "ssh-add -l" lists a key that the server accepts';
}

function noSftpError(cause: Error): SnapshotError {
  return new SnapshotError('storage_unavailable', 'login succeeded, but the server does not offer SFTP', {
    cause,
    advice:
      'check the SSH server\'s log. "Subsystem sftp" might be missing, or root might not own a ChrootDirectory',
  });
}
