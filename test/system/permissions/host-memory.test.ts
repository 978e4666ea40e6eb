// Tests that root reads the state of the daemon's user for a recovery, but cannot be led to other files.

import { chown, lchown, symlink } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { NOBODY } from '../../../src/base/users/accounts.ts';
import { readHostMemory } from '../../../src/cluster/state/host-memory.ts';
import { ProgramHost } from '../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import { vaultForTest } from '../../support/servers/vault/vault-for-test.ts';

it("reads another user's state, but does not follow their link to a file of root", async () => {
  const host = await ProgramHost.create(await vaultForTest(), (await SnapshotDirectory.create()).settings());
  const name = await host.takeSnapshot();
  const link = join(host.stateDirectory, 'state-0123456789abcdef.json');
  await symlink(host.config, link);
  await lchown(link, NOBODY, NOBODY);
  await chown(host.stateDirectory, NOBODY, NOBODY);

  expect(await readHostMemory([host.stateDirectory], expect.unreachable)).toMatchObject({
    memories: [{ memory: { catalog: { files: [name] } } }],
    failures: [`${link}: root does not follow another user's link: ${link}`],
  });
});
