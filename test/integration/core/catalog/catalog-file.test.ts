import { mkdir, symlink } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { runRetention } from '../../../../src/core/cluster/jobs/retention-job.ts';
import { catalogName } from '../../../../src/core/snapshot/name.ts';
import { checkNow, createClusterFixture, destinationOf } from '../../../support/fixtures/cluster-fixture.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';
import { storageForTest } from '../../../support/storage/storage-for-test.ts';

it('stores a catalog although directories and links, which no listing shows, have the next names', async () => {
  const path = await scratchDirectory();
  const pathOf = (revision: number) => join(path, 'snaps/manifests', catalogName(revision));
  for (const revision of [1, 2, 3, 4]) await mkdir(pathOf(revision), { recursive: true });
  await symlink('nowhere', pathOf(5));
  const destination = destinationOf(storageForTest({ kind: 'local', block: { path } }));
  const leader = await createClusterFixture([destination]);

  await runRetention(leader.cluster, destination, await checkNow(leader), {}, NEVER_ABORTED);

  const { destinations } = await checkNow(await createClusterFixture([destination]));
  expect(destinations[0]?.catalog?.revision).toBe(6);
});
