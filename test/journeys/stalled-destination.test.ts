// Tests a run on a real Vault with two local destinations, one of which stops accepting data.

import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../src/base/async/timeout.ts';
import { systemClock } from '../../src/base/time/clock.ts';
import { snapshotJob } from '../../src/core/cluster/jobs/snapshot-job.ts';
import { initialState, refreshState } from '../../src/core/cluster/state/refresh-state.ts';
import type { Driver } from '../../src/core/storage/contract.ts';
import { createClusterFixture, destinationOf, taskOf } from '../support/fixtures/cluster-fixture.ts';
import { expectCompleteSnapshots, snapshotsIn } from '../support/fixtures/program-fixture.ts';
import { openVaultClient, testSecret } from '../support/fixtures/vault-client-fixture.ts';
import { until } from '../support/helpers/wait.ts';
import { removeVault, startVault } from '../support/servers/vault/vault.ts';
import { createToken, fillVault } from '../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../support/servers/vault/vault-node.ts';
import { openStorage } from '../support/storage/open-storage.ts';

/** Vault gets far more data than fits into the socket buffers, so a stalled reader would block it. */
const FILLING_BYTES = 24_000_000;

describe('a stalled destination', () => {
  let vault: VaultNode;

  beforeAll(async () => {
    vault = await startVault();
    await fillVault(vault, FILLING_BYTES);
  });

  afterAll(() => removeVault(vault));

  it('blocks neither Vault nor other destinations, and gets its snapshot once it continues', async () => {
    const { cluster: baseCluster, directory } = await createClusterFixture([]);
    const events: string[] = [];
    const slow = createStall(events);
    const localOptions = (path: string) => ({
      kind: 'local',
      block: { path: join(directory, path) },
      idleMs: 60_000,
    });
    const destinations = [
      openStorage(localOptions('slow'), slow.wrap),
      openStorage(localOptions('fast')),
    ].map((storage) => destinationOf(storage));
    const client = openVaultClient({ addr: vault.address, token: testSecret(await createToken(vault)) });
    const cluster = { ...baseCluster, destinations, vault: client, clock: systemClock };
    const state = await refreshState(cluster, initialState(cluster), NEVER_ABORTED);
    const taken = snapshotJob(cluster).run(taskOf(state, { reason: 'on request' }));

    await slow.reached;
    await vault.seal();
    events.push('sealed');
    await until(
      'the snapshot at the fast destination',
      async () => (await snapshotsIn(join(directory, 'fast'))).length === 1,
    );
    events.push('delivered to fast');
    slow.release();

    expect(await taken).toMatchObject({ stored: [{}, {}], errors: {} });
    expect(events).toEqual(['slow stalls', 'sealed', 'delivered to fast', 'slow has everything']);
    for (const name of ['slow', 'fast']) await expectCompleteSnapshots(join(directory, name, 'snaps'));
  });
});

/** Pauses uploads to a destination after the first chunk, until `release` is called. */
function createStall(events: string[]) {
  const reached = Promise.withResolvers<void>();
  const released = Promise.withResolvers<void>();
  const wrap = (driver: Driver): Driver => ({
    ...driver,
    put(key, source, options, signal) {
      if (key.includes('/manifests/')) return driver.put(key, source, options, signal);
      const heldSource = async function* () {
        for await (const chunk of source) {
          yield chunk;
          if (events.length > 0) continue;
          events.push('slow stalls');
          reached.resolve();
          await released.promise;
        }
        events.push('slow has everything');
      };
      return driver.put(key, heldSource(), { ...options, file: undefined }, signal);
    },
  });
  return { wrap, reached: reached.promise, release: released.resolve };
}
