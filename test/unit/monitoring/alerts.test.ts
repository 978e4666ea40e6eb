// Passes a series of cluster states to the notifier, one for each check, and compares the alerts and
// heartbeat pings that it sends. An alert normally fires when two checks in a row have found the problem.

import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { HOUR_MS, MINUTE_MS } from '../../../src/base/units.ts';
import type { ClusterState, DestinationState } from '../../../src/core/cluster/state/cluster-state.ts';
import { type ErrorCode, SnapshotError } from '../../../src/errors.ts';
import { AlertFile } from '../../../src/monitoring/alerts/alert-file.ts';
import { type Alert, type AlertMessage, renderAlertText } from '../../../src/monitoring/alerts/message.ts';
import { logTarget, Notifier, type Ping, type Receivers } from '../../../src/monitoring/alerts/notifier.ts';
import { renderMetrics } from '../../../src/monitoring/metrics.ts';
import { summarizeCluster } from '../../../src/monitoring/problems/problems.ts';
import { FakeClock } from '../../support/fakes/fake-clock.ts';
import { ownedDirectory } from '../../support/fakes/owned-directory.ts';
import { RecordingLog } from '../../support/fakes/recording-log.ts';
import {
  ACCESS_DENIED,
  ago,
  exampleCatalog,
  exampleDestination,
  exampleJob,
  exampleSnapshot,
  exampleState,
  NOW,
} from '../../support/fixtures/example-states.ts';
import { EXAMPLE_SUMMARY } from '../../support/fixtures/manifest.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';

/**
 * Creates a notifier with one alert receiver and one heartbeat service. Both fail while `network.isDown` is
 * set. `createNotifier` returns another notifier with the same state file, as after a restart.
 */
async function createFixture(directory?: string) {
  const saved = ownedDirectory(directory ?? (await scratchDirectory()));
  const clock = new FakeClock(NOW.toISOString());
  const log = new RecordingLog();
  const messages: AlertMessage[] = [];
  const pings: Ping[] = [];
  const network = { isDown: false };
  const deliver = async (receive: () => void) => {
    if (network.isDown) throw new SnapshotError('notify_failed', 'chat.example.com: no answer');
    receive();
  };

  const receivers: Receivers = {
    targets: [{ id: 'chat', name: 'chat', send: (message) => deliver(() => messages.push(message)) }],
    heartbeats: [
      {
        id: 'heart',
        name: 'heart',
        clusters: new Set(['prod-eu']),
        send: (ping) => deliver(() => pings.push(ping)),
      },
    ],
  };

  const owner = { host: 'vault-1', pid: 1, startedMs: 0 };
  const createNotifier = () => new Notifier(receivers, { ...saved, owner, log, clock });

  /**
   * Returns a summary of each message so far. An alert appears as `+ s3 snapshots` when it fires, as `- s3
   * snapshots` when it is resolved, and otherwise with its kind, as in `reminder s3 snapshots`.
   */
  const sent = () =>
    messages.map(({ firing, resolved }) =>
      [
        ...firing.map((alert) => `${alert.kind === 'new' ? '+' : alert.kind} ${nameOf(alert)}`),
        ...resolved.map((alert) => `- ${nameOf(alert)}`),
      ].join(', '),
    );
  return {
    clock,
    log,
    messages,
    pings,
    network,
    receivers,
    createNotifier,
    sent,
    notifier: createNotifier(),
  };
}

function nameOf({ destination, topic, reason }: Alert): string {
  return [destination, topic, reason && `(${reason})`].filter(Boolean).join(' ');
}

// The states below are the steps of the tests. Most of them have the destinations s3 and disk.

const SEALED_FAILURE = {
  code: 'vault_sealed',
  message: 'vault: sealed',
  advice: 'unseal Vault',
  parts: { subject: 'vault', fact: 'sealed', advice: 'unseal Vault' },
  since: ago(0),
} as const;
const HEALTHY = exampleState({ destinations: [exampleDestination('s3'), exampleDestination('disk')] });
/** S3 has just received a snapshot, so its next one is due later than in `HEALTHY`. */
const DELIVERED = exampleState({
  destinations: [exampleDestination('s3', { due_at: ago(-HOUR_MS) }), exampleDestination('disk')],
});
const S3_FAILS = {
  ...HEALTHY,
  jobs: { snapshot: exampleJob({ errors: { s3: { ...ACCESS_DENIED, since: ago(0) } } }) },
};
const S3_IS_DUE = {
  ...HEALTHY,
  destinations: [
    exampleDestination('s3', { due_at: ago(5_000), overdue_at: ago(-HOUR_MS) }),
    exampleDestination('disk'),
  ],
};
/** The only destination is waiting for a snapshot. */
const ALL_DUE = { ...HEALTHY, destinations: S3_IS_DUE.destinations.slice(0, 1) };
const OVERDUE = {
  due_at: ago(HOUR_MS),
  overdue_at: ago(MINUTE_MS),
  snapshots: [exampleSnapshot(2 * HOUR_MS)],
};
const S3_IS_OVERDUE = {
  ...S3_FAILS,
  destinations: [exampleDestination('s3', OVERDUE), exampleDestination('disk')],
};
const VAULT_IS_SEALED = {
  ...HEALTHY,
  role: 'unknown',
  vault: { ...HEALTHY.vault, failure: SEALED_FAILURE },
  destinations: [exampleDestination('s3', OVERDUE), exampleDestination('disk', OVERDUE)],
} as const;
const WATCHER_SEES_S3_OVERDUE = {
  ...HEALTHY,
  role: 'watcher',
  destinations: [exampleDestination('s3', { due_at: ago(3 * HOUR_MS), overdue_at: ago(2 * HOUR_MS) })],
} as const;
/** A longer interval makes the snapshot due an hour later than in `WATCHER_SEES_S3_OVERDUE`. */
const RESCHEDULED = {
  ...VAULT_IS_SEALED,
  destinations: [exampleDestination('s3', { due_at: ago(2 * HOUR_MS), overdue_at: ago(HOUR_MS) })],
};
/** The daemon has just started, and does not know the node's role yet. */
const RESTARTED = { ...HEALTHY, role: 'unknown' } as const;
const RUN_FAILS = {
  ...HEALTHY,
  jobs: { snapshot: exampleJob({ failure: { ...ACCESS_DENIED, since: ago(0) } }) },
};
const S3_UNREADABLE = {
  ...HEALTHY,
  destinations: [
    exampleDestination('s3', { failure: { ...ACCESS_DENIED, since: ago(0) } }),
    exampleDestination('disk'),
  ],
};
const ONLY_S3_DELIVERED = exampleState({
  destinations: [DELIVERED.destinations[0]!, S3_UNREADABLE.destinations[0]!],
});
const S3_LOST_SNAPSHOT = {
  ...HEALTHY,
  destinations: [
    exampleDestination('s3', { missing: [exampleSnapshot(72 * MINUTE_MS).name] }),
    exampleDestination('disk'),
  ],
};
const S3_UNREADABLE_AFTER_LOSS = {
  ...S3_UNREADABLE,
  destinations: [{ ...S3_UNREADABLE.destinations[0]!, missing: [] }, exampleDestination('disk')],
};
/** Retention has been failing for three hours. */
const RETENTION_FAILS = { ...HEALTHY, jobs: { retention: exampleJob({ errors: { s3: ACCESS_DENIED } }) } };
const RETENTION_JUST_FAILED = {
  ...HEALTHY,
  jobs: { retention: exampleJob({ errors: { s3: { ...ACCESS_DENIED, since: ago(0) } } }) },
};
const STANDBY = { ...HEALTHY, role: 'standby' } as const;
const SEALED_STANDBY = {
  ...STANDBY,
  vault: { ...HEALTHY.vault, failure: SEALED_FAILURE },
  role: 'unknown',
} as const;
/** An overdue destination on this node's own disk, which no other node can see. */
const OWN_DISK = exampleDestination('disk', { ...OVERDUE, is_per_node: true });
const DISK_FAILS = {
  ...HEALTHY,
  destinations: [OWN_DISK],
  jobs: { snapshot: exampleJob({ errors: { disk: { ...ACCESS_DENIED, since: ago(0) } } }) },
};
const DISK_ON_STANDBY = { ...DISK_FAILS, role: 'standby' } as const;
const LOST_ON_DISK = {
  ...STANDBY,
  destinations: [{ ...OWN_DISK, missing: [exampleSnapshot(2 * HOUR_MS).name] }],
};
const INVALID_CONFIGURATION = {
  ...RESTARTED,
  process_failures: { configuration: ACCESS_DENIED },
};
const NEVER_CHECKED = new Date(0).toISOString();
const NOTIFY_FAILS = { ...HEALTHY, process_failures: { notify: ACCESS_DENIED } };

