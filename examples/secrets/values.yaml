# Values for the chart: mounts the Secret "vault-snapshotd-s3", and reads the S3 key from it. You can rotate the key
# without a restart.
# Change the image and the bucket.
image: { repository: registry.example.com/vault-snapshotd }
config:
  aws_storage:
    s3_bucket: acme-vault-snapshots
    s3_region: eu-central-1
    s3_key_prefix: raft_snapshots
    access_key_id: { file: /run/secrets/s3/access_key_id }
    secret_access_key: { file: /run/secrets/s3/secret_access_key }
extraVolumes:
  - name: s3
    secret: { secretName: vault-snapshotd-s3, defaultMode: 0440 }
extraVolumeMounts:
  - { name: s3, mountPath: /run/secrets/s3, readOnly: true }
