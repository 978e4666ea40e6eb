// Our metrics pass through a real Prometheus with our rules, and a real Alertmanager with our example
// configuration. Prometheus uses the real time, so the snapshots here are overdue long ago or in the far future.

import { readFile } from 'node:fs/promises';
import { expect, it, onTestFinished } from 'vitest';
import { HOUR_MS } from '../../../src/base/units.ts';
import type { ClusterState } from '../../../src/core/cluster/state/cluster-state.ts';
import { METRICS_TYPE, renderMetrics } from '../../../src/monitoring/metrics.ts';
import {
  ACCESS_DENIED,
  exampleDestination,
  exampleJob,
  exampleSnapshot,
  exampleState,
  NOW,
  SUCCESSFUL_DRILL,
} from '../../support/fixtures/example-states.ts';
import { serve } from '../../support/helpers/serve.ts';
import { DASHBOARD, EXPRESSIONS, RULES_FILE } from '../../support/repository/prometheus.ts';
import {
  type MonitoringServer,
  startAlertmanager,
  startPrometheus,
} from '../../support/servers/alertmanager.ts';

const ON_TIME = exampleDestination('s3', { overdue_at: '2200-01-01T00:00:00.000Z' });
const LATE = exampleDestination('s3', { overdue_at: '2000-01-01T00:00:00.000Z' });
const HEALTHY = exampleState({ destinations: [ON_TIME] });
const FAILING = { ...HEALTHY, jobs: { snapshot: exampleJob({ errors: { s3: ACCESS_DENIED } }) } };
const OVERDUE = { ...FAILING, destinations: [LATE] };
const MISSING = { ...HEALTHY, destinations: [{ ...ON_TIME, missing: [exampleSnapshot(HOUR_MS).name] }] };
const SEALED = exampleState({
  role: 'unknown',
  vault: { address: 'https://127.0.0.1:8200', failure: { ...ACCESS_DENIED, code: 'vault_sealed' } },
  destinations: [ON_TIME],
});

interface PagerDutyEvent {
  readonly event_action: string;
  readonly dedup_key: string;
  readonly routing_key: string;
  readonly payload: { readonly summary: string; readonly custom_details: { readonly firing: string } };
}

it('opens one incident for an outage of 300 clusters, and another for another cause', async () => {
  const { daemon, events, incidents, untilPaged, alertmanager } = await startMonitoring();
  const fleetWith = (stateOf: (index: number) => ClusterState) =>
    Array.from({ length: 300 }, (_, index) => ({ ...stateOf(index), cluster: `team-${index}` }));

  daemon.states = fleetWith(() => FAILING);
  await alertmanager.child.until('a warning', async () =>
    alertmanager.slack.received.some(({ body }) => body.includes('snapshots (300 clusters in total)')),
  );
  expect(events()).toEqual([]);

  daemon.states = fleetWith((index) => (index === 7 ? OVERDUE : FAILING));
  expect((await untilPaged(/^No new Vault snapshot for team-7 at s3$/)).routing_key).toBe('routing-key');
  daemon.states = fleetWith(() => OVERDUE);
  const { payload } = await untilPaged(/at s3 \(300 clusters in total\)$/);
  expect(payload.custom_details.firing.trim().split(' ')).toHaveLength(300);
  await alertmanager.child.until('the same alert in Slack', async () =>
    alertmanager.slack.received.some(({ body }) =>
      /No new Vault snapshot .* \(300 clusters in total\)/.test(body),
    ),
  );
  expect(incidents('trigger')).toHaveLength(1);

  daemon.states = fleetWith((index) => (index === 7 ? MISSING : OVERDUE));
  await untilPaged(/^Vault snapshots of team-7 are missing at s3$/);
  daemon.states = fleetWith(() => HEALTHY);
  await alertmanager.child.until('the end of the incidents', async () => incidents('resolve').length === 2);
  expect(incidents('trigger')).toEqual(incidents('resolve'));
  await alertmanager.child.until('the resolved alert in Slack', async () =>
    alertmanager.slack.received.some(({ body }) =>
      body.includes('Resolved: Vault snapshots of team-7 are missing at s3'),
    ),
  );
});

it('opens one incident if the only cluster is sealed, although its snapshot then becomes overdue', async () => {
  const { daemon, incidents, untilPaged, untilInhibited } = await startMonitoring();
  daemon.states = [SEALED];
  await untilPaged(/^No daemon is taking Vault snapshots of prod-eu$/);

  daemon.states = [{ ...SEALED, destinations: [LATE] }];

  await untilInhibited('VaultSnapshotOverdue');
  expect(incidents('trigger')).toHaveLength(1);
});

it('does not page for each cluster if Prometheus has no metrics at all', async () => {
  const { alertmanager, incidents, untilPaged, untilInhibited } = await startMonitoring();
  const alerts = [
    { alertname: 'VaultSnapshotdAbsent' },
    { alertname: 'VaultSnapshotdAllDown', cluster: 'a' },
  ].map((labels) => ({
    labels: { ...labels, severity: 'critical' },
    annotations: { summary: labels.alertname },
  }));

  await fetch(`http://${alertmanager.address}/api/v2/alerts`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify(alerts),
  });

  await untilPaged(/^VaultSnapshotdAbsent$/);
  await untilInhibited('VaultSnapshotdAllDown');
  expect(incidents('trigger')).toHaveLength(1);
});

