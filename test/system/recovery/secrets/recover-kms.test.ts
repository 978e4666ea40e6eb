// Tests `recover` on a cluster with auto-unseal. An emergency kit is a file that, together with the recovery
// keys, opens a snapshot without the KMS.

import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { startAutoUnsealed } from '../../../e2e/recovery/auto-unsealed.ts';
import {
  clusterNameOf,
  createRecoveryFixture,
  mountSecret,
  secretOf,
} from '../../../support/fixtures/recovery-fixture.ts';
import { onTestFinished } from '../../../support/helpers/test-end.ts';
import { BUNDLE_COMMAND } from '../../../support/program/program.ts';
import { Terminal } from '../../../support/program/terminal.ts';
import { ALLOW_GENERATE_ROOT, UNREACHABLE_ADDRESS } from '../../../support/recovery/external-server.ts';
import { emptyVaultForTest } from '../../../support/servers/vault/vault-for-test.ts';

it('recovers secrets and engines of a cluster with auto-unseal, with the KMS or an emergency kit', async () => {
  const {
    kms,
    source,
    keys,
    sealFile: seal_file,
    remove,
  } = await startAutoUnsealed('raw_storage_endpoint = true');
  onTestFinished(remove);
  await mountSecret(source);
  await source.write('app/secret', { value: 'first' });
  await source.write('sys/mounts/ssh', { type: 'ssh' });
  await source.write('ssh/roles/dev', { key_type: 'otp', default_user: 'ada' });
  const drill = { seal_file, server: undefined };
  const fixture = await createRecoveryFixture(Object.assign(source, { keys }), { drill });
  const call = (...args: readonly string[]) =>
    fixture.call([...args, '--json', '--yes', '--config', fixture.config]);
  await fixture.take();
  const kit = join(fixture.directory, 'kit.json');
  const clusterName = await clusterNameOf(source);
  const created = await fixture.call(
    ['emergency-kit', kit, '--json', '--config', fixture.config],
    {},
    async () => clusterName,
  );
  expect(created.code, created.stderr).toBe(0);

  const oneKey = join(fixture.directory, 'one-key');
  await writeFile(oneKey, keys[0]!, { mode: 0o600 });
  const refused = await fixture.call(['drill', '--json', '--config', fixture.config, '--keys', oneKey]);
  expect(refused.problems[0]?.message).toBe('isolated server: needs 2 recovery keys, got 1');

  const deleteSecret = () => source.request('DELETE', 'app/secret', undefined, source.rootToken);
  await deleteSecret();
  const keyless = join(fixture.directory, 'keyless.json');
  await writeFile(keyless, JSON.stringify({ base: fixture.config, recovery: { shares: [] } }), {
    mode: 0o600,
  });
  const withoutKeys = await fixture.call(['recover', 'app/secret', '--json', '--yes', '--config', keyless]);
  expect(JSON.stringify(withoutKeys)).toContain('needs the recovery keys');

  const withKms = await call('recover', 'app/secret');
  expect(withKms, withKms.stderr).toMatchObject({ code: 0, rows: [{ result: 'recovered' }] });
  expect(withKms.stderr).toContain('opening the snapshot with its KMS');
  expect(await secretOf(source)).toBe('first');

  const recoverWithTypedKeys = async (...args: readonly string[]) => {
    const env = { PATH: `${fixture.directory}/bin:/usr/sbin:/usr/bin:/bin`, VAULT_TOKEN: source.adminToken };
    const command = ['recover', 'app/secret', '--yes', '--config', fixture.config, ...args, '--keys', '-'];
    await deleteSecret();
    const terminal = new Terminal([...BUNDLE_COMMAND, ...command], { ...env, HOME: fixture.directory });
    for (const [index, key] of keys.slice(0, 2).entries()) {
      await terminal.until(`key ${index + 1} of 2: `);
      terminal.type(`${key}\r`);
    }
    expect(await terminal.ended, terminal.screen).toBe(0);
    expect(await secretOf(source)).toBe('first');
  };
  await recoverWithTypedKeys();
  await recoverWithTypedKeys('--keys', kit);

  const recoverEngine = async (...args: readonly string[]) => {
    await source.request('DELETE', 'sys/mounts/ssh', undefined, source.rootToken);
    const command = ['recover', 'ssh/', '--confirm', clusterName, '--json', '--config', fixture.config];
    const done = await fixture.call([...command, ...args], { VAULT_TOKEN: source.rootToken });
    expect(done, done.stderr).toMatchObject({ code: 0, rows: [{ result: 'recovered' }] });
    expect((await source.request('GET', 'ssh/roles/dev', undefined, source.rootToken)).status).toBe(200);
  };
  await recoverEngine();
  await recoverEngine('--keys', kit);

  // Without the KMS, the cluster keeps running, but an isolated server cannot be unsealed.
  await kms.kill();
  await deleteSecret();
  const { problems } = await fixture.call(['drill', '--json', '--config', fixture.config]);
  expect(problems[0]?.message).toMatch(
    /^isolated server: cannot reach the KMS at localhost:\d+: connection refused \(ECONNREFUSED\)$/,
  );
  const withKit = ['--keys', kit];
  const recovered = await call('recover', 'app/secret', ...withKit);
  expect(recovered, recovered.stderr).toMatchObject({ code: 0, rows: [{ result: 'recovered' }] });
  expect(await secretOf(source)).toBe('first');
  expect(await call('recover', 'app/secret', '--versions', ...withKit)).toMatchObject({
    rows: [{ snapshots: 3 }],
  });
  const verified = await fixture.call(['verify', '--json', '--config', fixture.config, ...withKit]);
  expect(verified.rows[1]).toMatchObject({ origin: 'not checked (auto-unseal)' });
});

it('names the missing setting if a server at a URL has no sys/raw', async () => {
  const { source, keys, sealFile, remove } = await startAutoUnsealed();
  onTestFinished(remove);
  const extraConfig = `${ALLOW_GENERATE_ROOT.extraConfig}\n${await readFile(sealFile, 'utf8')}`;
  const server = await emptyVaultForTest({ ...ALLOW_GENERATE_ROOT, extraConfig });
  const allow = [source.settings.port, source.settings.clusterPort].map((port) => `127.0.0.1:${port}`);
  const drill = { server: server.address, probe: [UNREACHABLE_ADDRESS], allow };
  const fixture = await createRecoveryFixture(Object.assign(source, { keys }), { drill });
  await mountSecret(source);
  await source.write('app/secret', { value: 'first' });
  await fixture.take();
  await source.request('DELETE', 'app/secret', undefined, source.rootToken);

  const { problems } = await fixture.call([
    'recover',
    'app/secret',
    '--json',
    '--yes',
    '--config',
    fixture.config,
  ]);

  expect(problems, JSON.stringify(problems)).toMatchObject([
    { fix: expect.stringContaining('"raw_storage_endpoint = true"') },
  ]);
});
