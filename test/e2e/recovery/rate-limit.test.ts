// Tests recoveries against real rate limit quotas, which respond with status 429.

import { randomBytes } from 'node:crypto';
import { expect, it } from 'vitest';
import {
  clusterNameOf,
  createRecoveryFixture,
  mountSecret,
  runRestore,
  runSuggested,
  secretOf,
} from '../../support/fixtures/recovery-fixture.ts';
import { ALLOW_GENERATE_ROOT, UNREACHABLE_ADDRESS } from '../../support/recovery/external-server.ts';
import { RATE_LIMIT_QUOTA } from '../../support/servers/vault/production.ts';
import { emptyVaultForTest, vaultForTest } from '../../support/servers/vault/vault-for-test.ts';

it('recovers more secrets than the quota allows in a second', async () => {
  const vault = await vaultForTest();
  await mountSecret(vault);
  const paths = Array.from({ length: 20 }, (_, index) => `app/team/${index}`);
  for (const path of paths) await vault.write(path, { value: path });
  const fixture = await createRecoveryFixture(vault);
  await fixture.take();
  for (const path of paths) await vault.request('DELETE', path, undefined, vault.rootToken);
  await vault.write(RATE_LIMIT_QUOTA.path, { rate: 30 });

  const choices = await fixture.call(['recover', 'app/team/', '--yes', '--json', '--config', fixture.config]);
  const output = await runSuggested(fixture, choices);

  expect(output.code, JSON.stringify(output)).toBe(0);
  expect(output.rows.map(({ result }) => result)).toEqual(paths.map(() => 'recovered'));
});

it('restores if the quota rejects both the safety snapshot and the upload', async () => {
  const vault = await vaultForTest();
  await mountSecret(vault);
  await vault.write('app/secret', { value: 'old' });
  // Vault rejects an upload of this size before all of it was sent.
  for (let index = 0; index < 8; index++)
    await vault.write(`app/large-${index}`, { value: randomBytes(500_000).toString('base64') });
  const fixture = await createRecoveryFixture(vault);
  await fixture.take();
  await vault.write('app/secret', { value: 'new' });
  const path = 'sys/storage/raft/snapshot';
  await vault.write('sys/quotas/rate-limit/snapshots', { rate: 1, interval: '3s', path });
  // This uses up the first interval, and the safety snapshot uses up the second.
  await vault.snapshot();

  const output = await runRestore(fixture, '--confirm', await clusterNameOf(vault));

  expect(output.code, JSON.stringify(output)).toBe(0);
  expect(await secretOf(vault)).toBe('old');
});

it('checks every mount in a drill, although the restored server has the quota, too', async () => {
  const [vault, emptyServer] = await Promise.all([vaultForTest(), emptyVaultForTest(ALLOW_GENERATE_ROOT)]);
  for (let index = 0; index < 8; index++) await vault.write(`sys/mounts/app-${index}`, { type: 'kv' });
  await vault.write(RATE_LIMIT_QUOTA.path, { rate: 10 });
  const drill = { server: emptyServer.address, probe: [UNREACHABLE_ADDRESS] };
  const fixture = await createRecoveryFixture(vault, { drill });
  await fixture.take();

  const output = await fixture.call(['drill', '--json', '--config', fixture.config]);

  expect(output, JSON.stringify(output)).toMatchObject({
    code: 0,
    rows: [{ result: 'restored and read' }],
    problems: [],
  });
});
