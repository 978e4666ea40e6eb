# The daemon's role on EKS, with IRSA. Change the account, the region, the cluster's OIDC provider, and the bucket.
apiVersion: iam.aws.m.upbound.io/v1beta1
kind: Role
metadata:
  name: vault-snapshotd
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
                "oidc.eks.eu-central-1.amazonaws.com/id/EXAMPLE:sub": "system:serviceaccount:vault:vault-snapshotd"
              }
            }
          }
        ]
      }
---
# These are the permissions in docs/policies/s3-daemon.json, plus using the bucket's key, but only through S3.
apiVersion: iam.aws.m.upbound.io/v1beta1
kind: RolePolicy
metadata:
  name: vault-snapshotd-bucket
  namespace: vault
spec:
  forProvider:
    roleRef: { name: vault-snapshotd }
    policy: |
      {
        "Version": "2012-10-17",
        "Statement": [
          {
            "Sid": "KeepSnapshots",
            "Effect": "Allow",
            "Action": [
              "s3:PutObject",
              "s3:PutObjectRetention",
              "s3:GetObject",
              "s3:GetObjectVersion",
              "s3:DeleteObject",
              "s3:AbortMultipartUpload",
              "s3:GetObjectRetention",
              "s3:GetObjectLegalHold"
            ],
            "Resource": "arn:aws:s3:::acme-vault-snapshots/raft_snapshots/*"
          },
          {
            "Sid": "DeleteProbeVersions",
            "Effect": "Allow",
            "Action": "s3:DeleteObjectVersion",
            "Resource": "arn:aws:s3:::acme-vault-snapshots/raft_snapshots/vault-snapshotd-probe-*"
          },
          {
            "Sid": "KeepSnapshotVersions",
            "Effect": "Deny",
            "Action": "s3:DeleteObjectVersion",
            "Resource": [
              "arn:aws:s3:::acme-vault-snapshots/raft_snapshots/*.snap*",
              "arn:aws:s3:::acme-vault-snapshots/raft_snapshots/manifests/*"
            ]
          },
          {
            "Sid": "ListSnapshots",
            "Effect": "Allow",
            "Action": ["s3:ListBucket", "s3:ListBucketVersions"],
            "Resource": "arn:aws:s3:::acme-vault-snapshots",
            "Condition": { "StringLike": { "s3:prefix": "raft_snapshots/*" } }
          },
          {
            "Sid": "FindUnfinishedUploads",
            "Effect": "Allow",
            "Action": "s3:ListBucketMultipartUploads",
            "Resource": "arn:aws:s3:::acme-vault-snapshots"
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
