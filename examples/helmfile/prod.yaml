# The environment "prod" runs the daemon, a weekly drill, and a watcher in another Kubernetes cluster.
# Change the contexts, the bucket, the roles, and the drill's image and subnet.
kubeContext: production
# The drill uses this, too: it fails if a snapshot has been overdue for a day.
frequency: 1h
retain: { within: 14d, daily: 30, monthly: 6 }
aws_storage: { s3_bucket: acme-vault-snapshots, s3_region: eu-central-1, s3_key_prefix: raft_snapshots }
# This role needs the permissions in docs/policies/s3-daemon.json.
role: arn:aws:iam::111122223333:role/vault-snapshotd

drill:
  # This role needs the permissions in docs/policies/s3-read-only.json, and s3:PutObject for
  # raft_snapshots/manifests/drill-*.
  role: arn:aws:iam::111122223333:role/vault-snapshotd-drill
  serverImage: hashicorp/vault:2.0
  # The drill must not reach this database. That proves that the network policy is enforced.
  probe: ['db.example.com:5432']
  # Only allow the VPC endpoints for S3 and STS. Otherwise, the restored server could revoke real leases.
  endpointSubnet: 10.0.40.0/24
  # Set the memory limit to five times the size of the snapshot.
  memory: 5Gi

# The watcher reads its heartbeat URL from the key "ping-address" of the Secret "watcher". Create that first.
watch:
  kubeContext: monitoring
  # This role needs the permissions in docs/policies/s3-read-only.json, and kms:Decrypt if the bucket has a KMS key.
  role: arn:aws:iam::111122223333:role/vault-snapshotd-watch
