# The KMS key that encrypts the bucket. Without it, no snapshot can be read, so its policy denies deleting and disabling it.
# This is not Vault's auto-unseal key. Change the account and the region.
apiVersion: kms.aws.m.upbound.io/v1beta1
kind: Key
metadata:
  name: vault-snapshots
  namespace: vault
  # When the key exists, enter its ID here. Otherwise, a new Kubernetes cluster creates a second key.
  # annotations: { crossplane.io/external-name: KEY_ID }
spec:
  # Without "Delete", the key stays if this resource is removed.
  managementPolicies: [Observe, Create, Update, LateInitialize]
  forProvider:
    region: eu-central-1
    description: Encrypts the bucket with the snapshots of Vault
    enableKeyRotation: true
    policy: |
      {
        "Version": "2012-10-17",
        "Statement": [
          {
            "Sid": "UseIamPolicies",
            "Effect": "Allow",
            "Principal": { "AWS": "arn:aws:iam::111122223333:root" },
            "Action": "kms:*",
            "Resource": "*"
          },
          {
            "Sid": "KeepKey",
            "Effect": "Deny",
            "Principal": { "AWS": "*" },
            "Action": ["kms:ScheduleKeyDeletion", "kms:DisableKey"],
            "Resource": "*"
          }
        ]
      }
---
# The key's ID is not known in advance, so the roles and the daemon refer to it by this alias.
apiVersion: kms.aws.m.upbound.io/v1beta1
kind: Alias
metadata:
  name: vault-snapshots
  namespace: vault
spec:
  # Without "Update", the alias never moves to another key, which would lock the roles out of all earlier snapshots.
  managementPolicies: [Observe, Create, LateInitialize]
  forProvider:
    region: eu-central-1
    targetKeyIdRef: { name: vault-snapshots }
