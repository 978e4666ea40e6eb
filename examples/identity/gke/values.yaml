# Values for the chart. role.sh grants the permissions directly to the service account, so it needs no annotation.
# Change the image and the bucket.
image: { repository: registry.example.com/vault-snapshotd }
config:
  google_storage: { bucket: acme-vault-snapshots, prefix: prod }
