# The policy of a drill that logs in to the restored server, for Vault and OpenBao:
#   vault policy write vault-snapshotd-drill drill-policy.hcl
# The role also works in the live cluster, so only add the secrets that are in "drill.paths".

# The "canary" in the KV version 2 mount "secret".
path "secret/data/check_timestamp" {
  capabilities = ["read"]
}

# The paths of the secrets engines and auth methods, so that the drill can check that each one responds.
path "sys/mounts" {
  capabilities = ["read"]
}

path "sys/auth" {
  capabilities = ["read"]
}

# The drill checks that its token works. Vault's "default" policy allows this, too.
path "auth/token/lookup-self" {
  capabilities = ["read"]
}
