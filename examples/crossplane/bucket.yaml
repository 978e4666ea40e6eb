# A private bucket that keeps each object for 14 days, even if an attacker with the daemon's role deletes it.
# Change the name and the region. "retain" in values.yaml must keep snapshots at least as long as they are locked.
# Do not name a bucket that has other data: Crossplane would adopt it, and replace its lifecycle rules and its key.
apiVersion: s3.aws.m.upbound.io/v1beta1
kind: Bucket
metadata:
  name: acme-vault-snapshots
  namespace: vault
spec:
  # Without "Delete", the bucket and its settings stay if these resources are removed.
  managementPolicies: [Observe, Create, Update, LateInitialize]
  # The chart reads the bucket's name and region from this Secret, so its pods wait until the bucket exists.
  writeConnectionSecretToRef: { name: vault-snapshots-bucket }
  forProvider:
    region: eu-central-1
    objectLockEnabled: true
---
apiVersion: s3.aws.m.upbound.io/v1beta1
kind: BucketVersioning
metadata:
  name: acme-vault-snapshots
  namespace: vault
spec:
  managementPolicies: [Observe, Create, Update, LateInitialize]
  forProvider:
    region: eu-central-1
    bucketRef: { name: acme-vault-snapshots }
    versioningConfiguration: { status: Enabled }
---
apiVersion: s3.aws.m.upbound.io/v1beta1
kind: BucketObjectLockConfiguration
metadata:
  name: acme-vault-snapshots
  namespace: vault
spec:
  managementPolicies: [Observe, Create, Update, LateInitialize]
  forProvider:
    region: eu-central-1
    bucketRef: { name: acme-vault-snapshots }
    rule:
      # In COMPLIANCE mode, not even an administrator can remove the lock.
      defaultRetention: { mode: GOVERNANCE, days: 14 }
---
apiVersion: s3.aws.m.upbound.io/v1beta1
kind: BucketLifecycleConfiguration
metadata:
  name: acme-vault-snapshots
  namespace: vault
spec:
  managementPolicies: [Observe, Create, Update, LateInitialize]
  forProvider:
    region: eu-central-1
    bucketRef: { name: acme-vault-snapshots }
    # No rule expires current objects, because it would delete the last snapshot if backups stop. If you add one, set
    # "expires_after" in values.yaml and drill-values.yaml to the same age.
    rule:
      - id: unfinished
        status: Enabled
        filter: [{ prefix: '' }]
        abortIncompleteMultipartUpload: [{ daysAfterInitiation: 7 }]
      # In a versioned bucket, deleting a snapshot only hides it. This rule frees the space.
      - id: deleted
        status: Enabled
        filter: [{ prefix: '' }]
        noncurrentVersionExpiration: [{ noncurrentDays: 14 }]
        expiration: [{ expiredObjectDeleteMarker: true }]
---
apiVersion: s3.aws.m.upbound.io/v1beta1
kind: BucketServerSideEncryptionConfiguration
metadata:
  name: acme-vault-snapshots
  namespace: vault
spec:
  managementPolicies: [Observe, Create, Update, LateInitialize]
  forProvider:
    region: eu-central-1
    bucketRef: { name: acme-vault-snapshots }
    rule:
      - applyServerSideEncryptionByDefault:
          sseAlgorithm: aws:kms
          kmsMasterKeyIdRef: { name: vault-snapshots }
        bucketKeyEnabled: true
---
apiVersion: s3.aws.m.upbound.io/v1beta1
kind: BucketPublicAccessBlock
metadata:
  name: acme-vault-snapshots
  namespace: vault
spec:
  managementPolicies: [Observe, Create, Update, LateInitialize]
  forProvider:
    region: eu-central-1
    bucketRef: { name: acme-vault-snapshots }
    blockPublicAcls: true
    blockPublicPolicy: true
    ignorePublicAcls: true
    restrictPublicBuckets: true