it.each<[name: string, steps: readonly ClusterState[], expected: readonly string[]]>([
  ['sends nothing while everything is fine', [HEALTHY, HEALTHY, HEALTHY], []],
  [
    'sends one alert after two checks have found the problem',
    [S3_FAILS, S3_FAILS, S3_FAILS],
    ['+ s3 snapshots'],
  ],
  ['sends nothing if only one check has found the problem', [S3_FAILS, HEALTHY, S3_FAILS, HEALTHY], []],
  [
    'sends and resolves one alert for a failed upload, even if the snapshot becomes overdue',
    [S3_FAILS, S3_FAILS, S3_IS_OVERDUE, S3_IS_OVERDUE, DELIVERED, DELIVERED],
    ['+ s3 snapshots', '- s3 snapshots'],
  ],
  [
    'does not resolve an alert before the snapshot is stored',
    [S3_FAILS, S3_FAILS, S3_IS_DUE],
    ['+ s3 snapshots'],
  ],
  [
    'sends one alert for a sealed Vault, without resolving the alerts that it hides',
    [S3_FAILS, S3_FAILS, VAULT_IS_SEALED, VAULT_IS_SEALED, S3_FAILS, DELIVERED],
    ['+ s3 snapshots', '+ vault', '- vault', '- s3 snapshots'],
  ],
  [
    'does not resolve an alert if a longer interval makes the snapshot due later, but still overdue',
    [WATCHER_SEES_S3_OVERDUE, WATCHER_SEES_S3_OVERDUE, RESCHEDULED, RESCHEDULED],
    ['+ s3 snapshots', '+ vault'],
  ],
  [
    'resolves an alert when snapshots resume, even if one destination still fails',
    [RUN_FAILS, RUN_FAILS, ALL_DUE, ONLY_S3_DELIVERED],
    ['+ snapshots', '- snapshots'],
  ],
  [
    'does not resolve an alert after a restart before Vault has responded',
    [VAULT_IS_SEALED, VAULT_IS_SEALED, RESTARTED],
    ['+ vault'],
  ],
  [
    'does not resolve an alert if the destination cannot be checked',
    [S3_LOST_SNAPSHOT, S3_LOST_SNAPSHOT, S3_UNREADABLE_AFTER_LOSS],
    ['+ s3 missing'],
  ],
  [
    'resolves an alert if the next check is successful',
    [S3_LOST_SNAPSHOT, S3_LOST_SNAPSHOT, HEALTHY],
    ['+ s3 missing', '- s3 missing'],
  ],
  [
    'says that a snapshot is still missing if its alert ends because it is no longer expected',
    [
      S3_LOST_SNAPSHOT,
      S3_LOST_SNAPSHOT,
      exampleState({ destinations: [exampleDestination('s3', { snapshots: [exampleSnapshot(0)] })] }),
    ],
    ['+ s3 missing', '- s3 missing (still missing, but no longer expected)'],
  ],
  [
    'resolves an alert if its destination is removed from the configuration',
    [
      S3_LOST_SNAPSHOT,
      S3_LOST_SNAPSHOT,
      exampleState({ destinations: [exampleDestination('disk')] }),
      HEALTHY,
    ],
    ['+ s3 missing', '- s3 missing (removed from the configuration)'],
  ],
  [
    'resolves an alert only when there is a new snapshot, even if another node has taken it',
    [RUN_FAILS, RUN_FAILS, { ...STANDBY, destinations: ALL_DUE.destinations }, STANDBY],
    ['+ snapshots', '- snapshots'],
  ],
  [
    'reports missing snapshots on the disk of a standby, which no other node can see',
    [LOST_ON_DISK, LOST_ON_DISK, { ...LOST_ON_DISK, destinations: [OWN_DISK] }],
    ['+ disk missing', '- disk missing'],
  ],
  [
    'resolves an alert for an invalid configuration, even if Vault has not responded',
    [INVALID_CONFIGURATION, INVALID_CONFIGURATION, RESTARTED],
    ['+ configuration', '- configuration'],
  ],
  [
    'resolves an alert that only the leader can check if another node takes over',
    [RETENTION_FAILS, RETENTION_FAILS, STANDBY],
    ['+ s3 retention', '- s3 retention (another node is the leader now and reports its own problems)'],
  ],
  [
    'resolves an alert without a reason on the leader',
    [RETENTION_FAILS, RETENTION_FAILS, HEALTHY],
    ['+ s3 retention', '- s3 retention'],
  ],
  [
    'resolves an alert for a local disk if another node takes over',
    [DISK_FAILS, DISK_FAILS, DISK_ON_STANDBY],
    ['+ disk snapshots', '- disk snapshots (another node is the leader now and reports its own problems)'],
  ],
  [
    'sends nothing before the first check',
    [
      { ...S3_IS_OVERDUE, at: NEVER_CHECKED },
      { ...S3_IS_OVERDUE, at: NEVER_CHECKED },
    ],
    [],
  ],
  [
    'sends nothing while a standby is sealed briefly, as during an upgrade',
    [STANDBY, SEALED_STANDBY, SEALED_STANDBY, STANDBY],
    [],
  ],
  ['sends nothing about a short outage of a destination', [S3_UNREADABLE, S3_UNREADABLE, HEALTHY], []],
  ['sends nothing about alerts that cannot be delivered', [NOTIFY_FAILS, NOTIFY_FAILS], []],
])('%s', async (_, steps, expected) => {
  const { notifier, clock, sent } = await createFixture();
  for (const step of steps) {
    await notifier.notify([step]);
    clock.pass(20_000);
  }
  expect(sent()).toEqual(expected);
});

