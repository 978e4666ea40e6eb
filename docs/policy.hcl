# The policy vault-snapshotd needs, for Vault and OpenBao:
#   vault policy write vault-snapshotd policy.hcl
# Add it to the role or the token, together with "default", which allows a token to look up, renew and revoke itself.

# The snapshot itself. It contains all of the cluster's secrets, encrypted:
# do not grant this permission to anything else.
path "sys/storage/raft/snapshot" {
  capabilities = ["read"]
}

# Lets the daemon warn you before its AppRole secret ID expires. The lookup only describes secret IDs that the caller
# already has. If your role or its mount has another name, change the path.
path "auth/approle/role/vault-snapshotd/secret-id/lookup" {
  capabilities = ["update"]
}

# The "canary" in the KV version 2 mount "secret", and the secrets that the daemon writes beside it.
path "secret/data/check_timestamp*" {
  capabilities = ["create", "update", "read"]
}

# The paths of the secrets engines, for manifests and alerts. If you remove this, a mass deletion alert shows UUIDs.
path "sys/mounts" {
  capabilities = ["read"]
}
