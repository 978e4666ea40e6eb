import { expect, it } from 'vitest';
import {
  clusterNameOf,
  createRecoveryFixture,
  mountSecret,
  runRestore,
  runUndo,
  secretOf,
} from '../support/fixtures/recovery-fixture.ts';
import { vaultForTest } from '../support/servers/vault/vault-for-test.ts';

it('rolls a cluster back to the latest snapshot, and prints a command that undoes that', async () => {
  const vault = await vaultForTest();
  const clusterName = await clusterNameOf(vault);
  const fixture = await createRecoveryFixture(vault);
  await mountSecret(vault);
  for (const value of ['first', 'second']) {
    await vault.write('app/secret', { value });
    await fixture.take();
  }
  await vault.write('app/secret', { value: 'third' });

  const restored = await runRestore(fixture, '--confirm', clusterName);
  expect(restored.code, restored.stderr).toBe(0);
  expect(await secretOf(vault)).toBe('second');

  const undone = await runUndo(fixture, restored, clusterName);
  expect(undone.code, undone.stderr).toBe(0);
  expect(await secretOf(vault)).toBe('third');
});
