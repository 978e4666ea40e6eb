import { defineKey, type KeyDefinitions, type Values } from '../../configuration/keys/key-definition.ts';
import { SERVER_KEYS } from '../file-server.ts';

export const DEFAULT_SSH_PORT = 22;

export const SFTP_KEYS = {
  ...SERVER_KEYS,
  host_key: defineKey(
    'texts',
    "The server's host key: a line from `ssh-keyscan`, or a fingerprint. " +
      'Can be a list while you rotate the key. `vault-snapshotd check` shows the current key.',
    { example: '<ssh-ed25519 AAAA…>' },
  ),
  private_key: defineKey(
    'keyFile',
    "The user's private key. Without a key and a password, the SSH agent at `SSH_AUTH_SOCK` is used.",
    { example: { credential: 'snapshot-ssh-key' } },
  ),
  password: defineKey('secret', "The user's password, or the passphrase of `private_key`."),
} as const satisfies KeyDefinitions;

export type SftpSettings = Values<typeof SFTP_KEYS>;
