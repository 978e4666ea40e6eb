import * as v from 'valibot';
import { expect, it } from 'vitest';

import { shortenStatus } from '../../../src/cli/clusters/fleet-status.ts';
import { DAEMON_REQUESTS } from '../../../src/cli/daemon-client/daemon-requests.ts';
import { printResult } from '../../../src/cli/render/print.ts';
import type { ClusterState } from '../../../src/core/cluster/state/cluster-state.ts';
import { buildStatus, summarizeAll } from '../../../src/monitoring/status.ts';
import { FakeClock } from '../../support/fakes/fake-clock.ts';
import { FakeHost } from '../../support/fakes/fake-host.ts';
import {
  ACCESS_DENIED,
  exampleDestination,
  exampleJob,
  exampleState,
  NOW,
} from '../../support/fixtures/example-states.ts';

const DENIED = { jobs: { snapshot: exampleJob({ errors: { disk: ACCESS_DENIED } }) } };

function fleetOf(count: number, changesOf: (index: number) => Partial<ClusterState> = () => ({})) {
  return Array.from({ length: count }, (_, index) =>
    exampleState({ cluster: `team-${index}`, key: `team-${index}`, ...changesOf(index) }),
  );
}

function printStatus(states: readonly ClusterState[]): string {
  const response = JSON.parse(JSON.stringify(buildStatus(states, NOW)));
  const { clusters } = v.parse(DAEMON_REQUESTS.status().response, response);
  const clock = new FakeClock(NOW.toISOString());
  const host = new FakeHost({ clock, env: { NO_COLOR: '1' }, isStdoutTerminal: true, columns: () => 80 });
  printResult(shortenStatus(clusters), false, host);
  return host.stdout;
}

function invalid(message: string): Partial<ClusterState> {
  return { process_failures: { configuration: { ...ACCESS_DENIED, code: 'config_invalid', message } } };
}

it('counts 1,000 healthy clusters instead of listing them', () => {
  expect(printStatus(fleetOf(1000))).toBe(`no problems in 1000 clusters
for details, add --json, or run
    vault-snapshotd status --cluster NAME

DESTINATION   STATE  CLUSTERS  LEAST RECENT  SNAPSHOTS  BYTES
disk          good   1000      12m ago       2000       824 GB
s3-frankfurt  good   1000      12m ago       2000       824 GB
`);
});

it('stays short if each cluster has its own name for its destination', () => {
  const states = fleetOf(100, (index) => ({ destinations: [exampleDestination(`bucket-${index}`)] }));
  expect(printStatus(states)).toMatch(/\nSTATE {2}CLUSTERS .*\ngood {3}100 .*\n$/);
});

it('lists each destination of a few clusters', () => {
  expect(printStatus(fleetOf(6)).match(/^team-\d /gm)).toHaveLength(12);
});

it('shows each cause once, the worst first, and each mistake in the configuration', () => {
  const states = fleetOf(300, (index) => (index < 2 ? invalid(`team-${index}.json:1: unknown key`) : DENIED));
  expect(printStatus(states).match(/^(FAIL|WARN) {2}.*?: [\w.-]+/gm)).toEqual([
    'FAIL  team-2 and 297 more clusters: disk',
    'WARN  team-0: team-0.json',
    'WARN  team-1: team-1.json',
  ]);
  expect(summarizeAll(states, NOW)).toBe(
    'problems in 300 of 300 clusters: team-2 and 297 more clusters: disk: no new snapshot since ' +
      '2026-03-30 11:48:00Z: AccessDenied: not authorized to perform s3:PutObject, and 2 more causes',
  );
});
