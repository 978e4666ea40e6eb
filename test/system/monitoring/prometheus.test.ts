// Tests the metrics, the alert rules and the dashboard queries with `promtool`, which comes with Prometheus.

import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { HOUR_MS } from '../../../src/base/units.ts';
import { summarizeManifest } from '../../../src/core/snapshot/stored-snapshot.ts';
import { renderMetrics } from '../../../src/monitoring/metrics.ts';
import {
  ACCESS_DENIED,
  ago,
  exampleDestination,
  exampleJob,
  exampleSnapshot,
  exampleState,
  NOW,
  SUCCESSFUL_DRILL,
} from '../../support/fixtures/example-states.ts';
import { EXAMPLE_MANIFEST } from '../../support/fixtures/manifest.ts';
import {
  EXPRESSIONS,
  expectAlerts,
  promtool,
  RULES_FILE,
  type ScrapedDaemon,
} from '../../support/repository/prometheus.ts';
import { ROOT } from '../../support/repository/root.ts';

describe('Prometheus', () => {
  it('accepts the metrics', () => {
    const states = [
      exampleState({
        destinations: [
          exampleDestination('a', { last_drill: SUCCESSFUL_DRILL }),
          exampleDestination('b', { failure: ACCESS_DENIED }),
        ],
      }),
      exampleState({ cluster: 'a "strange"\\ name\n' }),
    ];
    const result = spawnSync('promtool', ['check', 'metrics'], {
      input: renderMetrics(states, NOW),
      encoding: 'utf8',
    });
    expect(result).toMatchObject({ status: 0, stdout: '', stderr: '' });
  });

  it('accepts the alert rules and the dashboard queries', async () => {
    expect(spawnSync('promtool', ['check', 'rules', RULES_FILE], { encoding: 'utf8' }).stderr).toBe('');
    expect(readFileSync(join(ROOT, 'charts/vault-snapshotd/alerts.yaml'))).toEqual(readFileSync(RULES_FILE));
    const rules = EXPRESSIONS.map((expr, index) => ({
      record: `parsed:${index}`,
      expr: expr.replaceAll('$cluster', 'prod').replaceAll('$__rate_interval', '5m'),
    }));
    expect(await promtool(['check', 'rules'], { groups: [{ name: 'parsed', rules }] })).toContain(
      `SUCCESS: ${EXPRESSIONS.length} rules found`,
    );
  });
});

const STANDBY = { role: 'standby', reason: 'another node is the leader', jobs: {} } as const;
const OVERDUE = exampleDestination('s3', {
  snapshots: [exampleSnapshot(100 * 60_000)],
  due_at: ago(40 * 60_000),
  overdue_at: ago(10 * 60_000),
});
const PAST_DEADLINE = exampleDestination('s3', {
  snapshots: [exampleSnapshot(4 * HOUR_MS)],
  due_at: ago(3 * HOUR_MS),
  overdue_at: ago(2.5 * HOUR_MS),
});
const FAILED_UPLOAD_JOBS = { snapshot: exampleJob({ errors: { s3: ACCESS_DENIED } }) };
const SEALED = {
  role: 'unknown',
  reason: 'Vault is sealed',
  jobs: {},
  vault: { address: 'https://127.0.0.1:8200', failure: { ...ACCESS_DENIED, code: 'vault_sealed' } },
} as const;
const STAND_IN_SNAPSHOT = exampleSnapshot(60_000, {
  manifest: summarizeManifest({
    ...EXAMPLE_MANIFEST,
    reason: 'schedule',
    stands_in_for: 'https://10.0.0.1:8200',
  }),
});
const STANDING_IN = exampleState({
  ...STANDBY,
  destinations: [
    exampleDestination('s3', { snapshots: [STAND_IN_SNAPSHOT], stand_in_upload: STAND_IN_SNAPSHOT }),
  ],
});
const leader: ScrapedDaemon = { states: [exampleState()] };
const standby: ScrapedDaemon = { states: [exampleState(STANDBY)] };
const cutOffLeader: ScrapedDaemon = {
  states: [
    exampleState({ jobs: FAILED_UPLOAD_JOBS, destinations: [{ ...PAST_DEADLINE, failure: ACCESS_DENIED }] }),
  ],
};
const alarmedStandby: ScrapedDaemon = {
  states: [exampleState({ ...STANDBY, destinations: [PAST_DEADLINE] })],
};

