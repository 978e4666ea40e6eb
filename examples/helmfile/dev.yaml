# The environment "dev" only runs the daemon. To add a drill or a watcher, copy its block from prod.yaml.
# Change the context, the bucket and the role.
kubeContext: development
frequency: 6h
retain: { last: 8 }
aws_storage: { s3_bucket: acme-dev-vault-snapshots, s3_region: eu-central-1, s3_key_prefix: raft_snapshots }
# This role needs the permissions in docs/policies/s3-daemon.json.
role: arn:aws:iam::444455556666:role/vault-snapshotd
