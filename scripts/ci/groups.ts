// This file says which slow and system tests `.ci/run` runs, and when. Each of them is either in `ROOT_TESTS`,
// which always run, or in exactly one group. A group only runs if its tests or the files that it covers have
// changed since it last passed. fingerprints.ts explains how that is recorded.
//
// All paths start at the root of the repository, and can contain `*` and `**`.

export interface TestGroup {
  /** The test files. */
  readonly tests: readonly string[];
  /**
   * The files and folders whose changes make the group run: the code that it tests more thoroughly than
   * `npm test` does, the pages that it follows, and its own helpers. Code that most tests use is left out.
   */
  readonly covers: readonly string[];
}

/** `npm test -- --core` runs these tests, which log in to a real server, and take and restore snapshots. */
export const CORE_TESTS = [
  'test/integration/vault/real.test.ts',
  'test/e2e/vault/token-renewal.test.ts',
  'test/e2e/daemon/failover.test.ts',
  'test/e2e/daemon/drop-in.test.ts',
  'test/e2e/storage/several-destinations.test.ts',
  'test/e2e/recovery/secrets/recover.test.ts',
  'test/e2e/recovery/restore/restore.test.ts',
  'test/e2e/recovery/bootstrap/bootstrap.test.ts',
  'test/e2e/recovery/drill/drill.test.ts',
];

/**
 * `.ci/run` always runs these tests on HashiCorp Vault. Do not add a test that restores a cluster with
 * autopilot, such as bootstrap-sidecar.slow.test.ts, because Vault 1.21 occasionally deadlocks there.
 */
export const VAULT_TESTS = [
  ...CORE_TESTS,
  'test/system/recovery/drill.test.ts',
  'test/system/recovery/aws-kms.test.ts',
];

/** `.ci/run` always runs these tests as root. */
export const ROOT_TESTS = [
  'test/system/systemd/*.test.ts',
  'test/system/packaging/installing.test.ts',
  'test/system/docs/readme.test.ts',
  'test/system/permissions/*.test.ts',
  'test/system/disks/*.test.ts',
  'test/integration/storage/s3/minio.slow.test.ts',
];

const BUCKET_DRIVERS = [
  'src/storage/drivers/azure',
  'src/storage/drivers/gcs',
  'src/storage/drivers/s3',
  'src/storage/drivers/http-agent.ts',
];
const STORAGE_CONTRACT = ['src/storage/contract.ts', 'test/support/storage'];
const S3_SERVERS = [
  'test/support/servers/storage/ceph.ts',
  'test/support/servers/storage/garage.ts',
  'test/support/servers/storage/minio.ts',
];
const SYSTEMD_HOST = ['test/support/servers/hosts/*systemd*', 'test/support/repository/docs-blocks.ts'];
const RECOVERY_FIXTURES = ['test/support/fixtures/recovery-fixture.ts', 'test/e2e/recovery/auto-unsealed.ts'];

