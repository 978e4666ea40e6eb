import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { ClusterState } from '../../../src/core/cluster/state/cluster-state.ts';
import { renderMetrics } from '../../../src/monitoring/metrics.ts';
import { NOW } from '../fixtures/example-states.ts';
import { scratchDirectory } from '../helpers/scratch.ts';
import { ROOT } from './root.ts';

const FOLDER = join(ROOT, 'packaging/monitoring');
export const RULES_FILE = join(FOLDER, 'alerts.yaml');

interface Panel {
  readonly type: string;
  readonly title: string;
  readonly targets?: readonly { readonly expr: string; readonly instant?: boolean }[];
  readonly fieldConfig?: { readonly defaults: object };
}

export const DASHBOARD: {
  readonly panels: readonly Panel[];
  readonly templating: { readonly list: readonly { readonly definition?: string }[] };
} = JSON.parse(readFileSync(join(FOLDER, 'dashboard.json'), 'utf8'));

export const EXPRESSIONS = DASHBOARD.panels.flatMap(({ targets = [] }) => targets.map(({ expr }) => expr));

/** Runs promtool with `file` as the content of its input file, and returns its output. */
export async function promtool(args: readonly string[], file: unknown): Promise<string> {
  const path = join(await scratchDirectory(), 'file.yaml');
  // JSON is valid YAML.
  await writeFile(path, JSON.stringify(file));
  const { stdout, stderr } = spawnSync('promtool', [...args, path], { encoding: 'utf8' });
  return `${stdout}${stderr}`;
}

export interface ScrapedDaemon {
  readonly states: readonly ClusterState[];
  /** The daemon started this long before the alerts are evaluated. The default is two hours. */
  readonly startedMinutesAgo?: number;
  /** The daemon stopped this long before the alerts are evaluated. */
  readonly endedMinutesAgo?: number;
  /** The clusters that the daemon reported from a previous pod, until half an hour before the evaluation. */
  readonly former?: readonly ClusterState[];
}

/**
 * promtool starts at 1970-01-01, which means "never" in our metrics. So the alerts are evaluated two hours
 * later.
 */
const EVALUATION_MINUTE = 120;

/**
 * Fails unless exactly these alerts of our rules fire in Prometheus, such as `Overdue prod-eu s3`, and the dashboard
 * shows the same destinations as overdue. If no alert is expected, none may have fired earlier either.
 */
export async function expectAlerts(
  daemons: Readonly<Record<string, ScrapedDaemon>>,
  expected: readonly string[],
): Promise<void> {
  const series = Object.entries(daemons).flatMap(([instance, daemon]) => [
    ...seriesOf(daemon, instance, 'new'),
    ...(daemon.former ? seriesOf({ states: daemon.former, endedMinutesAgo: 30 }, instance, 'old') : []),
  ]);
  const wanted = expected.map((line) => {
    const [alert, cluster, destination] = line.split(' ');
    const labels = { alertname: `VaultSnapshot${alert}`, cluster, destination };
    const pairs = Object.entries(labels).flatMap(([name, value]) => (value ? `${name}="${value}"` : []));
    return { labels: `{${pairs.join()}}`, value: 1 };
  });
  const firing = 'ALERTS{alertstate="firing"}';
  const alerts = expected.length > 0 ? firing : `last_over_time(${firing}[${EVALUATION_MINUTE}m])`;
  const panel = DASHBOARD.panels.find(({ title }) => title === 'Snapshots')!;
  const overdueTiles = `(${panel.targets![0]!.expr.replaceAll('$cluster', '.*')}) == 1`;
  const queries = [
    { expr: `count by (alertname, cluster, destination) (${alerts})`, exp_samples: wanted },
    {
      expr: `label_replace(${overdueTiles}, "alertname", "VaultSnapshotOverdue", "", "")`,
      exp_samples: wanted.filter(({ labels }) => labels.includes('VaultSnapshotOverdue')),
    },
  ];
  const test = {
    interval: '1m',
    input_series: series,
    promql_expr_test: queries.map((query) => ({ ...query, eval_time: `${EVALUATION_MINUTE}m` })),
  };
  const output = await promtool(['test', 'rules'], {
    rule_files: [RULES_FILE],
    evaluation_interval: '1m',
    tests: [test],
  });
  if (!output.includes('SUCCESS')) throw new Error(output);
}

function seriesOf(daemon: ScrapedDaemon, instance: string, pod: string): readonly object[] {
  const { states, startedMinutesAgo = EVALUATION_MINUTE, endedMinutesAgo = 0 } = daemon;
  const gap = '_ '.repeat(EVALUATION_MINUTE - startedMinutesAgo);
  return samplesOf(renderMetrics(states, NOW)).map(([name, value]) => ({
    series: name.replace('}', `,job="vault-snapshotd",instance="${instance}",pod="${pod}"}`),
    values: `${gap}${toPromtoolTime(name, value)}x${startedMinutesAgo - endedMinutesAgo} stale`,
  }));
}

function samplesOf(text: string): readonly (readonly [series: string, value: number])[] {
  const lines = text.split('\n').filter((line) => line !== '' && !line.startsWith('#'));
  return lines.map((line) => [
    line.slice(0, line.lastIndexOf(' ')),
    Number(line.slice(line.lastIndexOf(' ') + 1)),
  ]);
}

function toPromtoolTime(series: string, value: number): number {
  if (!series.includes('_timestamp_seconds') || value === 0) return value;
  return value - NOW.getTime() / 1000 + EVALUATION_MINUTE * 60;
}
