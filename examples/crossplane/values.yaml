# Values for the release "vault-snapshotd", using the bucket, key and role defined in this directory. Change the image
# and the account.
image: { repository: registry.example.com/vault-snapshotd }
serviceAccount:
  annotations: { eks.amazonaws.com/role-arn: arn:aws:iam::111122223333:role/vault-snapshotd }
extraSecretEnvironmentVars:
  - { envName: VAULT_SNAPSHOTD_AWS_STORAGE_S3_BUCKET, secretName: vault-snapshots-bucket, secretKey: id }
  - { envName: VAULT_SNAPSHOTD_AWS_STORAGE_S3_REGION, secretName: vault-snapshots-bucket, secretKey: region }
config:
  frequency: 1h
  canary: secret/check_timestamp
  retain: { within: 14d, daily: 30, monthly: 6 }
  aws_storage:
    s3_key_prefix: raft_snapshots
    # The bucket has the same defaults. With these settings, the daemon also checks the lock and the key of each snapshot.
    s3_object_lock: 14d
    s3_options: { ServerSideEncryption: 'aws:kms', SSEKMSKeyId: alias/vault-snapshots }
