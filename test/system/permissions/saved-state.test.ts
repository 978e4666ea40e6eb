// Tests that root reads the state of the daemon's user for a recovery, but cannot be led to other files.

import { lchown, readdir, symlink } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { NOBODY } from '../../../src/base/users/accounts.ts';
import { ProgramHost } from '../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import { vaultForTest } from '../../support/servers/vault/vault-for-test.ts';

it("reads another user's state, but does not follow their link to a file of root", async () => {
  const directory = await SnapshotDirectory.create();
  const host = await ProgramHost.create(await vaultForTest(), directory.settings());
  const [, latest] = await host.takeSnapshots(2);
  await directory.delete(latest!);
  await directory.deleteRecords(/^catalog/);
  const link = join(host.stateDirectory, 'state-0123456789abcdef.json');
  await symlink(host.config, link);
  for (const name of ['', ...(await readdir(host.stateDirectory))])
    await lchown(join(host.stateDirectory, name), NOBODY, NOBODY);

  const { stderr } = await host.run('restore', '--dry-run');

  expect(stderr).toContain(`${latest}: is missing`);
  expect(stderr).toContain(`root does not follow another user's link: ${link}`);
});
