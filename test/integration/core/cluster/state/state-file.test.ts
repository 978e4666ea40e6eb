import { join } from 'node:path';
import { expect, it } from 'vitest';
import { SavedFile } from '../../../../../src/core/cluster/state/saved-file.ts';
import { openStateFile } from '../../../../../src/core/cluster/state/state-file.ts';
import { MemoryStorage } from '../../../../support/fakes/memory-storage.ts';
import {
  checkNow,
  createClusterFixture,
  destinationOf,
} from '../../../../support/fixtures/cluster-fixture.ts';
import { ACCESS_DENIED, exampleJob } from '../../../../support/fixtures/example-states.ts';

it('loads a state of version 2.2.0, and forgets its failed job "retain_check"', async () => {
  const fixture = await createClusterFixture([destinationOf(new MemoryStorage({ name: 'aws' }))]);
  const { cluster, directory, log } = fixture;
  const path = async () => join(directory, 'state.json');
  const owner = { host: 'vault-2', pid: 1, startedMs: 0 };
  const file = openStateFile(cluster, '', new SavedFile({ path, owner, log }));
  const retain_check = exampleJob({ failures: 1, errors: { aws: ACCESS_DENIED } });
  await file.save({ ...(await checkNow(fixture)), jobs: { retain_check, cleanup: exampleJob({}) } });

  expect(Object.keys((await file.load()).jobs)).toEqual(['cleanup']);
});