/**
 * Each case has the daemons that Prometheus scrapes, and the alerts that must fire, as "NAME CLUSTER
 * DESTINATION". NAME leaves out the prefix "VaultSnapshot", so `sStopped` is VaultSnapshotsStopped and
 * `dDown` is VaultSnapshotdDown.
 */
type Case = readonly [
  name: string,
  daemons: Readonly<Record<string, ScrapedDaemon>>,
  alerts: readonly string[],
];

describe('the alerts', () => {
  it.each<Case>([
    ['do not fire while everything is fine', { a: leader, b: standby, c: standby }, []],
    [
      'fire after the first failed upload',
      {
        a: { states: [exampleState({ jobs: FAILED_UPLOAD_JOBS, destinations: [exampleDestination('s3')] })] },
        b: standby,
      },
      ['Problem prod-eu s3'],
    ],
    [
      'only warn while an upload to an unreachable bucket is retried',
      {
        a: {
          states: [
            exampleState({
              jobs: {
                snapshot: exampleJob({ errors: { s3: { ...ACCESS_DENIED, code: 'storage_unavailable' } } }),
              },
              destinations: [exampleDestination('s3', { due_at: ago(60_000) })],
            }),
          ],
        },
        b: standby,
      },
      ['Problem prod-eu s3'],
    ],
    [
      'fire when the snapshot is overdue after failed uploads',
      {
        a: { states: [exampleState({ jobs: FAILED_UPLOAD_JOBS, destinations: [OVERDUE] })] },
        b: { states: [exampleState({ ...STANDBY, destinations: [OVERDUE] })] },
      },
      ['Problem prod-eu s3', 'Overdue prod-eu s3'],
    ],
    [
      'fire once when all nodes report the overdue snapshot',
      { a: cutOffLeader, b: alarmedStandby, c: alarmedStandby },
      ['Problem prod-eu s3', 'Overdue prod-eu s3'],
    ],
    [
      'keep firing after a failover, although the new leader gives itself more time',
      {
        a: alarmedStandby,
        b: {
          states: [exampleState({ destinations: [{ ...PAST_DEADLINE, overdue_at: ago(-20 * 60_000) }] })],
        },
      },
      ['Problem prod-eu s3', 'Overdue prod-eu s3'],
    ],
    [
      'fire when the snapshot is overdue and the leader cannot be scraped',
      { b: alarmedStandby, c: alarmedStandby },
      ['Problem prod-eu s3', 'Overdue prod-eu s3', 'sStopped prod-eu'],
    ],
    [
      'only warn while a standby stands in for a leader that is cut off from the bucket',
      { a: cutOffLeader, b: { states: [STANDING_IN] }, c: standby },
      ['Problem prod-eu s3', 'Problem prod-eu'],
    ],
    [
      'do not fire when a standby returns with an old state',
      {
        a: leader,
        b: {
          states: [
            exampleState({
              ...STANDBY,
              destinations: [{ ...PAST_DEADLINE, name: 'disk', listed_at: ago(4 * HOUR_MS) }],
            }),
          ],
          startedMinutesAgo: 5,
        },
      },
      [],
    ],
    [
      'do not fire during a rolling reboot with a failover, while a node waits to be unsealed',
      {
        a: { former: leader.states, states: [exampleState(SEALED)], startedMinutesAgo: 22 },
        b: { ...leader, former: standby.states, startedMinutesAgo: 28 },
        c: standby,
      },
      [],
    ],
    [
      'do not fire if only a standby has not seen the latest snapshot',
      {
        a: leader,
        b: { states: [exampleState({ ...STANDBY, destinations: [{ ...OVERDUE, name: 'disk' }] })] },
      },
      [],
    ],
    [
      'do not fire for an old snapshot in the local directory of a standby',
      {
        a: leader,
        b: { states: [exampleState({ ...STANDBY, destinations: [{ ...OVERDUE, is_per_node: true }] })] },
      },
      [],
    ],
    [
      'fire when snapshots are missing',
      {
        a: {
          states: [
            exampleState({
              destinations: [
                exampleDestination('s3', {
                  snapshots: [exampleSnapshot(60_000), exampleSnapshot(3 * HOUR_MS)],
                  missing: [exampleSnapshot(2 * HOUR_MS).name],
                }),
              ],
            }),
          ],
        },
      },
      ['Missing prod-eu s3'],
    ],
    [
      'only warn when just the oldest snapshots are missing',
      {
        a: {
          states: [
            exampleState({
              destinations: [
                exampleDestination('s3', {
                  snapshots: [exampleSnapshot(60_000)],
                  missing: [exampleSnapshot(2 * HOUR_MS).name],
                }),
              ],
            }),
          ],
        },
      },
      ['Problem prod-eu s3'],
    ],
    [
      'fire when the daemon on the leader stops',
      { a: { ...leader, endedMinutesAgo: 30 }, b: standby },
      ['sStopped prod-eu', 'dDown prod-eu'],
    ],
    [
      "only warn while a standby stands in for the leader's daemon",
      { a: { ...leader, endedMinutesAgo: 30 }, b: { states: [STANDING_IN] }, c: standby },
      ['Problem prod-eu', 'dDown prod-eu'],
    ],
    [
      'fire when Vault is sealed, but do not report missing snapshots',
      { a: { states: [exampleState({ ...SEALED, destinations: [OVERDUE] })] } },
      ['Overdue prod-eu s3', 'Problem prod-eu', 'sStopped prod-eu'],
    ],
    [
      'do not fire for a sealed standby',
      { a: leader, b: { states: [exampleState(SEALED)], startedMinutesAgo: 55 } },
      [],
    ],
    [
      'warn when a standby has been sealed for over an hour',
      { a: leader, b: { states: [exampleState(SEALED)] } },
      ['Problem prod-eu'],
    ],
    [
      'fire when the only daemon of a cluster stops',
      { a: { ...leader, endedMinutesAgo: 30 }, x: { states: [exampleState({ cluster: 'other' })] } },
      ['dAllDown prod-eu'],
    ],
    [
      'fire when there is no daemon at all',
      { a: { ...leader, endedMinutesAgo: 30 } },
      ['dAbsent', 'dAllDown prod-eu'],
    ],
    [
      'do not fire after a bootstrap or a new name',
      { a: { states: [exampleState({ cluster: 'vault-cluster-2' })], former: [exampleState()] } },
      [],
    ],
    [
      'do not fire for a removed cluster',
      {
        a: {
          states: [exampleState({ cluster: 'other' })],
          former: [exampleState({ cluster: 'other' }), exampleState()],
        },
      },
      [],
    ],
    ['do not fire after a rollout', { a: { ...leader, former: [exampleState()] }, b: standby }, []],
    [
      'fire when the last successful drill is too old',
      {
        a: {
          states: [
            exampleState({
              destinations: [
                exampleDestination('s3', {
                  last_drill: { ...SUCCESSFUL_DRILL, succeeded_at: ago(900 * HOUR_MS) },
                }),
              ],
            }),
          ],
        },
      },
      ['DrillOverdue prod-eu'],
    ],
  ])('%s', async (_, daemons, alerts) => {
    await expectAlerts(daemons, alerts);
  });
});
