# Values for the release "vault-snapshotd-drill", which tests a restore every week with the role in drill-role.yaml.
# Change the images, the account, the seal, the database and the subnet.
mode: drill
image: { repository: registry.example.com/vault-snapshotd }
serviceAccount:
  annotations: { eks.amazonaws.com/role-arn: arn:aws:iam::111122223333:role/vault-snapshotd-drill }
drill:
  serverImage: hashicorp/vault:2.0
  # Copy this from your servers. Without auto-unseal, remove it and the variables from "drill-login".
  seal: |
    seal "awskms" {
      region     = "eu-central-1"
      kms_key_id = "1234abcd-12ab-34cd-56ef-1234567890ab"
    }
extraSecretEnvironmentVars:
  - { envName: VAULT_SNAPSHOTD_AWS_STORAGE_S3_BUCKET, secretName: vault-snapshots-bucket, secretKey: id }
  - { envName: VAULT_SNAPSHOTD_AWS_STORAGE_S3_REGION, secretName: vault-snapshots-bucket, secretKey: region }
  # The AppRole that reads the restored data. examples/README.md shows how to create it.
  - { envName: VAULT_SNAPSHOTD_DRILL_ROLE_ID, secretName: drill-login, secretKey: role-id }
  - { envName: VAULT_SNAPSHOTD_DRILL_SECRET_ID, secretName: drill-login, secretKey: secret-id }
config:
  # Keep these the same as in values.yaml. The drill fails if a snapshot has been overdue for a day.
  frequency: 1h
  canary: secret/check_timestamp
  aws_storage:
    s3_key_prefix: raft_snapshots
  drill:
    # The drill must not reach this database. That proves that the network policy is enforced.
    probe: ['db.example.com:5432']
networkPolicy:
  egress:
    # Only allow the VPC endpoints for S3, STS and KMS. Otherwise, the restored server could revoke real leases.
    - to: [{ ipBlock: { cidr: 10.0.40.0/24 } }]
      ports: [{ port: 443 }]
# Set the memory limit to five times the size of the snapshot.
resources: { limits: { memory: 5Gi } }