it.each<[string, ClusterState, number, string]>([
  ['a standby has been sealed for an hour', SEALED_STANDBY, HOUR_MS, '+ vault'],
  ['a destination has been unreachable for ten minutes', S3_UNREADABLE, 10 * MINUTE_MS, '+ s3 snapshots'],
  ['old snapshots could not be deleted for an hour', RETENTION_JUST_FAILED, HOUR_MS, '+ s3 retention'],
])('sends an alert when %s', async (_, state, delayMs, expected) => {
  const { notifier, clock, sent } = await createFixture();
  clock.pass(delayMs - 20_000);
  for (let step = 0; step < 3; step++) {
    expect(sent()).toEqual([]);
    await notifier.notify([state]);
    clock.pass(20_000);
  }
  expect(sent()).toEqual([expected]);
});

const FAILED_AT_S3 = exampleJob({ errors: { s3: ACCESS_DENIED } });
const CHANGES_FAIL = { ...HEALTHY, jobs: { changes: FAILED_AT_S3 } };
const SPOOL = { free_bytes: 1, measured_at: ago(0) };
const withS3 = (changes: Partial<DestinationState>) => ({
  destinations: [exampleDestination('s3', changes)],
});
const S3_IS_DAMAGED = withS3({ snapshots: [exampleSnapshot(MINUTE_MS, { state: 'damaged' })] });

it.each<
  [
    alert: string,
    event: string,
    failing: Partial<ClusterState>,
    hidden: Partial<ClusterState>,
    fixed: Partial<ClusterState>,
  ]
>([
  ['s3 verification', 'an outage', CHANGES_FAIL, { ...S3_UNREADABLE, jobs: CHANGES_FAIL.jobs }, {}],
  [
    'access',
    'an election',
    { ...STANDBY, key_failure: ACCESS_DENIED },
    {},
    { jobs: { snapshot: exampleJob({ last_success: { s3: ago(0) } }) } },
  ],
  [
    'disk_space',
    'a restart',
    { disks: [{ ...SPOOL, shortage: ACCESS_DENIED }] },
    { disks: [] },
    { disks: [SPOOL] },
  ],
  [
    'disk disk_space',
    'measuring another disk',
    { disks: [SPOOL, { ...SPOOL, destination: 'disk', shortage: ACCESS_DENIED }] },
    { disks: [SPOOL] },
    { disks: [SPOOL, { ...SPOOL, destination: 'disk' }] },
  ],
  [
    'secret_store',
    'a restart',
    { process_failures: { secret_store: ACCESS_DENIED } },
    { awaits_secret_stores: true },
    {},
  ],
  ['s3 damaged', 'a reload', S3_IS_DAMAGED, withS3({ listed_at: undefined }), {}],
  ['s3 damaged', 'a denied read', S3_IS_DAMAGED, withS3({ read_failure: ACCESS_DENIED }), {}],
])('only resolves the alert "%s" after a success, not after %s', async (alert, _, failing, hidden, fixed) => {
  const { notifier, sent } = await createFixture();
  for (const changes of [failing, failing, hidden]) await notifier.notify([{ ...HEALTHY, ...changes }]);
  expect(sent()).toEqual([`+ ${alert}`]);
  await notifier.notify([{ ...HEALTHY, ...fixed }]);
  expect(sent()).toEqual([`+ ${alert}`, `- ${alert}`]);
});

it('does not call a damaged snapshot repaired because another node takes over', async () => {
  const { notifier, sent } = await createFixture();
  const verification = exampleJob({ errors: { s3: { ...ACCESS_DENIED, code: 'storage_mismatch' } } });
  const damaged = { ...HEALTHY, jobs: { verification } };
  for (const state of [damaged, damaged, STANDBY]) await notifier.notify([state]);
  expect(sent()).toEqual([
    '+ s3 damaged',
    '- s3 damaged (another node is the leader now and reports its own problems)',
  ]);
});

it('sends one alert if both verification jobs fail', async () => {
  const { notifier, sent } = await createFixture();
  await notifier.notify([{ ...HEALTHY, jobs: { changes: FAILED_AT_S3, verification: FAILED_AT_S3 } }], true);
  expect(sent()).toEqual(['+ s3 verification']);
});

it('sends an alert within a minute', async () => {
  const { notifier, clock, sent } = await createFixture();
  const stop = new AbortController();
  let state: ClusterState = HEALTHY;
  const notifying = notifier.run(() => [state], stop.signal);
  await clock.untilAsleep();
  state = S3_FAILS;
  await clock.advance(MINUTE_MS);
  stop.abort();
  await notifying;
  expect(sent()).toEqual(['+ s3 snapshots']);
});

it('sends the urgent alerts of many clusters in one message, and hurries no other alert', async () => {
  const { notifier, clock, sent } = await createFixture();
  const stop = new AbortController();
  const urgent = ['a', 'b', 'c'].map((key) => ({ ...withMissing(oldest(1)), key }));
  const notifying = notifier.run(() => [...urgent, S3_FAILS], stop.signal);
  for (const state of urgent) notifier.noticeRefresh(state, 10_000);
  await clock.advance(5_000);

  for (const state of urgent) {
    notifier.noticeRefresh(state, 10_000);
    await clock.advance(100);
  }
  await clock.advance(14_000);
  expect(sent()).toEqual(['+ s3 missing, + s3 missing, + s3 missing']);

  await clock.advance(1_000);
  expect(sent().slice(1)).toEqual(['+ s3 snapshots']);
  stop.abort();
  await notifying;
});

const NO_SPACE = { ...ACCESS_DENIED, code: 'storage_no_space', since: ago(0) } as const;
const S3_IS_FULL = { ...HEALTHY, jobs: { snapshot: exampleJob({ errors: { s3: NO_SPACE } }) } };
/** S3 has had a snapshot every hour for twelve hours. Those with these ages, in hours, are missing. */
function withMissing(ages: readonly number[], changes: Partial<DestinationState> = {}): ClusterState {
  const all = Array.from({ length: 12 }, (_, index) => index + 1);
  const snapshots = all.filter((age) => !ages.includes(age)).map((age) => exampleSnapshot(age * HOUR_MS));
  const missing = all.filter((age) => ages.includes(age)).map((age) => exampleSnapshot(age * HOUR_MS).name);
  const s3 = exampleDestination('s3', { snapshots, missing, missing_since: ago(MINUTE_MS), ...changes });
  return { ...HEALTHY, destinations: [s3] };
}
const oldest = (count: number) => Array.from({ length: count }, (_, index) => 12 - index);

it('sends an update when the cause changes, but not each time if it alternates', async () => {
  const { notifier, clock, sent, messages } = await createFixture();
  for (let step = 0; step < 20; step++) {
    for (const state of [S3_FAILS, S3_FAILS, S3_IS_FULL]) await notifier.notify([state]);
    clock.pass(20_000);
  }
  expect(sent()).toEqual(['+ s3 snapshots', 'update s3 snapshots']);
  expect(messages.map(({ firing }) => [firing[0]?.id, firing[0]?.code])).toEqual([
    ['snapshots/s3', 'storage_denied'],
    ['snapshots/s3', 'storage_no_space'],
  ]);
});

