import { expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { MINUTE_MS } from '../../../../src/base/units.ts';
import { FakeClock } from '../../../support/fakes/fake-clock.ts';
import { openVaultClient, testSecret } from '../../../support/fixtures/vault-client-fixture.ts';
import { createToken } from '../../../support/servers/vault/vault-data.ts';
import { vaultForTest } from '../../../support/servers/vault/vault-for-test.ts';

it('reads sys/mounts after the permission was granted: within half an hour, or at once on request', async () => {
  const node = await vaultForTest();
  const token = testSecret(await createToken(node, {}, '# Nothing is allowed yet.', 'daemon'));
  const clock = new FakeClock();
  const scheduled = openVaultClient({ addr: node.address, token }, { clock });
  const requested = openVaultClient({ addr: node.address, token }, { clock });
  for (const client of [scheduled, requested]) expect(await client.readMounts(NEVER_ABORTED)).toEqual([]);

  await node.write('sys/policies/acl/daemon', { policy: 'path "sys/mounts" { capabilities = ["read"] }' });
  const cubbyhole = expect.objectContaining({ path: 'cubbyhole/' });
  requested.resetLoginBackoff();
  expect(await requested.readMounts(NEVER_ABORTED)).toContainEqual(cubbyhole);
  // The other client waits half an hour, so that frequent snapshots do not fill the audit log with denials.
  clock.pass(29 * MINUTE_MS);
  expect(await scheduled.readMounts(NEVER_ABORTED)).toEqual([]);
  clock.pass(MINUTE_MS);
  expect(await scheduled.readMounts(NEVER_ABORTED)).toContainEqual(cubbyhole);
});
