# The role for the daemon on EKS, with Pod Identity. Change the name of the cluster and the bucket. Then run
#   aws cloudformation deploy --stack-name vault-snapshotd --template-file role.yaml --capabilities CAPABILITY_IAM
Resources:
  Association:
    Type: AWS::EKS::PodIdentityAssociation
    Properties:
      ClusterName: production
      Namespace: vault
      ServiceAccount: vault-snapshotd
      RoleArn: { Fn::GetAtt: [Role, Arn] }
  Role:
    Type: AWS::IAM::Role
    Properties:
      AssumeRolePolicyDocument:
        Version: '2012-10-17'
        Statement:
          - Effect: Allow
            Principal: { Service: pods.eks.amazonaws.com }
            Action: [sts:AssumeRole, sts:TagSession]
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
