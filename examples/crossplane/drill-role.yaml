# The IAM role for drills on EKS, with IRSA. It cannot add, replace or delete snapshots.
# Change the account, the region, the cluster's OIDC provider, the bucket, and the auto-unseal key.
apiVersion: iam.aws.m.upbound.io/v1beta1
kind: Role
metadata:
  name: vault-snapshotd-drill
  namespace: vault
spec:
  forProvider:
    assumeRolePolicy: |
      {
        "Version": "2012-10-17",
        "Statement": [
          {
            "Effect": "Allow",
            "Principal": {
              "Federated": "arn:aws:iam::111122223333:oidc-provider/oidc.eks.eu-central-1.amazonaws.com/id/EXAMPLE"
            },
            "Action": "sts:AssumeRoleWithWebIdentity",
            "Condition": {
              "StringEquals": {
                "oidc.eks.eu-central-1.amazonaws.com/id/EXAMPLE:aud": "sts.amazonaws.com",
                "oidc.eks.eu-central-1.amazonaws.com/id/EXAMPLE:sub": "system:serviceaccount:vault:vault-snapshotd-drill"
              }
            }
          }
        ]
      }
---
# These are the permissions in docs/policies/s3-read-only.json, plus storing drill records and using the bucket's key.
apiVersion: iam.aws.m.upbound.io/v1beta1
kind: RolePolicy
metadata:
  name: vault-snapshotd-drill-bucket
  namespace: vault
spec:
  forProvider:
    roleRef: { name: vault-snapshotd-drill }
    policy: |
      {
        "Version": "2012-10-17",
        "Statement": [
          {
            "Sid": "ReadSnapshots",
            "Effect": "Allow",
            "Action": ["s3:GetObject", "s3:GetObjectVersion", "s3:GetObjectRetention"],
            "Resource": "arn:aws:s3:::acme-vault-snapshots/raft_snapshots/*"
          },
          {
            "Sid": "ListSnapshots",
            "Effect": "Allow",
            "Action": ["s3:ListBucket", "s3:ListBucketVersions"],
            "Resource": "arn:aws:s3:::acme-vault-snapshots",
            "Condition": { "StringLike": { "s3:prefix": "raft_snapshots/*" } }
          },
          {
            "Sid": "RecordDrills",
            "Effect": "Allow",
            "Action": "s3:PutObject",
            "Resource": "arn:aws:s3:::acme-vault-snapshots/raft_snapshots/manifests/drill-*"
          },
          {
            "Sid": "UseBucketKey",
            "Effect": "Allow",
            "Action": ["kms:GenerateDataKey", "kms:Decrypt"],
            "Resource": "arn:aws:kms:eu-central-1:111122223333:key/*",
            "Condition": {
              "StringEquals": { "kms:ViaService": "s3.eu-central-1.amazonaws.com" },
              "ForAnyValue:StringEquals": { "kms:ResourceAliases": "alias/vault-snapshots" }
            }
          }
        ]
      }
---
# With auto-unseal, a drill needs Vault's KMS key, which lets this role decrypt every secret. Without auto-unseal,
# remove this policy.
apiVersion: iam.aws.m.upbound.io/v1beta1
kind: RolePolicy
metadata:
  name: vault-snapshotd-drill-seal
  namespace: vault
spec:
  forProvider:
    roleRef: { name: vault-snapshotd-drill }
    policy: |
      {
        "Version": "2012-10-17",
        "Statement": [
          {
            "Sid": "UnsealSnapshots",
            "Effect": "Allow",
            "Action": ["kms:Encrypt", "kms:Decrypt", "kms:DescribeKey"],
            "Resource": "arn:aws:kms:eu-central-1:111122223333:key/1234abcd-12ab-34cd-56ef-1234567890ab"
          }
        ]
      }
