# Values for the chart, with the role in role.yaml. Change the image, the account and the bucket.
image: { repository: registry.example.com/vault-snapshotd }
serviceAccount:
  annotations: { eks.amazonaws.com/role-arn: arn:aws:iam::111122223333:role/vault-snapshotd }
config:
  aws_storage: { s3_bucket: acme-vault-snapshots, s3_region: eu-central-1, s3_key_prefix: raft_snapshots }
