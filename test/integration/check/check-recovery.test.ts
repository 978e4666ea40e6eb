// Tests the warnings of `check` about what would stop a recovery. Vault is a fake here.

import { expect, it } from 'vitest';
import { initializedVaultEntries } from '../../support/fixtures/archive.ts';
import { createCliFixture, startFakeLeader } from '../../support/fixtures/cli-fixture.ts';

const ENTRIES = initializedVaultEntries();
const WITHOUT_ROOT_KEY = ENTRIES.filter(({ key }) => key !== 'core/hsm/barrier-unseal-keys');
const LEGACY_SEAL = JSON.stringify({
  type: 'shamir',
  secret_shares: 5,
  secret_threshold: 3,
  stored_shares: 0,
});
const LEGACY = WITHOUT_ROOT_KEY.map((entry) =>
  entry.key === 'core/seal-config' ? { ...entry, value: LEGACY_SEAL } : entry,
);

it.each([
  { snapshots: 'the latest has such keys', older: ENTRIES, latest: LEGACY, warnings: 1 },
  { snapshots: 'the cluster was rekeyed', older: LEGACY, latest: ENTRIES, warnings: 0 },
  { snapshots: 'the latest is only incomplete', older: ENTRIES, latest: WITHOUT_ROOT_KEY, warnings: 0 },
])('has $warnings warnings about keys from before Vault 1.3 if $snapshots', async ({
  older,
  latest,
  warnings,
}) => {
  const vault = await startFakeLeader();
  const fixture = await createCliFixture({ settings: { addr: vault.address } });
  await fixture.put(2, { archive: { entries: older } });
  await fixture.put(1, { archive: { entries: latest } });
  const { code, stdout } = await fixture.call(['check', '--json']);
  expect(code, stdout).toBe(0);
  const { problems }: { problems: readonly { fix: string }[] } = JSON.parse(stdout);
  expect(problems.filter(({ fix }) => fix.includes('vault operator rekey'))).toHaveLength(warnings);
});
