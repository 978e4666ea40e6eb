// Measures the load that three daemons put on a real cluster. Their loops run in this process, on a fake
// clock.

import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { ClientRequest } from 'node:http';
import { expect, it, onTestFinished } from 'vitest';
import { fieldOf } from '../../../src/base/fields.ts';
import { DAY_MS, HOUR_MS } from '../../../src/base/units.ts';
import { findProblems } from '../../../src/monitoring/problems/problems.ts';
import { FakeClock } from '../../support/fakes/fake-clock.ts';
import { MemoryStorage } from '../../support/fakes/memory-storage.ts';
import {
  createClusterFixture,
  destinationOf,
  snapshotNamesIn,
  startLoop,
} from '../../support/fixtures/cluster-fixture.ts';
import { openVaultClient, testSecret } from '../../support/fixtures/vault-client-fixture.ts';
import { until } from '../../support/helpers/wait.ts';
import { startCluster } from '../../support/servers/vault/cluster.ts';
import { appRole, SNAPSHOT_POLICY } from '../../support/servers/vault/vault-data.ts';

const CANARY = { mount: 'secret', path: 'canary', required: true };
const POLICY = `${SNAPSHOT_POLICY}
path "secret/data/canary*" { capabilities = ["create", "update", "read"] }
path "sys/mounts" { capabilities = ["read"] }`;

/**
 * The clock only advances when this many tasks wait for it. Each of the three daemons has two: its loop and
 * the renewal of its token.
 */
const WAITING_TASKS = 6;
const MEASURED_MS = 2 * HOUR_MS;

it('sends at most 15,000 requests a day from three idle nodes with a canary', async () => {
  const cluster = await startCluster(3);
  onTestFinished(() => cluster.remove());
  const leader = await cluster.leader();
  await leader.write('sys/mounts/secret', { type: 'kv', options: { version: '2' } });
  await leader.write('secret/data/ready', { data: { ready: true } });
  const { roleId, secretId } = await appRole(leader, { policy: POLICY, settings: { token_period: '1h' } });

  const clock = new FakeClock();
  const now = () => clock.now();
  const bucket = new MemoryStorage({ name: 'bucket', now });
  const daemons = [];
  for (const node of cluster.nodes) {
    const login = { role_id: roleId, secret_id: secretId };
    await until('the role on each node', async () => {
      const { status } = await node.request('POST', 'auth/approle/login', login);
      return status === 200;
    });
    const settings = { addr: node.address, role_id: testSecret(roleId), secret_id: testSecret(secretId) };
    const disk = new MemoryStorage({ name: 'disk', kind: 'local', now });
    const daemon = startLoop(
      await createClusterFixture([destinationOf(disk), destinationOf(bucket)], {
        clock,
        vault: openVaultClient(settings, { clock }),
        node: node.settings.nodeId,
        canary: CANARY,
        waitTimeoutMs: 60_000,
      }),
    );
    onTestFinished(daemon.stop);
    daemons.push(daemon);
  }
  await clock.advance(HOUR_MS, WAITING_TASKS);

  const snapshotsBefore = snapshotNamesIn(bucket).length;
  const requests = recordRequests();
  await clock.advance(MEASURED_MS, WAITING_TASKS);

  const perDay = ({ length }: readonly string[]) => (length * DAY_MS) / MEASURED_MS;
  const byPath = [...Map.groupBy(requests, String)].map(([path, group]) => `${perDay(group)} ${path}`);
  expect(perDay(requests), byPath.join('\n')).toBeLessThanOrEqual(15_000);
  // Each node still checks its Vault every minute.
  expect(perDay(requests.filter((path) => path === '/v1/sys/seal-status'))).toBeGreaterThanOrEqual(3 * 1440);
  expect(snapshotNamesIn(bucket)).toHaveLength(snapshotsBefore + 2);
  expect(daemons.map(({ loop }) => loop.state.role).sort()).toEqual(['leader', 'standby', 'standby']);
  expect(daemons.flatMap(({ loop }) => findProblems(loop.state, now()))).toEqual([]);
});

/**
 * Collects the paths of all HTTP requests that this process sends until the test ends. A proxy would miss
 * those that a standby's daemon sends to the address that Vault reports for the leader.
 */
function recordRequests(): readonly string[] {
  const paths: string[] = [];
  const record = (message: unknown) => {
    const request = fieldOf(message, 'request');
    if (request instanceof ClientRequest) paths.push(request.path);
  };
  subscribe('http.client.request.created', record);
  onTestFinished(() => void unsubscribe('http.client.request.created', record));
  return paths;
}
