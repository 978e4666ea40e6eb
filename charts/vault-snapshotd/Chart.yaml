# The release workflow fills in the placeholders.
apiVersion: v2
name: vault-snapshotd
description: Verified raft snapshots of HashiCorp Vault and OpenBao
type: application
version: 1.1.0
appVersion: 1.1.0
kubeVersion: '>=1.25.0-0'
keywords: [vault, openbao, backup, snapshot, restore, raft, disaster-recovery, secrets]
home: https://github.com/OWNER/vault-snapshotd
sources: [https://github.com/OWNER/vault-snapshotd]
maintainers:
  - name: vault-snapshotd maintainers
annotations:
  artifacthub.io/category: security
  artifacthub.io/license: Apache-2.0
  artifacthub.io/images: |
    - name: vault-snapshotd
      image: ghcr.io/OWNER/vault-snapshotd:VERSION
  artifacthub.io/links: |
    - name: Documentation
      url: https://github.com/OWNER/vault-snapshotd/blob/vVERSION/docs/kubernetes.md
    - name: Changelog
      url: https://github.com/OWNER/vault-snapshotd/blob/vVERSION/CHANGELOG.md
    - name: support
      url: https://github.com/OWNER/vault-snapshotd/issues