it('sends one update when a warning becomes a failure, even if the level or the cause alternates', async () => {
  const { createNotifier, clock, messages } = await createFixture();
  const sealed = (code: 'vault_sealed' | 'vault_unreachable', isOverdue: boolean): ClusterState => ({
    ...VAULT_IS_SEALED,
    vault: { ...HEALTHY.vault, failure: { ...SEALED_FAILURE, code, since: ago(2 * HOUR_MS) } },
    destinations: isOverdue ? VAULT_IS_SEALED.destinations : HEALTHY.destinations,
  });
  const steps = [
    sealed('vault_sealed', false),
    sealed('vault_sealed', true),
    sealed('vault_sealed', false),
    sealed('vault_unreachable', false),
    sealed('vault_sealed', true),
    sealed('vault_unreachable', true),
  ];
  for (const state of [...steps, ...steps]) {
    // Each step begins with a restart, so the notifier only knows what it has saved.
    const notifier = createNotifier();
    for (let check = 0; check < 2; check++) await notifier.notify([state]);
    clock.pass(1_000);
  }
  expect(messages.map(({ firing: [alert] }) => [alert?.kind, alert?.code, alert?.level])).toEqual([
    ['new', 'vault_sealed', 'attention'],
    ['update', 'vault_sealed', 'failing'],
    ['update', 'vault_unreachable', 'attention'],
  ]);
});

it('sends an update when twice as many of the oldest snapshots are missing as it has reported', async () => {
  const { notifier, messages } = await createFixture();
  for (const count of [2, 2, 3, 4, 2, 4, 7, 9]) await notifier.notify([withMissing(oldest(count))]);
  expect(messages.map(({ firing }) => [firing[0]?.kind, firing[0]?.count])).toEqual([
    ['new', 2],
    ['update', 4],
    ['update', 9],
  ]);
});

const PIN = { name: exampleSnapshot(9 * HOUR_MS).name, until: ago(-HOUR_MS), reason: 'requested' } as const;

it.each<[name: string, before: ClusterState, after: ClusterState]>([
  ['the latest snapshot', withMissing([4, 5, 6]), withMissing([1, 4, 5, 6])],
  ['a snapshot in the middle', withMissing([4, 5, 6]), withMissing([4, 5, 6, 8])],
  ['a snapshot while retention drops a missing one', withMissing([4, 8]), withMissing([4, 6])],
  ['the latest snapshot after the oldest ones', withMissing(oldest(3)), withMissing([1, ...oldest(3)])],
  ['the last remaining snapshot', withMissing(oldest(11)), withMissing(oldest(12))],
  [
    'the oldest snapshot, which is pinned',
    withMissing([4, ...oldest(3)]),
    withMissing([4, ...oldest(4)], { catalog: exampleCatalog({ pins: [PIN] }) }),
  ],
])('sends one update for the loss of %s, even across restarts', async (_, before, after) => {
  const { createNotifier, messages, sent } = await createFixture();
  for (const state of [before, before, after, after]) await createNotifier().notify([state], true);
  expect(sent()).toEqual(['+ s3 missing', 'update s3 missing']);
  expect(messages[1]?.firing).toMatchObject([{ level: 'failing' }]);
});

it('sends an update if a snapshot that was copied back is lost again', async () => {
  const { notifier, sent } = await createFixture();
  for (const ages of [[4, 6], [4], [4, 6], [4, 6]]) await notifier.notify([withMissing(ages)], true);
  expect(sent()).toEqual(['+ s3 missing', 'update s3 missing']);
});

it('keeps the doubling rule for the oldest snapshots while one in the middle is missing', async () => {
  const { notifier, messages } = await createFixture();
  for (const count of [2, 3, 4, 5]) await notifier.notify([withMissing([4, ...oldest(count)])], true);
  expect(messages.map(({ firing }) => firing[0]?.count)).toEqual([3, 6]);
});

it('continues an alert that version 2.2.0 has saved without the names of the snapshots', async () => {
  const directory = await scratchDirectory();
  const { createNotifier, log, sent } = await createFixture(directory);
  await createNotifier().notify([withMissing([4, 5, 6])], true);
  const owner = { host: 'vault-1', pid: 1, startedMs: 0 };
  const file = new AlertFile({ ...ownedDirectory(directory), owner, log });
  const { chat = [] } = await file.load();
  await file.save({ chat: chat.map(({ reported_missing: _, ...open }) => open) });

  for (let run = 0; run < 2; run++) await createNotifier().notify([withMissing([1, 4, 5, 6])], true);

  expect(sent()).toEqual(['+ s3 missing', 'update s3 missing']);
});

it('only warns if the oldest snapshots are missing, but still fails the heartbeat', async () => {
  const { notifier, messages, pings } = await createFixture();
  await notifier.notify([withMissing(oldest(1))], true);
  expect(messages[0]?.firing).toMatchObject([
    { level: 'attention', message: '1 snapshot is missing, taken at 2026-03-30 00:00:00Z' },
  ]);
  expect(pings).toMatchObject([{ problems: expect.stringContaining('1 snapshot is missing') }]);
});

// With `--once`, no check runs between `accept` and the next run, so the first alert is never resolved.
it.each([
  {
    topic: 'mass_deletion',
    changesAt: (ageMs: number) => {
      const { name } = exampleSnapshot(ageMs);
      const loss = { name, mount: 'secret/', before: 20, after: 0, unit: 'secrets' } as const;
      return { catalog: exampleCatalog({ losses: [loss] }) };
    },
  },
  {
    topic: 's3 missing',
    changesAt: (ageMs: number) => ({ missing: [exampleSnapshot(HOUR_MS).name], missing_since: ago(ageMs) }),
  },
])('sends one update if a new loss takes the place of an accepted one: $topic', async ({
  topic,
  changesAt,
}) => {
  const { notifier, sent } = await createFixture();
  for (const ageMs of [2 * MINUTE_MS, 2 * MINUTE_MS, MINUTE_MS, MINUTE_MS, 2 * MINUTE_MS, MINUTE_MS])
    await notifier.notify([{ ...HEALTHY, destinations: [exampleDestination('s3', changesAt(ageMs))] }]);
  expect(sent()).toEqual([`+ ${topic}`, `update ${topic}`]);
});

it('sends no update for each snapshot while the same secrets engine keeps shrinking', async () => {
  const { notifier, sent } = await createFixture();
  const losses = [4, 3, 2, 1].map((hours) => {
    const { name } = exampleSnapshot(hours * HOUR_MS);
    return { name, mount: 'secret/', before: hours * 100, after: hours * 40, unit: 'secrets' } as const;
  });
  for (const count of [1, 1, 2, 3, 4]) {
    const catalog = exampleCatalog({ losses: losses.slice(0, count) });
    await notifier.notify([{ ...HEALTHY, destinations: [exampleDestination('s3', { catalog })] }]);
  }
  expect(sent()).toEqual(['+ mass_deletion']);
});

