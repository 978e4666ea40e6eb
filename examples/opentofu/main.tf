# Creates a bucket, an IAM user for the daemon, and the daemon's policy and AppRole in Vault.
# The bucket keeps each snapshot for 14 days, even if an attacker with that user's key deletes it.
# Change the values in "locals", and name a bucket that does not exist yet. This file also works with Terraform.
# Unless AppRole is already enabled, first run: vault auth enable approle
terraform {
  required_providers {
    aws   = { source = "hashicorp/aws", version = "~> 6.0" }
    vault = { source = "hashicorp/vault", version = "~> 5.0" }
  }
}

locals {
  bucket = "acme-vault-snapshots"
  prefix = "raft_snapshots"
  region = "eu-central-1"
  # The daemon's "retain" must keep snapshots at least this long.
  lock_days = 14

  # docs/policies/s3-daemon.json
  permissions = {
    Version = "2012-10-17"
    Statement = [
      {
        Sid    = "KeepSnapshots"
        Effect = "Allow"
        Action = [
          "s3:PutObject",
          "s3:PutObjectRetention",
          "s3:GetObject",
          "s3:GetObjectVersion",
          "s3:DeleteObject",
          "s3:AbortMultipartUpload",
          "s3:GetObjectRetention",
          "s3:GetObjectLegalHold",
        ]
        Resource = "arn:aws:s3:::${local.bucket}/${local.prefix}/*"
      },
      {
        Sid      = "DeleteProbeVersions"
        Effect   = "Allow"
        Action   = "s3:DeleteObjectVersion"
        Resource = "arn:aws:s3:::${local.bucket}/${local.prefix}/vault-snapshotd-probe-*"
      },
      {
        Sid    = "KeepSnapshotVersions"
        Effect = "Deny"
        Action = "s3:DeleteObjectVersion"
        Resource = [
          "arn:aws:s3:::${local.bucket}/${local.prefix}/*.snap*",
          "arn:aws:s3:::${local.bucket}/${local.prefix}/manifests/*",
        ]
      },
      {
        Sid       = "ListSnapshots"
        Effect    = "Allow"
        Action    = ["s3:ListBucket", "s3:ListBucketVersions"]
        Resource  = "arn:aws:s3:::${local.bucket}"
        Condition = { StringLike = { "s3:prefix" = "${local.prefix}/*" } }
      },
      {
        Sid      = "FindUnfinishedUploads"
        Effect   = "Allow"
        Action   = "s3:ListBucketMultipartUploads"
        Resource = "arn:aws:s3:::${local.bucket}"
      },
    ]
  }
}

provider "aws" {
  region = local.region
}

# Uses VAULT_ADDR and VAULT_TOKEN.
provider "vault" {}

resource "aws_s3_bucket" "snapshots" {
  bucket              = local.bucket
  object_lock_enabled = true
}

resource "aws_s3_bucket_versioning" "snapshots" {
  bucket = aws_s3_bucket.snapshots.id
  versioning_configuration {
    status = "Enabled"
  }
}

resource "aws_s3_bucket_object_lock_configuration" "snapshots" {
  bucket = aws_s3_bucket_versioning.snapshots.bucket
  rule {
    # In COMPLIANCE mode, not even an administrator can remove the lock.
    default_retention {
      mode = "GOVERNANCE"
      days = local.lock_days
    }
  }
}

resource "aws_s3_bucket_lifecycle_configuration" "snapshots" {
  bucket = aws_s3_bucket_versioning.snapshots.bucket
  rule {
    id     = "unfinished"
    status = "Enabled"
    filter {}
    abort_incomplete_multipart_upload {
      days_after_initiation = 7
    }
  }
  # In a versioned bucket, deleting a snapshot only hides it. This rule frees the space.
  rule {
    id     = "deleted"
    status = "Enabled"
    filter {}
    noncurrent_version_expiration {
      noncurrent_days = local.lock_days
    }
    expiration {
      expired_object_delete_marker = true
    }
  }
}

resource "aws_s3_bucket_public_access_block" "snapshots" {
  bucket                  = aws_s3_bucket.snapshots.id
  block_public_acls       = true
  block_public_policy     = true
  ignore_public_acls      = true
  restrict_public_buckets = true
}

# The daemon gets its own user, because the role that unseals Vault must not be able to read the snapshots. An instance
# profile is no alternative: an EC2 instance has only one, and all of its processes can use it.
resource "aws_iam_user" "snapshots" {
  name = "vault-snapshotd"
}

resource "aws_iam_user_policy" "snapshots" {
  name   = "vault-snapshotd"
  user   = aws_iam_user.snapshots.name
  policy = jsonencode(local.permissions)
}

resource "vault_policy" "snapshots" {
  name   = "vault-snapshotd"
  policy = <<-END
    path "sys/storage/raft/snapshot" {
      capabilities = ["read"]
    }
    path "auth/approle/role/vault-snapshotd/secret-id/lookup" {
      capabilities = ["update"]
    }
    path "secret/data/check_timestamp*" {
      capabilities = ["create", "update", "read"]
    }
    path "sys/mounts" {
      capabilities = ["read"]
    }
  END
}

# Do not manage the auth method in this file, or "tofu destroy" deletes the roles of other applications, too.
# If your state already has it, first run: tofu state rm vault_auth_backend.approle
resource "vault_approle_auth_backend_role" "snapshots" {
  backend        = "approle"
  role_name      = "vault-snapshotd"
  token_policies = [vault_policy.snapshots.name]
  token_ttl      = 3600
}

output "role_id" {
  value = vault_approle_auth_backend_role.snapshots.role_id
}

# Create the access key and the secret ID with these commands, so that they stay out of the state file.
output "create_access_key" {
  value = "aws iam create-access-key --user-name ${aws_iam_user.snapshots.name}"
}

output "create_secret_id" {
  value = "vault write -force -field=secret_id auth/approle/role/vault-snapshotd/secret-id"
}
