import { join } from 'node:path';
import {
  createRecoveryFixture,
  mountSecret,
  type RecoveryFixture,
} from '../../../support/fixtures/recovery-fixture.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';

/** Takes a snapshot in which `app/secret` is "kept", and returns its name. */
export async function takeSnapshotOf(source: VaultNode, host: RecoveryFixture): Promise<string> {
  await mountSecret(source);
  await source.write('app/secret', { value: 'kept' });
  return await host.take();
}

/** Takes a snapshot of `source` and kills it. Returns a host that can bootstrap `server` from that snapshot. */
export async function loseCluster(source: VaultNode, server: VaultNode, settings: object = {}) {
  const lostHost = await createRecoveryFixture(source);
  const name = await takeSnapshotOf(source, lostHost);
  await source.kill();
  server.adopt(source);
  const local_storage = { path: lostHost.destination };
  const fixture = await createRecoveryFixture(server, { local_storage, ...settings });
  const args = ['bootstrap', '--json', '--config', fixture.config];
  return {
    fixture,
    args,
    snapshotFile: join(lostHost.destination, name),
    bootstrap: (...flags: readonly string[]) => fixture.call([...args, ...flags]),
  };
}