it('sends no update if another destination records the same mass deletion later', async () => {
  const { notifier, sent } = await createFixture();
  const withLoss = (destination: string, ageMs: number) => {
    const { name } = exampleSnapshot(ageMs);
    const loss = { name, mount: 'secret/', before: 20, after: 0, unit: 'secrets' } as const;
    return exampleDestination(destination, { catalog: exampleCatalog({ losses: [loss] }) });
  };
  const [s3, gcs] = [withLoss('s3', 2 * HOUR_MS), withLoss('gcs', HOUR_MS)];
  for (const destinations of [[s3], [s3], [s3, gcs], [s3, gcs]])
    await notifier.notify([{ ...HEALTHY, destinations }]);
  expect(sent()).toEqual(['+ mass_deletion']);
});

it('sends no update for a restore, but one if the same secrets are deleted again after it', async () => {
  const { notifier, sent } = await createFixture();
  const manifest = { ...EXAMPLE_SUMMARY, reason: 'after a restore' } as const;
  const restored = [exampleSnapshot(2 * HOUR_MS, { manifest })];
  const checkTwice = async (snapshots: typeof restored, lossAgesInHours: readonly number[]) => {
    const losses = lossAgesInHours.map((hours) => {
      const { name } = exampleSnapshot(hours * HOUR_MS);
      return { name, mount: 'secret/', before: 20, after: 0, unit: 'secrets' } as const;
    });
    const destinations = [exampleDestination('s3', { snapshots, catalog: exampleCatalog({ losses }) })];
    for (let check = 0; check < 2; check++) await notifier.notify([{ ...HEALTHY, destinations }]);
  };

  await checkTwice([], [3]);
  await checkTwice(restored, [3]);
  expect(sent()).toEqual(['+ mass_deletion']);

  await checkTwice(restored, [3, 1]);
  expect(sent()).toEqual(['+ mass_deletion', 'update mass_deletion']);
});

it('sends no update about missing snapshots while a new location cannot be listed', async () => {
  const { notifier, sent } = await createFixture();
  const missing = [exampleSnapshot(HOUR_MS).name];
  const destinations = [exampleDestination('s3', { missing, missing_since: undefined })];
  for (const ageMs of [4, 3, 2, 1].map((minutes) => minutes * MINUTE_MS))
    await notifier.notify([{ ...HEALTHY, at: ago(ageMs), destinations }]);
  expect(sent()).toEqual(['+ s3 missing']);
});

it.each([
  0, -30, 30,
])('sends a reminder every day, even after a restart and a clock change of %i days', async (days) => {
  const { createNotifier, clock, sent } = await createFixture();
  const dueMuchLater = { due_at: ago(-9999 * HOUR_MS), overdue_at: ago(-9999 * HOUR_MS) };
  const healthy = exampleState({ destinations: [exampleDestination('s3', dueMuchLater)] });
  const lost = exampleState({
    destinations: [exampleDestination('s3', { ...dueMuchLater, missing: [exampleSnapshot(HOUR_MS).name] })],
  });

  const first = createNotifier();
  for (const state of [lost, lost]) await first.notify([state]);
  const notifier = createNotifier();
  for (const state of [lost, lost]) await notifier.notify([state]);

  clock.jump(days * 24 * HOUR_MS);
  const reminderAfterJump = days === 0 ? [] : ['reminder s3 missing'];
  for (let hour = 0; hour < 50; hour++) {
    await notifier.notify([lost]);
    clock.pass(HOUR_MS);
  }
  await notifier.notify([healthy]);
  const expected = [
    '+ s3 missing',
    ...reminderAfterJump,
    'reminder s3 missing',
    'reminder s3 missing',
    '- s3 missing (still missing, but no longer expected)',
  ];
  expect(sent()).toEqual(expected);
});

it('shows in a reminder when the problem began, not when it was last checked', async () => {
  const { notifier, clock, messages } = await createFixture();
  for (let check = 0; check < 3; check++) {
    const listed_at = clock.now().toISOString();
    const missing = ['drill-20260301T120000Z-000000.json'];
    const s3 = exampleDestination('s3', { missing, missing_since: listed_at, listed_at });
    await notifier.notify([{ ...HEALTHY, destinations: [s3] }]);
    if (check > 0) clock.pass(24 * HOUR_MS);
  }
  expect(messages.flatMap(({ firing }) => firing.map(({ kind, since }) => [kind, since]))).toEqual([
    ['new', NOW.toISOString()],
    ['reminder', NOW.toISOString()],
  ]);
});

const LOSSES = [
  { name: exampleSnapshot(HOUR_MS).name, mount: 'secret/', before: 900, after: 30, unit: null },
];

it.each<[string, Partial<ClusterState>]>([
  ['clock', { vault: { ...HEALTHY.vault, skew_ms: HOUR_MS } }],
  [
    'mass_deletion',
    {
      destinations: [
        exampleDestination('disk', {
          is_per_node: true,
          catalog: exampleCatalog({ losses: LOSSES }),
        }),
      ],
    },
  ],
])('sends separate alerts about each node, and keeps its ID if the node is renamed: %s', async (topic, changes) => {
  for (const node of ['vault-1', 'vault-2']) {
    const { notifier, messages } = await createFixture();
    for (const name of [node, node, 'renamed', 'renamed'])
      await notifier.notify([{ ...STANDBY, ...changes, node: name }]);
    await notifier.notify([{ ...STANDBY, node: 'renamed' }]);
    const ids = messages.map(({ firing, resolved }) => [...firing, ...resolved].map(({ id }) => id));
    expect(ids).toEqual([[`${topic}/${node}`], [`${topic}/${node}`]]);
  }
});

it('sends alerts right away if there is no next check, but not on a standby', async () => {
  const { notifier, sent, pings } = await createFixture();
  // The second argument says that this is the only check, as with --once.
  const destinations = S3_LOST_SNAPSHOT.destinations.map((destination) => ({
    ...destination,
    missing_since: ago(0),
  }));
  await notifier.notify([{ ...S3_LOST_SNAPSHOT, role: 'standby', destinations }], true);
  expect([sent(), pings]).toEqual([[], []]);
  await notifier.notify([{ ...VAULT_IS_SEALED, destinations: [], jobs: { snapshot: exampleJob() } }], true);
  await notifier.notify([{ ...S3_FAILS, vault: { ...HEALTHY.vault, is_assumed: true } }], true);
  expect(sent()).toEqual(['+ vault', '+ s3 snapshots, - vault']);
  expect(pings).toHaveLength(1);
});

it('lets a standby wait for a grace period after it has found damage, even to an old snapshot', async () => {
  const { notifier, clock, sent } = await createFixture();
  const damaged = exampleSnapshot(9 * HOUR_MS, { state: 'damaged', why: 'too short' });
  const checkAfter = async (ms: number, snapshots = [exampleSnapshot(0), damaged]) => {
    clock.pass(ms);
    const destinations = [exampleDestination('s3', { snapshots, listed_at: clock.now().toISOString() })];
    await notifier.notify([exampleState({ role: 'standby', destinations })]);
  };
  await checkAfter(0, [exampleSnapshot(0)]);
  for (const ms of [20_000, 29 * MINUTE_MS, 20_000]) await checkAfter(ms);
  expect(sent()).toEqual([]);

  for (const ms of [20_000, 20_000]) await checkAfter(ms);
  expect(sent()).toEqual(['+ s3 damaged']);
});

