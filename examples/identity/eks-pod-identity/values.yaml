# Values for the chart. Deploy role.yaml first, because pods that were created before it get no credentials. Change the
# image and the bucket.
image: { repository: registry.example.com/vault-snapshotd }
config:
  aws_storage: { s3_bucket: acme-vault-snapshots, s3_region: eu-central-1, s3_key_prefix: raft_snapshots }