export const GROUPS: Readonly<Record<string, TestGroup>> = {
  // The daemon.
  daemon: {
    tests: [
      'test/e2e/daemon/*.slow.test.ts',
      'test/integration/cluster/**/*.slow.test.ts',
      'test/integration/daemon/*.slow.test.ts',
      'test/system/cluster/*.test.ts',
    ],
    covers: [
      'src/cluster',
      'src/daemon',
      'src/cli/clusters',
      'src/cli/files',
      'src/cli/once.ts',
      'src/configuration/clusters.ts',
      'src/vault/leader.ts',
      'test/endurance/hosts.ts',
    ],
  },
  alerts: {
    tests: [
      'test/e2e/vault/*.slow.test.ts',
      'test/integration/monitoring/*.slow.test.ts',
      'test/system/fixes/*.test.ts',
    ],
    covers: ['src/catalog', 'src/monitoring/alerts', 'src/monitoring/problems', 'test/e2e/fixes'],
  },
  prometheus: {
    tests: ['test/system/monitoring/*.test.ts'],
    covers: [
      'src/monitoring/metrics.ts',
      'src/monitoring/problems',
      'packaging/monitoring',
      'charts/vault-snapshotd/alerts.yaml',
      'test/support/repository/prometheus.ts',
    ],
  },
  'secret-stores': {
    tests: ['test/system/configuration/*.test.ts'],
    covers: ['src/configuration/stores', 'test/support/servers/storage/moto.ts'],
  },
  faults: {
    tests: [
      'test/e2e/security/hostile-proxy.slow.test.ts',
      'test/endurance/kill-points/*.slow.test.ts',
      'test/system/faults/*.test.ts',
      'test/system/storage/local-faults.test.ts',
    ],
    covers: [
      'src/base/file-system.ts',
      'src/cluster/jobs',
      'src/snapshot/leftover.ts',
      'src/snapshot/receive.ts',
      'src/snapshot/spool.ts',
      'src/storage/*.ts',
      'src/storage/drivers/directory-driver.ts',
      'src/storage/drivers/local',
      'src/storage/snapshots',
      'src/vault/snapshot.ts',
      'test/endurance/faults',
      'test/endurance/kill-points',
    ],
  },
  fuzz: {
    tests: ['test/endurance/fuzz/*.slow.test.ts', 'test/integration/snapshot/*.slow.test.ts'],
    covers: [
      'src/base/schema.ts',
      'src/configuration/keys',
      'src/configuration/parse',
      'src/snapshot',
      'src/vault/http/request-path.ts',
      'test/endurance/fuzz',
    ],
  },

  // Destinations.
  buckets: {
    tests: [
      'test/e2e/security/azure.slow.test.ts',
      'test/e2e/security/s3.slow.test.ts',
      'test/e2e/storage/*.slow.test.ts',
      'test/integration/storage/buckets/*.slow.test.ts',
      'test/integration/storage/real-bucket/*.slow.test.ts',
      'test/integration/storage/s3/s3-servers.slow.test.ts',
      'test/system/storage/s3-addressing.test.ts',
      'test/system/storage/unreachable.test.ts',
    ],
    covers: [
      ...BUCKET_DRIVERS,
      'src/base/http',
      'src/storage/errors.ts',
      'src/storage/parts.ts',
      'package-lock.json',
      'docs/policies',
      'docs/providers.md',
      'scripts/test-bucket.ts',
      '.github/workflows/real-bucket.yaml',
      ...STORAGE_CONTRACT,
      ...S3_SERVERS,
      'test/integration/storage/real-bucket',
      'test/support/fakes/gcs',
      'test/support/fakes/s3',
      'test/system/storage/s3-addressing.ts',
      'test/system/storage/unreachable.ts',
    ],
  },
  protection: {
    tests: ['test/e2e/storage/protection/*.slow.test.ts', 'test/system/protection/*.test.ts'],
    covers: [
      ...BUCKET_DRIVERS,
      'src/cli/check/check-destination.ts',
      'src/storage/probe',
      'src/storage/protection.ts',
      'docs/policies',
      'docs/providers.md',
      ...S3_SERVERS,
      'test/e2e/storage/protection/proofs.ts',
      'test/support/proxies/protecting-proxy.ts',
    ],
  },
  'file-servers': {
    tests: [
      'test/integration/storage/files/*.slow.test.ts',
      'test/system/storage/ftps*.test.ts',
      'test/system/storage/openssh*.test.ts',
      'test/system/storage/vsftpd*.test.ts',
    ],
    covers: [
      'src/storage/drivers/*.ts',
      'src/storage/drivers/ftps',
      'src/storage/drivers/sftp',
      'package-lock.json',
      ...STORAGE_CONTRACT,
      'test/support/proxies/nat-gateway.ts',
      'test/support/servers/storage/file-servers.ts',
      'test/support/servers/storage/ftps-servers.ts',
    ],
  },
  restic: {
    tests: ['test/system/plugins/*.test.ts', 'test/system/restic/*.test.ts'],
    covers: [
      'src/storage/drivers/restic',
      'plugins',
      'docs/restic-keys.md',
      ...STORAGE_CONTRACT,
      'test/integration/storage/restic/restic.ts',
      'test/support/servers/storage/restic.ts',
      'test/support/servers/vault/plugin-server.ts',
    ],
  },

  // Recovery.
  restore: {
    tests: [
      'test/e2e/recovery/progress.slow.test.ts',
      'test/e2e/recovery/restore/*.slow.test.ts',
      'test/system/recovery/stolen-credentials.test.ts',
    ],
    covers: [
      'src/base/progress.ts',
      'src/cli/commands/restore.ts',
      'src/recovery/*.ts',
      'src/recovery/restore',
      'src/recovery/select',
      'src/snapshot/signature.ts',
      ...RECOVERY_FIXTURES,
    ],
  },
  bootstrap: {
    tests: ['test/e2e/recovery/bootstrap/*.slow.test.ts'],
    covers: [
      'src/cli/commands/bootstrap.ts',
      'src/cli/recovery/bootstrap-sidecar.ts',
      'src/recovery/*.ts',
      'src/recovery/bootstrap',
      ...RECOVERY_FIXTURES,
      'test/e2e/recovery/bootstrap/sidecar.ts',
    ],
  },
  recover: {
    tests: ['test/e2e/recovery/secrets/*.slow.test.ts'],
    covers: [
      'src/cli/commands/diff.ts',
      'src/cli/commands/recover.ts',
      'src/cli/recovery',
      'src/recovery/*.ts',
      'src/recovery/secrets',
      'src/snapshot/barrier',
      'docs/openbao.md',
      ...RECOVERY_FIXTURES,
    ],
  },
  drill: {
    tests: [
      'test/e2e/recovery/drill/*.slow.test.ts',
      'test/system/recovery/cloud-identities.test.ts',
      'test/system/recovery/drill.test.ts',
      'test/system/recovery/forbidden-isolation.test.ts',
    ],
    covers: [
      'src/cli/commands/drill.ts',
      'src/cli/commands/emergency-kit.ts',
      'src/cli/commands/shell.ts',
      'src/cli/recovery/drill-report.ts',
      'src/recovery/*.ts',
      'src/recovery/drill',
      'src/recovery/sandbox',
      'src/snapshot/barrier/emergency-kit.ts',
      'test/system/recovery/fake-clouds.ts',
      ...RECOVERY_FIXTURES,
    ],
  },
  'aws-kms': {
    tests: [
      'test/system/recovery/aws-kms.test.ts',
      'test/system/recovery/aws-kms-failures.test.ts',
      'test/system/recovery/aws-kms-recovery.test.ts',
    ],
    covers: [
      'src/cli/commands/bootstrap.ts',
      'src/cli/commands/emergency-kit.ts',
      'src/recovery/*.ts',
      'src/recovery/bootstrap',
      'src/recovery/restore',
      'src/recovery/sandbox',
      'src/snapshot/archive/archive.ts',
      'src/snapshot/barrier/emergency-kit.ts',
      'test/support/fixtures/recovery-fixture.ts',
      'test/support/servers/storage/moto.ts',
      'test/support/servers/vault/aws-kms.ts',
      'test/system/recovery/aws-kms-host.ts',
    ],
  },

  // The documentation.
  guides: {
    tests: ['test/integration/docs/*.slow.test.ts', 'test/system/docs/docs.test.ts'],
    covers: ['docs/*.md', 'docs/.vitepress', 'src/cli', ...SYSTEMD_HOST, 'test/system/docs/guide-host.ts'],
  },
  'raft-storage': {
    tests: ['test/system/docs/raft-storage.test.ts'],
    covers: ['docs/raft-storage.md', ...SYSTEMD_HOST],
  },
  runbooks: {
    tests: ['test/system/recovery/lost-quorum.test.ts', 'test/system/recovery/sys-raw.test.ts'],
    covers: ['docs/recover.md', ...SYSTEMD_HOST, 'test/support/program/hosted-cluster.ts'],
  },
  'second-site': {
    tests: ['test/system/second-site/*.test.ts'],
    covers: ['docs/second-site.md', 'docs/policy.hcl', ...SYSTEMD_HOST, 'test/system/second-site'],
  },

  // What we ship.
  packages: {
    tests: [
      'test/e2e/packaging/*.slow.test.ts',
      'test/system/packaging/apparmor.test.ts',
      'test/system/packaging/image.test.ts',
      'test/system/packaging/install-script.test.ts',
      'test/system/packaging/packages.test.ts',
      'test/system/packaging/release-files.test.ts',
    ],
    covers: [
      'src/main.ts',
      'bin',
      'packaging',
      'Dockerfile',
      '.dockerignore',
      'package-lock.json',
      'scripts/binary.ts',
      'scripts/bundle/bundle.ts',
      'scripts/package.ts',
      'scripts/package',
      '.github/workflows/release.yaml',
      'test/support/program/smoke-tests.ts',
      'test/support/servers/hosts/registry.ts',
      'test/support/servers/install/node-versions.ts',
      'test/system/packaging/image.ts',
      'test/system/packaging/*packages.ts',
    ],
  },
  completion: {
    tests: ['test/system/packaging/completion.test.ts'],
    covers: ['src/cli/program.ts', 'packaging/completion'],
  },
  kubernetes: {
    tests: ['test/system/kubernetes/*.test.ts'],
    covers: [
      'src/base/users/trusted-file.ts',
      'src/cli/recovery/bootstrap-sidecar.ts',
      'src/daemon/kubernetes-volumes.ts',
      'src/recovery/bootstrap/peers.ts',
      'src/recovery/bootstrap/sidecar.ts',
      'src/vault/auth/auth-methods.ts',
      'charts',
      'Dockerfile',
      'docs/kubernetes.md',
      'docs/policy.hcl',
      'docs/recover.md',
      'test/support/repository/kubernetes-guide.ts',
      'test/support/servers/hosts/*kubernetes*',
      'test/support/servers/hosts/container-image.ts',
      'test/support/servers/hosts/network-policies.ts',
      'test/system/kubernetes',
      'test/system/packaging/image.ts',
    ],
  },
  examples: {
    tests: [
      'test/integration/packaging/crossplane.slow.test.ts',
      'test/integration/packaging/helmfile.slow.test.ts',
    ],
    covers: [
      'examples/crossplane',
      'examples/helmfile',
      'charts',
      'src/configuration/keys',
      'src/recovery/drill',
      'src/storage/drivers/s3',
      'test/integration/packaging/crossplane.ts',
      'test/integration/packaging/examples.ts',
    ],
  },
  ci: {
    tests: ['test/integration/packaging/workflows.slow.test.ts', 'test/integration/scripts/*.slow.test.ts'],
    covers: ['.github/workflows', 'scripts/ci', 'scripts/summary.ts'],
  },
};
