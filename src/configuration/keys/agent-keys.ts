// This program replaces the Lucretius snapshot agent and its forks, and reads their configuration
// files. This file translates their keys that have another name or meaning here. "Agent" never means
// Vault Agent here. The translation `null` skips a key, and `refused` makes the key an error. The
// translations for each kind of destination are in `drivers/`.

import type { Fields } from '../../base/fields.ts';
import { linkTo } from '../../base/version.ts';
import type { AgentKeys } from './key-definition.ts';

function isAppRole({ vault_auth_method: method, role_id }: Fields): boolean {
  return Boolean(role_id) && (!method || method === 'approle');
}

export const AGENT_KEYS: AgentKeys = {
  // Only editors use `$schema`, to find the JSON Schema.
  $schema: null,
  // `daemon: false` is handled in `configuration.ts`.
  daemon: null,
  approle: (path, block) => (isAppRole(block) ? { vault_auth_path: path } : {}),
  k8s_auth_role: (role, block) => (isAppRole(block) ? {} : { vault_auth_role: role }),
  k8s_auth_path: (path, block) => (isAppRole(block) ? {} : { vault_auth_path: path }),
  // Some configurations for the Lucretius agent have `vault_auth_path: kubernetes` although they use an
  // AppRole. In that case, the path is ignored.
  vault_auth_path: (path, block) =>
    isAppRole(block) && path === 'kubernetes' ? {} : { vault_auth_path: path },
  skip_ssl_verify: 'tls.skip_verify',
  file_encryption_pass: {
    refused:
      'not supported, because every Vault host would have the password: ' +
      `set "encrypt" to a public key instead (${linkTo('docs/encryption.md')})`,
  },
  swift_storage: {
    refused: 'not supported: use "aws_storage", with the URL of Swift\'s S3 API as "s3_endpoint"',
  },
};

export const AGENT_DESTINATION_KEYS: AgentKeys = {
  // `enabled: false` is handled in `parse/parse-configuration.ts`.
  enabled: null,
  // `encrypt` inside a destination is an error. If it were treated as an unknown key, it would only cause a
  // warning, and the snapshots would be stored unencrypted.
  encrypt: { refused: 'applies to all destinations: move it to the top level' },
};
