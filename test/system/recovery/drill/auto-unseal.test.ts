// Tests the two ways in which `drill` logs in to a restored server with auto-unseal.

import { afterAll, beforeAll, expect, it } from 'vitest';
import { type AutoUnsealed, startAutoUnsealed } from '../../../e2e/recovery/auto-unsealed.ts';
import { clusterNameOf, createRecoveryFixture } from '../../../support/fixtures/recovery-fixture.ts';
import { BUNDLE_COMMAND } from '../../../support/program/program.ts';
import { Terminal } from '../../../support/program/terminal.ts';
import { mistype } from '../../../support/recovery/mistype.ts';
import { appRole } from '../../../support/servers/vault/vault-data.ts';

let cluster: AutoUnsealed;

beforeAll(async () => {
  cluster = await startAutoUnsealed();
});

afterAll(() => cluster?.remove());

async function prepareHostWithoutKeys(settings: object = {}) {
  const drill = { seal_file: cluster.sealFile, ...settings };
  const fixture = await createRecoveryFixture(cluster.source, { drill, recovery: undefined });
  await fixture.take();
  return fixture;
}

it('lets the key holders type several recovery keys', async () => {
  const { config, directory } = await prepareHostWithoutKeys();
  const command = [...BUNDLE_COMMAND, 'drill', '--config', config, '--keys', '-'];
  const terminal = new Terminal(command, { PATH: '/usr/sbin:/usr/bin:/bin', HOME: directory });
  for (const [index, key] of cluster.keys.slice(0, 2).entries()) {
    await terminal.until(`key ${index + 1} of 2: `);
    terminal.type(`${key}\r`);
  }
  expect(await terminal.ended, terminal.screen).toBe(0);
  expect(terminal.screen).toContain('restored and read');
});

it('asks for the recovery keys again if one is mistyped, with the KMS and with an emergency kit', async () => {
  const { config, directory, call } = await prepareHostWithoutKeys();
  const [first = '', second = ''] = cluster.keys;
  const kit = `${directory}/kit.json`;
  const clusterName = await clusterNameOf(cluster.source);
  for (const args of [
    ['emergency-kit', kit],
    ['verify', '--keys', '-'],
    ['verify', '--keys', kit],
  ]) {
    const keys = [first, mistype(second), first, second];
    const answer = async (prompt: string) => (prompt.includes('recovery key') ? keys.shift()! : clusterName);
    const { code, stderr } = await call([...args, '--config', config], {}, answer);
    expect(stderr).toContain('One might be mistyped');
    expect([code, keys], stderr).toEqual([0, []]);
  }
});

it("passes with a warning if its role cannot list auth methods, like the daemon's role", async () => {
  const policy = 'path "sys/mounts" { capabilities = ["read"] }';
  const { roleId, secretId } = await appRole(cluster.source, { policy });
  const { call, config } = await prepareHostWithoutKeys({ role_id: roleId, secret_id: secretId });
  const output = await call(['drill', '--json', '--config', config]);
  expect(output, output.stderr).toMatchObject({
    code: 0,
    rows: [{ result: 'restored and read' }],
    problems: [{ subject: 'sys/auth', message: expect.stringContaining('not checked') }],
  });
});
