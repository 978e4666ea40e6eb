# The role for the daemon on EKS, with IRSA. Change the account, the cluster's OIDC provider, and the bucket. Then run
#   aws cloudformation deploy --stack-name vault-snapshotd --template-file role.yaml --capabilities CAPABILITY_NAMED_IAM
Resources:
  Role:
    Type: AWS::IAM::Role
    Properties:
      RoleName: vault-snapshotd
      AssumeRolePolicyDocument:
        Version: '2012-10-17'
        Statement:
          - Effect: Allow
            Principal: { Federated: arn:aws:iam::111122223333:oidc-provider/oidc.eks.eu-central-1.amazonaws.com/id/EXAMPLE }
            Action: sts:AssumeRoleWithWebIdentity
            Condition:
              StringEquals:
                oidc.eks.eu-central-1.amazonaws.com/id/EXAMPLE:aud: sts.amazonaws.com
                oidc.eks.eu-central-1.amazonaws.com/id/EXAMPLE:sub: system:serviceaccount:vault:vault-snapshotd
      Policies:
        - PolicyName: snapshots
          # docs/policies/s3-daemon.json
          PolicyDocument:
            Version: '2012-10-17'
            Statement:
              - Sid: KeepSnapshots
                Effect: Allow
                Action:
                  - s3:PutObject
                  - s3:PutObjectRetention
                  - s3:GetObject
                  - s3:GetObjectVersion
                  - s3:DeleteObject
                  - s3:AbortMultipartUpload
                  - s3:GetObjectRetention
                  - s3:GetObjectLegalHold
                Resource: arn:aws:s3:::acme-vault-snapshots/raft_snapshots/*
              - Sid: DeleteProbeVersions
                Effect: Allow
                Action: s3:DeleteObjectVersion
                Resource: arn:aws:s3:::acme-vault-snapshots/raft_snapshots/vault-snapshotd-probe-*
              - Sid: KeepSnapshotVersions
                Effect: Deny
                Action: s3:DeleteObjectVersion
                Resource:
                  - arn:aws:s3:::acme-vault-snapshots/raft_snapshots/*.snap*
                  - arn:aws:s3:::acme-vault-snapshots/raft_snapshots/manifests/*
              - Sid: ListSnapshots
                Effect: Allow
                Action: [s3:ListBucket, s3:ListBucketVersions]
                Resource: arn:aws:s3:::acme-vault-snapshots
                Condition: { StringLike: { s3:prefix: raft_snapshots/* } }
              - Sid: FindUnfinishedUploads
                Effect: Allow
                Action: s3:ListBucketMultipartUploads
                Resource: arn:aws:s3:::acme-vault-snapshots