it("lets a standby tell the heartbeat service that the leader's daemon has stopped", async () => {
  const { notifier, pings } = await createFixture();
  const destinations = [
    exampleDestination('s3', {
      due_at: ago(3 * HOUR_MS),
      overdue_at: ago(2 * HOUR_MS),
      snapshots: [exampleSnapshot(4 * HOUR_MS)],
    }),
  ];
  for (const _ of [1, 2])
    await notifier.notify([{ ...STANDBY, destinations, jobs: { snapshot: exampleJob() } }]);
  expect(pings).toMatchObject([{ problems: expect.stringContaining('snapshot') }]);
});

describe('a failed snapshot that is not overdue yet', () => {
  const failWith = (code: ErrorCode, isWholeRun = false): ClusterState => {
    const failure = { code, message: 'failed', advice: 'wait', since: ago(0) };
    const job = exampleJob({ failures: 1, ...(isWholeRun ? { failure } : { errors: { s3: failure } }) });
    return { ...S3_IS_DUE, jobs: { snapshot: job } };
  };

  it.each([
    ['storage_unavailable', false],
    ['vault_error', true],
  ] as const)('only needs attention after %s, and is sent after ten minutes', async (code, isWholeRun) => {
    const { notifier, clock, messages, pings } = await createFixture();
    const state = failWith(code, isWholeRun);
    const checkTwice = async (ms: number) => {
      clock.pass(ms);
      for (const _ of [1, 2]) await notifier.notify([state]);
    };
    expect(summarizeCluster(state, NOW).level).toBe('attention');
    expect(renderMetrics([state], NOW)).toContain('topic="snapshots",level="attention"} 1');

    await checkTwice(9 * MINUTE_MS);
    expect(messages).toEqual([]);
    await checkTwice(MINUTE_MS);
    expect(messages).toMatchObject([{ firing: [{ level: 'attention', code }] }]);
    expect(pings).toEqual([]);
  });

  it.each([
    ['vault_login_failed', true],
    ['spool_failed', true],
    ['storage_login_failed', false],
    ['storage_denied', false],
    ['storage_no_space', false],
    ['storage_failed', false],
  ] as const)('is failing at once after %s', async (code, isWholeRun) => {
    const { notifier, messages, pings } = await createFixture();
    for (const _ of [1, 2]) await notifier.notify([failWith(code, isWholeRun)]);
    expect(messages).toMatchObject([{ firing: [{ level: 'failing', code }] }]);
    expect(pings).toMatchObject([{ problems: expect.stringContaining('failed') }]);
  });

  it('is failing at once with --once, which does not retry', async () => {
    const { notifier, messages, pings } = await createFixture();
    await notifier.notify([failWith('storage_unavailable')], true);
    expect(messages).toMatchObject([{ firing: [{ level: 'failing' }] }]);
    expect(pings).toMatchObject([{ problems: expect.stringContaining('failed') }]);
  });
});

it('does not repeat alerts after a restart', async () => {
  const { createNotifier, clock, sent } = await createFixture();
  for (const step of [S3_FAILS, S3_FAILS, S3_FAILS, DELIVERED]) {
    const notifier = createNotifier();
    await notifier.notify([step]);
    await notifier.notify([step]);
    clock.pass(20_000);
  }
  expect(sent()).toEqual(['+ s3 snapshots', '- s3 snapshots']);
});

it('retries undelivered alerts with backoff, and shows the error until then', async () => {
  const { notifier, clock, sent, network, log } = await createFixture();
  network.isDown = true;
  await notifier.notify([S3_FAILS]);
  await notifier.notify([S3_FAILS]);
  expect(summarizeCluster(notifier.withDeliveryFailure(HEALTHY), NOW).sentence).toBe(
    'cannot deliver alerts: chat: chat.example.com: no answer',
  );
  expect(log.events()).toEqual(['warn alert_failed', 'warn alert_failed']);

  clock.pass(20_000);
  await notifier.notify([S3_FAILS]);
  network.isDown = false;
  clock.pass(39_000);
  await notifier.notify([S3_FAILS]);
  expect(sent()).toEqual([]);

  clock.pass(1_000);
  await notifier.notify([S3_FAILS]);
  expect(sent()).toEqual(['+ s3 snapshots']);
  expect(notifier.withDeliveryFailure(HEALTHY)).toBe(HEALTHY);
});

it.each([
  0, -24,
])('retries a failed alert within an hour, even if the clock is set back: %i hours', async (hours) => {
  const { notifier, clock, sent, network } = await createFixture();
  network.isDown = true;
  for (let check = 0; check < 2; check++) await notifier.notify([S3_FAILS]);
  network.isDown = false;
  clock.jump(hours * HOUR_MS);
  for (let minute = 0; minute < 60; minute++) {
    clock.pass(MINUTE_MS);
    await notifier.notify([S3_FAILS]);
  }
  expect(sent()).toEqual(['+ s3 snapshots']);
});

it('sends all alerts again if its state file is damaged', async () => {
  const directory = await scratchDirectory();
  await writeFile(join(directory, 'alerts.json'), '{"log": [], "chat":');
  const { notifier, sent } = await createFixture(directory);
  for (const step of [S3_LOST_SNAPSHOT, S3_LOST_SNAPSHOT]) await notifier.notify([step]);
  expect(sent()).toEqual(['+ s3 missing']);
});

it('sends alerts even if its state cannot be saved', async () => {
  const { notifier, sent, log } = await createFixture('/proc/nowhere');
  for (const step of [S3_FAILS, S3_FAILS, S3_FAILS]) await notifier.notify([step]);
  expect(sent()).toEqual(['+ s3 snapshots']);
  expect(log.messages('warn')).toEqual(['cannot save the state; alerts might repeat after a restart']);
});

it('sends a receiver only the alerts for its clusters, and resolves none for unchecked clusters', async () => {
  const { notifier, receivers, messages, sent } = await createFixture();
  const [chat] = receivers.targets;
  notifier.reload({ ...receivers, targets: [{ ...chat!, clusters: new Set(['a', 'b']) }] });
  const all = ['a', 'b', 'c'].map((cluster) => ({ ...S3_FAILS, cluster, key: cluster }));
  await notifier.notify(all);
  await notifier.notify(all);
  await notifier.notify(all.slice(1, 2), true);
  await notifier.notify(all);
  expect(sent()).toEqual(['+ s3 snapshots, + s3 snapshots']);
  expect(messages[0]?.firing.map(({ cluster }) => cluster)).toEqual(['a', 'b']);
});

