# Updates are grouped into one pull request per ecosystem. Major npm and pip updates get their own, for a closer review.
version: 2
updates:
  - package-ecosystem: npm
    directory: /
    schedule: { interval: weekly }
    groups: { npm: { update-types: [minor, patch] } }
  - package-ecosystem: github-actions
    directory: /
    schedule: { interval: weekly }
    groups: { actions: { patterns: ['*'] } }
  # The servers that the tests start. The upgrade test needs the old version in openbao-2.6, so that is not listed.
  # Dependabot cannot update the servers from conda-forge and Debian, such as MinIO, Garage and Ceph: see test/support/servers/install/binaries.ts.
  - package-ecosystem: pip
    directories:
      - /test/support/servers/python/aiosmtpd
      - /test/support/servers/python/ansible-core
      - /test/support/servers/python/fake-gcs-server
      - /test/support/servers/python/moto
      - /test/support/servers/python/openbao
      - /test/support/servers/python/pyftpdlib
      - /test/support/servers/python/rclone
      - /test/support/servers/python/seaweedfs
    schedule: { interval: monthly }
    groups: { python: { update-types: [minor, patch] } }
