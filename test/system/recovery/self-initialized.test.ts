// Tests the commands that open a snapshot with a static seal and without recovery keys in an isolated server.

import { randomBytes } from 'node:crypto';
import { readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import {
  createRecoveryKeys,
  startSelfInitialized,
} from '../../e2e/recovery/self-initialized/self-initialized.ts';
import { clusterNameOf, createRecoveryFixture, secretOf } from '../../support/fixtures/recovery-fixture.ts';
import { createToken } from '../../support/servers/vault/vault-data.ts';

it('drills with a static key from a file or a variable, also if it is the previous key', async () => {
  const { fixture, key, keyFile, sealFile } = await startSelfInitialized();
  await fixture.take();
  const base64 = key.toString('base64');
  const newKey = `current_key_id = "2"\ncurrent_key = "${randomBytes(32).toString('hex')}"`;
  for (const [settings, env] of [
    [`current_key_id = "1"\ncurrent_key = "file://${keyFile}"`, {}],
    ['current_key_id = "1"\ncurrent_key = "env://SEAL_KEY"', { SEAL_KEY: base64 }],
    ['', { BAO_STATIC_SEAL_CURRENT_KEY_ID: '1', BAO_STATIC_SEAL_CURRENT_KEY: base64 }],
    [`${newKey}\nprevious_key_id = "1"\nprevious_key = "file://${keyFile}"`, {}],
    [`${newKey}\nprevious_key_id = "1"\nprevious_key = "env://OLD_KEY"`, { OLD_KEY: base64 }],
  ] as const) {
    await writeFile(sealFile, `seal "static" {\n${settings}\n}`);
    const output = await fixture.call(['drill', '--json', '--config', fixture.config], env);
    expect.soft(output, settings).toMatchObject({ code: 0, rows: [{ result: 'restored and read' }] });
  }
});

it('names a static key that this host lacks', async () => {
  const { fixture, keyFile, sealFile } = await startSelfInitialized();
  await fixture.take();
  const drill = () => fixture.call(['drill', '--json', '--config', fixture.config]);
  await rm(keyFile);
  expect
    .soft((await drill()).problems)
    .toMatchObject([
      { code: 'config_invalid', message: expect.stringContaining(`current_key: ${keyFile}: `) },
    ]);
  await writeFile(sealFile, 'seal "static" { current_key = "env://SEAL_KEY" }');
  expect((await drill()).problems).toMatchObject([
    { code: 'config_invalid', message: expect.stringContaining('SEAL_KEY is not set') },
  ]);
});

it('opens a shell with the configured credentials, and asks for no keys', async () => {
  const { fixture } = await startSelfInitialized();
  await fixture.take();
  const file = join(fixture.directory, 'value');
  const command = ['sh', '-c', `bao read -field=value app/secret > ${file}`];
  const output = await fixture.call(
    ['shell', '--config', fixture.config, '--', ...command],
    {},
    async () => '',
  );
  expect(output.code, output.stderr).toBe(0);
  expect(output.stderr).toContain('had no recovery keys');
  expect(output.stderr).not.toContain('Unseal or recovery key');
  expect(await readFile(file, 'utf8')).toBe('first');
});

it('opens a shell with --raw, and warns that the configured credentials cannot use it', async () => {
  const { node, sealFile } = await startSelfInitialized();
  const token = await createToken(node, { no_parent: true }, 'path "app/*" { capabilities = ["read"] }');
  const drill = { server: node.settings.binary, seal_file: sealFile };
  const fixture = await createRecoveryFixture(node, { token, recovery: {}, drill });
  await fixture.take();
  expect(await fixture.call(['shell', '--raw', '--config', fixture.config, '--', 'true'])).toMatchObject({
    code: 0,
    stderr: expect.stringContaining('token cannot list sys/raw'),
  });
});

it('recovers a secret that was lost before the recovery keys were created', async () => {
  const { node, fixture } = await startSelfInitialized();
  const loseSecret = () => node.request('DELETE', 'app/secret', undefined, node.rootToken);
  const older = await fixture.take();
  await loseSecret();
  const keys = join(fixture.directory, 'recovery-keys');
  await writeFile(keys, (await createRecoveryKeys(node)).join('\n'), { mode: 0o600 });
  await fixture.take();
  const flags = ['--json', '--config', fixture.config, '--keys', keys];
  const recover = (...args: string[]) => fixture.call(['recover', 'app/secret', '--yes', ...flags, ...args]);

  const searched = await recover();
  expect(searched.code, JSON.stringify(searched)).toBe(0);
  expect(await secretOf(node)).toBe('first');

  await loseSecret();
  const refusal = { code: 5, problems: [{ fix: expect.stringContaining('emergency kit') }] };
  expect(await recover('--snapshot', older)).toMatchObject(refusal);
  expect(await fixture.call(['drill', ...flags, '--snapshot', older])).toMatchObject(refusal);

  const kit = join(fixture.directory, 'kit.json');
  const creation = await fixture.call(['emergency-kit', kit, ...flags], {}, () => clusterNameOf(node));
  expect(creation.code, JSON.stringify(creation)).toBe(0);
  const selected = await recover('--snapshot', older, '--keys', kit);
  expect(selected.code, JSON.stringify(selected)).toBe(0);
  expect(await secretOf(node)).toBe('first');
  const drill = await fixture.call(['drill', ...flags, '--snapshot', older, '--keys', kit]);
  expect(drill).toMatchObject({ code: 0, rows: [{ result: 'restored and read' }] });
});
