import { toShellWord } from '../../base/text/shell-word.ts';
import type { CanaryPath } from '../../vault/canary.ts';

interface RoleScriptInput {
  readonly url: string;
  readonly caFile: string | undefined;
  readonly serverName: string | undefined;
  readonly usesAppRole: boolean;
  readonly authMount: string;
  readonly canary: CanaryPath;
}

/**
 * Returns the shell script that prepares Vault for the configuration of `init`. It contains Vault's URL and asks
 * for a token, because sudo drops the operator's variables.
 */
export function renderRoleScript(input: RoleScriptInput): string {
  const { url, caFile, serverName, usesAppRole, authMount, canary } = input;
  const exportIfUnset = (name: string, value: string) =>
    `[ -n "$${name}" ] || export ${name}=${toShellWord(value)}`;
  const defaults = [exportIfUnset('VAULT_ADDR', url)];
  // The CA file is missing if the script runs on a workstation instead of a node.
  if (caFile) defaults.push(`[ ! -e ${toShellWord(caFile)} ] || ${exportIfUnset('VAULT_CACERT', caFile)}`);
  if (serverName) defaults.push(exportIfUnset('VAULT_TLS_SERVER_NAME', serverName));
  const mounts = [
    `auth=${toShellWord(authMount)}`,
    `kv=${toShellWord(canary.mount)}`,
    `kv_namespace=${toShellWord(canary.namespace ?? '')}`,
  ].join('\n');
  const lastStep = usesAppRole ? CREATE_APP_ROLE : MENTION_POLICY;
  return `${[HEADER, defaults.join('\n'), mounts, LOG_IN, WRITE_POLICY, lastStep].join('\n\n')}\n`;
}

const HEADER = `#!/bin/sh
# Prepares Vault or OpenBao for vault-snapshotd. Run it once for the cluster, with a token that can write policies
# and roles, and enable auth methods and secrets engines. Running it again is safe.
set -e
umask 077
directory=$(dirname "$0")
PATH=$PATH:/usr/local/bin
cli=$(command -v vault || command -v bao) || { echo 'cannot find "vault" or "bao" in PATH' >&2; exit 1; }`;

const LOG_IN = `if [ -z "$VAULT_TOKEN$BAO_TOKEN" ] && ! "$cli" token lookup >/dev/null 2>&1; then
  if [ -t 0 ]; then
    trap 'stty echo' EXIT
    trap 'exit 130' INT TERM
    stty -echo
  fi
  printf 'Your Vault token: ' >&2
  read -r VAULT_TOKEN || [ -n "$VAULT_TOKEN" ] || { echo 'none given: set VAULT_TOKEN' >&2; exit 1; }
  echo >&2
  export VAULT_TOKEN
fi`;

const WRITE_POLICY = `# The daemon writes its canary to the KV engine at $kv. In version 1 of KV, paths have no "data/".
"$cli" read -namespace="$kv_namespace" "sys/mounts/$kv" >/dev/null 2>&1 ||
  "$cli" secrets enable -namespace="$kv_namespace" -path="$kv" -version=2 kv
engine=$("$cli" read -namespace="$kv_namespace" -format=json "sys/mounts/$kv")
case $engine in
  *'"version": "2"'*) "$cli" policy write vault-snapshotd "$directory/snapshot-policy.hcl" ;;
  *) sed "s|$kv/data/|$kv/|" "$directory/snapshot-policy.hcl" | "$cli" policy write vault-snapshotd - ;;
esac`;

const CREATE_APP_ROLE = `role=auth/$auth/role/vault-snapshotd
"$cli" read "sys/auth/$auth" >/dev/null 2>&1 || "$cli" auth enable -path="$auth" approle
# An existing role keeps its other policies. They are printed as "[first second]".
policies=$("$cli" read -field=token_policies $role 2>/dev/null | tr -d '[]')
policies=$(printf '%s\\n' vault-snapshotd $policies | sort -u | paste -sd, -)
"$cli" write $role token_policies="$policies" token_ttl=1h
"$cli" read -field=role_id $role/role-id >"$directory/.role-id"
"$cli" write -force -field=secret_id $role/secret-id >"$directory/.secret-id"

# Working credentials are only replaced once Vault has returned both new ones.
for name in role-id secret-id; do
  chgrp --reference="$directory/snapshot-signing-key" "$directory/.$name"
  chmod --reference="$directory/snapshot-signing-key" "$directory/.$name"
  mv "$directory/.$name" "$directory/snapshot-$name"
done
echo "Saved the role ID and a new secret ID in $directory"`;

const MENTION_POLICY = `echo 'Add the policy "vault-snapshotd" to the role or the token of the daemon.'`;