describe('the alerts of an absent cluster', () => {
  const REMOVED = ['- s3 snapshots (removed from the configuration)'];
  const KEPT = { ...HEALTHY, key: 'b' };
  const NEVER_STARTED = { ...INVALID_CONFIGURATION, key: 'c', destinations: [] };

  async function openAlert() {
    const { notifier, createNotifier, sent } = await createFixture();
    const state = { ...S3_FAILS, key: 'a' };
    notifier.noticeRefresh(state, HOUR_MS);
    await notifier.notify([state, KEPT]);
    await notifier.notify([state, KEPT]);
    return { notifier, restarted: createNotifier(), sentLater: () => sent().slice(1) };
  }

  it('stay open after a restart while an invalid file could contain the cluster', async () => {
    const { restarted, sentLater } = await openAlert();
    await restarted.notify([NEVER_STARTED, KEPT]);
    expect(sentLater()).toEqual([]);

    await restarted.notify([KEPT]);
    expect(sentLater()).toEqual(REMOVED);
  });

  it('are resolved after a restart if the invalid file belongs to a running cluster', async () => {
    const { restarted, sentLater } = await openAlert();
    await restarted.notify([{ ...KEPT, process_failures: INVALID_CONFIGURATION.process_failures }]);
    expect(sentLater()).toEqual(REMOVED);
  });

  it('are resolved if a reload has removed the cluster, even beside an invalid file', async () => {
    const { notifier, sentLater } = await openAlert();
    await notifier.notify([NEVER_STARTED, KEPT]);
    expect(sentLater()).toEqual(REMOVED);
  });
});

describe('one cause in several clusters', () => {
  /** `check` runs the two checks that confirm an alert, with these states for some of the four clusters. */
  async function createFleet(intervalMs = HOUR_MS) {
    const fixture = await createFixture();
    const statesWith = (changes: Readonly<Record<string, ClusterState>>) =>
      ['a', 'b', 'c', 'd'].map((key) => ({ ...(changes[key] ?? DELIVERED), key, cluster: key }));
    const check = async (changes: Readonly<Record<string, ClusterState>>, notifier = fixture.notifier) => {
      const states = statesWith(changes);
      for (const state of states) notifier.noticeRefresh(state, intervalMs);
      await notifier.notify(states);
      await notifier.notify(states);
    };
    /** Returns the titles in each message, up to the destination. */
    const titles = () =>
      fixture.messages.map((message) =>
        renderAlertText(message)
          .text.match(/^.*(?=: s3: )/gm)
          ?.join(' + '),
      );
    return { ...fixture, statesWith, check, titles };
  }
  const A_FAILS = { a: S3_FAILS };
  const TWO_FAIL = { a: S3_FAILS, b: S3_FAILS };
  const ALL_FAIL = { ...TWO_FAIL, c: S3_FAILS, d: S3_FAILS };

  it('is sent at once, then every five minutes, and at once when it is over', async () => {
    const { check, clock, titles } = await createFleet();
    await check(A_FAILS);
    await check(TWO_FAIL);
    clock.pass(5 * MINUTE_MS - 1);
    await check(ALL_FAIL);
    expect(titles()).toEqual(['a']);

    clock.pass(1);
    await check(ALL_FAIL);
    await check(TWO_FAIL);
    clock.pass(5 * MINUTE_MS);
    await check(TWO_FAIL);
    await check(A_FAILS);
    await check({});
    await check(A_FAILS);
    expect(titles()).toEqual([
      'a',
      '3 more clusters (4 in total)',
      'resolved: 2 clusters (2 still affected)',
      'resolved: 2 clusters (all resolved)',
      'a',
    ]);
  });

  it('does not delay another cause', async () => {
    const { check, titles } = await createFleet();
    await check(A_FAILS);
    await check({ ...TWO_FAIL, c: S3_IS_FULL });
    expect(titles()).toEqual(['a', 'c']);
  });

  it('sends the first failure after warnings at once, and collects the further updates', async () => {
    const { check, clock, titles } = await createFleet();
    const warnings = { a: S3_UNREADABLE, b: S3_UNREADABLE, c: S3_UNREADABLE, d: S3_UNREADABLE };
    clock.pass(10 * MINUTE_MS);
    await check(warnings);
    await check({ ...warnings, ...A_FAILS });
    await check({ ...warnings, ...TWO_FAIL });
    await check(ALL_FAIL);
    clock.pass(5 * MINUTE_MS);
    await check(ALL_FAIL);
    expect(titles()).toEqual([
      '4 clusters',
      'update: a (4 clusters in total)',
      'update: 3 clusters (4 in total)',
    ]);
  });

  it('has one reminder a day', async () => {
    const { check, clock, titles } = await createFleet();
    const fails = { ...S3_FAILS, destinations: [exampleDestination('s3')] };
    await check({ a: fails });
    for (let hours = 0; hours < 30; hours++) {
      clock.pass(HOUR_MS);
      await check({ a: fails, b: fails, c: fails, d: fails });
    }
    expect(titles().slice(2)).toEqual(['reminder: 4 clusters']);
  });

  const overdueFor = (ms: number) => ({
    ...S3_FAILS,
    destinations: [exampleDestination('s3', { ...OVERDUE, overdue_at: ago(ms) })],
  });
  const lostWithin = (ms: number) => withMissing([3], { last_loss_after: ago(ms) });

  it.each<[name: string, intervalMs: number, state: ClusterState, waitMs: number]>([
    ['for a quarter of a short interval', 10 * MINUTE_MS, S3_FAILS, 150_000],
    ['not at all with a very short interval', 2 * MINUTE_MS, S3_FAILS, 0],
    ['only until a snapshot is overdue by half an interval', HOUR_MS, overdueFor(29 * MINUTE_MS), MINUTE_MS],
    ['not at all if a snapshot has been overdue for long', HOUR_MS, overdueFor(HOUR_MS), 0],
    ['only until a loss might be half an interval old', HOUR_MS, lostWithin(28 * MINUTE_MS), 2 * MINUTE_MS],
    ['not at all if a loss has an unknown age', HOUR_MS, withMissing([3]), 0],
  ])('holds an alert back %s', async (_, intervalMs, state, waitMs) => {
    const { check, clock, messages } = await createFleet(intervalMs);
    await check({ a: state });
    for (let ms = 0; ms <= 5 * MINUTE_MS; ms += 10_000) {
      await check({ a: state, b: state });
      clock.pass(10_000);
    }
    expect(messages.map(({ at }) => at)).toEqual([ago(0), ago(-waitMs)]);
  });

  it('names a cluster whose problem was resolved while its alert waited', async () => {
    const { check, clock, titles } = await createFleet();
    for (const states of [A_FAILS, TWO_FAIL, A_FAILS]) await check(states);
    clock.pass(5 * MINUTE_MS);
    await check(A_FAILS);
    expect(titles()).toEqual(['a', 'resolved: b (1 cluster still affected)']);
  });

  it.each<[string, (fleet: Awaited<ReturnType<typeof createFleet>>) => Promise<void>]>([
    [
      'a stop',
      async ({ notifier, statesWith, clock }) => {
        const stop = new AbortController();
        const running = notifier.run(() => statesWith(TWO_FAIL), stop.signal);
        await clock.untilAsleep();
        stop.abort();
        await running;
      },
    ],
    [
      'a kill, before any cluster is checked again',
      ({ createNotifier }) => {
        return createNotifier().notify([{ ...RESTARTED, at: new Date(0).toISOString() }]);
      },
    ],
    [
      'a kill and --once',
      ({ createNotifier, statesWith }) => createNotifier().notify(statesWith(TWO_FAIL), true),
    ],
    [
      'a reload',
      async ({ notifier, receivers, check }) => {
        notifier.reload(receivers);
        await check(TWO_FAIL);
      },
    ],
    [
      'a failed delivery',
      async ({ network, clock, check }) => {
        for (const isDown of [true, false]) {
          network.isDown = isDown;
          clock.pass(5 * MINUTE_MS);
          await check(TWO_FAIL);
        }
      },
    ],
  ])('sends a waiting alert once after %s', async (_, interrupt) => {
    const fleet = await createFleet();
    await fleet.check(A_FAILS);
    await fleet.check(TWO_FAIL);
    expect(fleet.titles()).toEqual(['a']);

    await interrupt(fleet);
    expect(fleet.titles()).toEqual(['a', 'b (2 clusters in total)']);
    await fleet.check(TWO_FAIL, fleet.createNotifier());
    expect(fleet.messages).toHaveLength(2);
  });

  it('does not delay incidents, the log, or a target with one cluster', async () => {
    const { notifier, receivers, log, check, titles } = await createFleet();
    const chat = receivers.targets[0]!;
    const incidents = { ...chat, id: 'incidents', clusters: new Set(['a', 'b']), hasIncidents: true };
    const own = { ...chat, id: 'own', clusters: new Set(['c']) };
    notifier.reload({ heartbeats: [], targets: [logTarget(log), incidents, own] });

    for (const states of [A_FAILS, TWO_FAIL, ALL_FAIL, TWO_FAIL, ALL_FAIL]) await check(states);

    expect(titles()).toEqual(['a', 'b', 'c', 'resolved: c', 'c']);
    expect(log.messages('error')).toHaveLength(6);
  });
});

