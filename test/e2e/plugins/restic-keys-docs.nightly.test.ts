// Runs the commands in docs/restic-keys.md against a real server, with the bundled plugin and a real restic.

import { execFile } from 'node:child_process';
import { mkdir, readFile, symlink } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { bundlePlugin } from '../../../scripts/bundle.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { blocksOf } from '../../support/repository/docs-blocks.ts';
import { serverBinary, TESTED_SERVER } from '../../support/servers/install/binaries.ts';
import { vaultForTest } from '../../support/servers/vault/vault-for-test.ts';
// This import builds the program if it is stale.
import '../../support/program/program.ts';
import { ROOT } from '../../support/repository/root.ts';
import { INITIAL_PASSWORD } from '../../support/servers/vault/plugin-server.ts';

const PAGE = join(ROOT, 'docs/restic-keys.md');

it('issues restic passwords with the documented commands', async () => {
  const directory = await scratchDirectory();
  const pathOf = (name: string) => join(directory, name);
  for (const name of ['plugins', 'programs']) await mkdir(pathOf(name));
  await bundlePlugin(pathOf('vault-database-plugin-restic-VERSION-linux-x64'), process.execPath);
  const programs = {
    vault: await serverBinary(TESTED_SERVER),
    'vault-snapshotd': join(ROOT, 'bin/vault-snapshotd'),
  };
  for (const [name, path] of Object.entries(programs)) await symlink(path, pathOf(`programs/${name}`));
  const vault = await vaultForTest({ extraConfig: `plugin_directory = "${pathOf('plugins')}"` });
  const env = {
    PATH: [pathOf('programs'), dirname(process.execPath), process.env.PATH].join(':'),
    HOME: directory,
    VAULT_ADDR: vault.address,
    VAULT_TOKEN: vault.rootToken,
    RESTIC_REPOSITORY: pathOf('restic'),
    RESTIC_PASSWORD: INITIAL_PASSWORD,
  };
  const runShell = (commands: string) =>
    promisify(execFile)('sh', ['-euc', commands], { cwd: directory, env });
  await runShell('restic init');
  for (const { commands, notRun } of blocksOf(await readFile(PAGE, 'utf8'))) {
    if (notRun !== undefined) continue;
    const localCommands = commands
      .replaceAll('/usr/local/lib/vault', pathOf('plugins'))
      .replaceAll('s3:https://s3.example/backups', pathOf('restic'));
    await runShell(localCommands);
  }
  const snapshots = JSON.parse((await runShell('restic snapshots --json')).stdout) as readonly unknown[];
  expect(snapshots).toHaveLength(2);
});
