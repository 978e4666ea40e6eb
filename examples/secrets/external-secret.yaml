# Copies the daemon's S3 access key from a secret store into the Secret that values.yaml mounts.
# Change the name of the store and the path of the secret. Do not use the Vault that you are backing up.
apiVersion: external-secrets.io/v1
kind: ExternalSecret
metadata:
  name: vault-snapshotd-s3
  namespace: vault
spec:
  refreshInterval: 1h
  secretStoreRef: { kind: ClusterSecretStore, name: aws-secrets-manager }
  target: { name: vault-snapshotd-s3 }
  data:
    - secretKey: access_key_id
      remoteRef: { key: vault-snapshotd/s3, property: access_key_id }
    - secretKey: secret_access_key
      remoteRef: { key: vault-snapshotd/s3, property: secret_access_key }