describe('a target with incidents', () => {
  /** Creates a target that rejects more than 120 events per minute, as PagerDuty does. */
  async function createPager(clusterCount: number) {
    const { notifier, clock, network } = await createFixture();
    const openIncidents = new Set<string>();
    const eventsByMinute = new Map<number, number>();
    const send = async ({ firing, resolved }: AlertMessage) => {
      if (network.isDown) throw new SnapshotError('notify_failed', 'no response');
      const minute = Math.floor(clock.monotonicMs() / MINUTE_MS);
      for (const { kind, cluster } of [...firing, ...resolved]) {
        const count = (eventsByMinute.get(minute) ?? 0) + 1;
        eventsByMinute.set(minute, count);
        if (count > 120) throw new SnapshotError('notify_failed', 'status 429');
        if (kind === 'resolved') openIncidents.delete(cluster);
        else openIncidents.add(cluster);
      }
    };
    notifier.reload({ targets: [{ id: 'pager', name: 'pager', hasIncidents: true, send }], heartbeats: [] });
    const checkFor = async (minutes: number, state: ClusterState) => {
      const states = Array.from({ length: clusterCount }, (_, index) => ({
        ...state,
        key: `${index}`,
        cluster: `${index}`,
      }));
      for (let check = 0; check < 3 * minutes; check++) {
        await notifier.notify(states);
        clock.pass(20_000);
      }
    };
    return { openIncidents, eventsByMinute, network, checkFor };
  }

  it('reopens an incident after ten minutes if another node has closed it too early', async () => {
    const { openIncidents, checkFor } = await createPager(1);
    await checkFor(1, S3_FAILS);
    openIncidents.clear();
    await checkFor(9, S3_FAILS);
    expect(openIncidents.size).toBe(0);
    await checkFor(1, S3_FAILS);
    expect(openIncidents.size).toBe(1);
  });

  it('gets an alert about stored files after a failed attempt, without waiting for a listing', async () => {
    const { openIncidents, network, checkFor } = await createPager(1);
    network.isDown = true;
    await checkFor(1, S3_LOST_SNAPSHOT);
    network.isDown = false;
    await checkFor(3, S3_LOST_SNAPSHOT);
    expect(openIncidents.size).toBe(1);
  });

  it('gets all triggers and resolutions of a fleet through its rate limit', async () => {
    const { openIncidents, checkFor } = await createPager(250);
    await checkFor(4, S3_FAILS);
    expect(openIncidents.size).toBe(250);
    await checkFor(4, HEALTHY);
    expect(openIncidents.size).toBe(0);
  });

  it('gets 30 reminders per minute at most, for each cluster in turn, even after its own outage', async () => {
    const { openIncidents, eventsByMinute, network, checkFor } = await createPager(330);
    await checkFor(10, S3_FAILS);
    network.isDown = true;
    await checkFor(2, S3_FAILS);
    network.isDown = false;
    openIncidents.clear();
    eventsByMinute.clear();

    await checkFor(14, S3_FAILS);

    expect(openIncidents.size).toBe(330);
    expect(Math.max(...eventsByMinute.values())).toBe(30);
  });
});

it('logs each problem and when it is resolved', async () => {
  const { notifier, log } = await createFixture();
  notifier.reload({ targets: [logTarget(log)], heartbeats: [] });
  for (const step of [RETENTION_FAILS, RETENTION_FAILS, HEALTHY, S3_LOST_SNAPSHOT, S3_LOST_SNAPSHOT])
    await notifier.notify([step]);
  expect(log.events()).toEqual(['warn problem', 'info problem_resolved', 'error problem']);
  expect(log.lines[0]).toMatchObject({
    message: `s3: cannot delete old snapshots: ${ACCESS_DENIED.message}`,
    fields: { cluster: 'prod-eu', topic: 'retention', destination: 's3', fix: ACCESS_DENIED.advice },
  });
});

it.each<[string, ClusterState, readonly Ping[]]>([
  [
    'pings the heartbeat service once after a successful run',
    HEALTHY,
    [{ at: HEALTHY.jobs.snapshot!.ended_at!, problems: '' }],
  ],
  [
    'reports a failed run to the heartbeat service once',
    S3_FAILS,
    [
      {
        at: HEALTHY.jobs.snapshot!.ended_at!,
        problems: `s3: no new snapshot since 2026-03-30 11:48:00Z: ${ACCESS_DENIED.message}\nfix: ${ACCESS_DENIED.advice}`,
      },
    ],
  ],
  ['does not ping the heartbeat service from a standby', STANDBY, []],
  [
    'does not ping the heartbeat service before a check has seen the result',
    { ...HEALTHY, at: ago(HOUR_MS) },
    [],
  ],
  [
    'pings the heartbeat service after the watcher has verified the latest snapshot',
    { ...HEALTHY, role: 'watcher', jobs: { verification: exampleJob() } },
    [{ at: exampleJob().ended_at!, problems: '' }],
  ],
])('%s', async (_, state, expected) => {
  const { notifier, pings } = await createFixture();
  await notifier.notify([state]);
  await notifier.notify([state]);
  expect(pings).toEqual(expected);
});
