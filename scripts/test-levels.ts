// Says which tests run at which level. CONTRIBUTING.md explains the three levels. Paths start at the root of
// the repository.

/** `npm test` runs these folders, without their `*.slow.test.ts` and `*.nightly.test.ts` files. */
export const NPM_TEST_FOLDERS = ['test/unit/', 'test/integration/', 'test/journeys/'];

/** `.ci/run` runs these tests as root. */
export const CI_ROOT_TESTS = [
  'test/system/systemd/*.test.ts',
  'test/system/packaging/installing.test.ts',
  'test/system/docs/readme.test.ts',
  'test/system/permissions/*.test.ts',
  'test/system/disks/*.test.ts',
  'test/system/recovery/oom-score.test.ts',
  'test/integration/storage/s3/minio.slow.test.ts',
  'test/e2e/security/s3-samples.slow.test.ts',
];

/**
 * `.ci/run` runs these tests on HashiCorp Vault. Do not add a test that restores a cluster with autopilot,
 * such as bootstrap-sidecar.slow.test.ts, because Vault 1.21 occasionally deadlocks there.
 */
export const CI_VAULT_TESTS = [
  'test/journeys/*.test.ts',
  'test/integration/vault/real.test.ts',
  'test/e2e/recovery/secrets/recover.test.ts',
  'test/e2e/recovery/secrets/right-data.test.ts',
  'test/e2e/recovery/restore/restore.test.ts',
  'test/e2e/recovery/bootstrap/bootstrap.test.ts',
  'test/e2e/recovery/drill/drill.test.ts',
  'test/system/disks/shared-disk.test.ts',
  'test/system/recovery/drill.test.ts',
  'test/system/recovery/aws-kms.test.ts',
  'test/system/recovery/profiles/hardened.test.ts',
];

/** `npm run test:full` runs all tests on OpenBao, and then these folders and files on HashiCorp Vault. */
export const FULL_VAULT_TESTS = [
  'test/journeys/',
  'test/e2e/',
  'test/integration/vault/real',
  'test/system/docs/',
  'test/system/disks/',
  'test/system/systemd/',
  'test/system/configuration/',
  'test/system/fixes/',
  'test/system/plugins/',
  'test/system/protection/',
  'test/system/recovery/',
  'test/system/second-site/',
  'test/system/packaging/completion',
  'test/system/permissions/attempts',
  'test/system/permissions/nameless-user',
  'test/system/restic/restic-commands',
  'test/system/storage/ftps-commands',
  'test/endurance/kill-points/',
  'test/endurance/memory',
  'test/endurance/recovery/',
];

/** At its end, `npm run test:full` runs these folders on Vault 2.0, unless it was given paths. */
export const FULL_VAULT_2_TESTS = ['test/system/recovery/profiles/'];
