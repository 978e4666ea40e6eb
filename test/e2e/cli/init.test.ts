// Follows the instructions that `init` prints against a real Vault, and then takes a snapshot.

import { spawnSync } from 'node:child_process';
import { mkdir, symlink } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { expect, it } from 'vitest';
import { snapshotsIn } from '../../support/fixtures/program-fixture.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { runProgram } from '../../support/program/program.ts';
import { ROOT } from '../../support/repository/root.ts';
import { OPENBAO, serverBinary, TESTED_SERVER } from '../../support/servers/install/binaries.ts';
import { vaultForTest } from '../../support/servers/vault/vault-for-test.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';

it.each([
  { cli: 'vault', hasKvVersion1: false },
  { cli: 'bao', hasKvVersion1: true },
])('generates a working configuration with "init", and a script that prepares Vault: %j', async ({
  cli,
  hasKvVersion1,
}) => {
  const vault = await vaultForTest();
  if (hasKvVersion1) await vault.write('sys/mounts/secret', { type: 'kv' });
  await expectWorkingSetup(vault, cli);
});

it('prepares a canary in a namespace', async () => {
  const vault = await vaultForTest({ binary: await serverBinary(OPENBAO) });
  await vault.write('sys/namespaces/team');
  await expectWorkingSetup(vault, 'bao', 'canary={namespace: team, mount: kv, required: true}');
  const { status } = await vault.request('GET', 'team/kv/data/check_timestamp', undefined, vault.rootToken);
  expect(status).toBe(200);
});

async function expectWorkingSetup(
  vault: VaultNode,
  cli: string,
  ...settings: readonly string[]
): Promise<void> {
  const directory = await scratchDirectory();
  const bin = join(directory, 'bin');
  await mkdir(bin);
  await symlink(await serverBinary(TESTED_SERVER), join(bin, cli));
  await symlink(join(ROOT, 'bin/vault-snapshotd'), join(bin, 'vault-snapshotd'));
  const out = join(directory, 'vault d');
  const destination = join(directory, 'snapshots');

  const output = await runProgram([
    'init',
    'local',
    `path=${destination}`,
    `addr=${vault.address}`,
    ...settings,
    '--out',
    out,
  ]);
  expect(output).toMatchObject({ code: 0, stdout: expect.stringContaining(`${out}/snapshot.json\n`) });

  const env = {
    PATH: `${bin}:${dirname(process.execPath)}:/usr/bin:/bin`,
    HOME: directory,
    STATE_DIRECTORY: join(directory, 'state'),
    VAULT_TOKEN: vault.rootToken,
  };
  const input = output.stderr;
  const pasted = spawnSync('sh', ['-e'], { input, encoding: 'utf8', cwd: directory, env });
  expect(pasted).toMatchObject({
    status: 0,
    stdout: expect.stringMatching(/^local +ok +wrote, listed, read and deleted/m),
  });
  const onceArgs = ['--once', '--config', join(out, 'snapshot.json')];
  expect(await runProgram(onceArgs, { STATE_DIRECTORY: env.STATE_DIRECTORY })).toMatchObject({ code: 0 });
  expect(await snapshotsIn(destination)).toHaveLength(1);
}