it('has data for every query of the dashboard', async () => {
  const { daemon, prometheus } = await startMonitoring();
  const destinations = [{ ...ON_TIME, last_drill: SUCCESSFUL_DRILL }];
  const vault = { ...HEALTHY.vault, address: 'https://127.0.0.1:8200', token_expires_at: NOW.toISOString() };
  let runs = 0;

  for (const expression of EXPRESSIONS) {
    const query = expression.replaceAll('$cluster', '.*').replaceAll('$__rate_interval', '5m');
    await prometheus.child.until(`data for ${query}`, async () => {
      // One panel only shows counters that have increased.
      runs++;
      const snapshot = exampleJob({ errors: { s3: ACCESS_DENIED }, total: runs, total_failures: runs });
      daemon.states = [{ ...HEALTHY, vault, destinations, jobs: { snapshot } }];
      return (await queryValues(prometheus, query)).length > 0;
    });
  }
});

it('shows trouble on the dashboard after the daemons of one cluster have died, and then all', async () => {
  const other = await startDaemon([{ ...HEALTHY, cluster: 'other' }]);
  const { daemon, prometheus } = await startMonitoring(other);
  const readPanel = (title: string) => {
    const { expr, instant } = DASHBOARD.panels.find((panel) => panel.title === title)!.targets![0]!;
    // Without an instant query, a panel shows the last value of the dashboard's time range.
    const query = instant ? expr : `last_over_time((${expr})[10m:1s])`;
    return queryValues(prometheus, query.replaceAll('$cluster', '.*'));
  };
  const untilLeaders = (count: number) =>
    prometheus.child.until(
      `${count} leaders`,
      async () => (await queryValues(prometheus, 'vault_snapshotd_leader')).length === count,
    );
  const [onTime, noData] = [0, 2];
  daemon.states = [HEALTHY];
  await untilLeaders(2);

  await daemon.stop();
  await prometheus.child.until('one cluster without data', async () => {
    expect(await readPanel('Snapshots')).toEqual([onTime, noData]);
    return true;
  });

  await other.stop();
  await untilLeaders(0);
  const panels = DASHBOARD.panels.filter(({ type }) => type === 'stat');
  for (const { title } of panels)
    expect(await readPanel(title), title).toEqual(title === 'Snapshots' ? [noData, noData] : []);
});

it('names the standbys that cannot log in, in a single warning', async () => {
  const state = {
    ...HEALTHY,
    role: 'standby',
    vault: { ...HEALTHY.vault, token_failure: ACCESS_DENIED },
  } as const;
  const standbys = [await startDaemon([state]), await startDaemon([state])];
  const { prometheus } = await startMonitoring(await startDaemon([HEALTHY]), ...standbys);
  const hosts = standbys.map(({ host }) => host).sort();

  await prometheus.child.until('the warning', async () => {
    const response = await fetch(`http://${prometheus.address}/api/v1/alerts`);
    const description = expect.stringContaining(`status" on ${hosts.join(' or ')} to see`);
    const alerts = [{ labels: { topic: 'token', severity: 'warning' }, annotations: { description } }];
    expect(await response.json()).toMatchObject({ data: { alerts } });
    return true;
  });
});

/** Returns the current values of a query, in ascending order. */
async function queryValues({ address }: MonitoringServer, query: string): Promise<readonly number[]> {
  const response = await fetch(`http://${address}/api/v1/query?${new URLSearchParams({ query })}`);
  const { data } = (await response.json()) as {
    data: { result: { value: [time: number, value: string] }[] };
  };
  return data.result.map(({ value }) => Number(value[1])).sort((a, b) => a - b);
}

interface Daemon {
  states: readonly ClusterState[];
  readonly host: string;
  stop(): Promise<void>;
}

/** Serves the metrics of these states. */
async function startDaemon(states: readonly ClusterState[]): Promise<Daemon> {
  const { address, close } = await serve((_, outgoing) =>
    outgoing.writeHead(200, { 'content-type': METRICS_TYPE }).end(renderMetrics(daemon.states, NOW)),
  );
  onTestFinished(close);
  const daemon: Daemon = { states, host: new URL(address).host, stop: close };
  return daemon;
}

async function startMonitoring(...otherDaemons: readonly Daemon[]) {
  const daemon = await startDaemon([]);
  const alertmanager = await startAlertmanager();
  // The rules fire at once, except for those about stopped daemons, which a slow scrape would set off.
  const rules = (await readFile(RULES_FILE, 'utf8'))
    .split(/(?=- alert: )/)
    .map((rule) =>
      rule.startsWith('- alert: VaultSnapshotd') ? rule : rule.replace(/for: \d+m/, 'for: 0s'),
    );
  const targets = [daemon, ...otherDaemons].map(({ host }) => host);
  const prometheus = await startPrometheus(targets, rules.join(''), alertmanager);

  const events = () => alertmanager.pagerDuty.received.map(({ body }): PagerDutyEvent => JSON.parse(body));
  /** Returns the keys of the incidents that have had this action. */
  const incidents = (action: string) => {
    const keys = events().flatMap(({ event_action, dedup_key }) =>
      event_action === action ? dedup_key : [],
    );
    return [...new Set(keys)].sort();
  };
  const untilPaged = (summary: RegExp) =>
    alertmanager.child.until(`the page ${summary}`, async () =>
      events().find(({ payload }) => summary.test(payload.summary)),
    );
  const untilInhibited = (name: string) =>
    alertmanager.child.until(`${name} to be inhibited`, async () => {
      const response = await fetch(
        `http://${alertmanager.address}/api/v2/alerts?active=false&unprocessed=false`,
      );
      return (await response.text()).includes(`"alertname":"${name}"`);
    });
  return { daemon, prometheus, alertmanager, events, incidents, untilPaged, untilInhibited };
}
