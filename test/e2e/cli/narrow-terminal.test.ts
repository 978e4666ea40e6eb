// Runs the built program in a real terminal with 80 columns.

import { expect, it } from 'vitest';
import { ProgramHost } from '../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import { sharedVault } from '../../support/fixtures/program-fixture.ts';

const { vault } = await sharedVault();

async function createFixture() {
  const directory = await SnapshotDirectory.create();
  const host = await ProgramHost.create(vault, { ...directory.settings(), retain: 10 });
  /** Returns the lines on the screen. Only a single word or a command may be too wide for it. */
  const show = async (...args: readonly string[]) => {
    const terminal = host.runInTerminal(...args);
    await terminal.ended;
    const tooWide = terminal.lines.filter(({ length }) => length > 80);
    expect(tooWide.filter((line) => !/^ +(\S+|vault-snapshotd .*)$/.test(line))).toEqual([]);
    return terminal.lines.map((line) => line.trim());
  };
  return { directory, host, show };
}

it('fits each command into 80 columns, and shows until when a snapshot is pinned', async () => {
  const { host, show } = await createFixture();
  await host.takeSnapshots(3);

  const pinned = (await show('snapshot', '--keep', '90d')).join('\n');
  const [, until = 'no pin'] = / KEPT UNTIL\n.* (\S+ \S+Z)$/m.exec(pinned) ?? [];
  expect((await show('list')).join('\n')).toContain(until);
  for (const command of ['verify --all', 'check', 'prune --dry-run', 'report', 'watch --once', 'status'])
    await show(...command.split(' '));
});

it('prints the command and the policy of a fix on lines of their own', async () => {
  const { directory, host, show } = await createFixture();
  const [, missing] = await host.takeSnapshots(3);
  await directory.delete(missing!);
  expect(await show('list')).toContainEqual(`vault-snapshotd --config ${host.config} accept missing`);

  const { json } = await vault.request(
    'POST',
    'auth/token/create',
    { policies: ['default'] },
    vault.rootToken,
  );
  await host.configure({ token: Object(json.auth).client_token });
  expect(await show('snapshot')).toContain('path "sys/storage/raft/snapshot" { capabilities = ["read"] }');
});
