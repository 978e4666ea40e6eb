import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { parse } from 'yaml';
import { linkTo } from '../../../src/base/version.ts';
import { METRICS, renderMetrics } from '../../../src/monitoring/metrics.ts';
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
import { DASHBOARD, EXPRESSIONS, RULES_FILE } from '../../support/repository/prometheus.ts';
import { ROOT } from '../../support/repository/root.ts';

/** Returns the lines with values, without the common prefix of the metric names. */
function samplesIn(text: string): readonly string[] {
  const lines = text.split('\n').filter((line) => line !== '' && !line.startsWith('#'));
  return lines.map((line) => line.replace('vault_snapshotd_', ''));
}

describe('the metrics', () => {
  it('count a failure of the process like that of a job', () => {
    const state = exampleState({ jobs: {}, process_failures: { notify: ACCESS_DENIED, listen: undefined } });
    const samples = samplesIn(renderMetrics([state], NOW));
    expect(samples.filter((line) => line.startsWith('job_consecutive_failures'))).toEqual([
      'job_consecutive_failures{cluster="prod-eu",name="notify"} 1',
    ]);
  });

  it('describe the state of a cluster', () => {
    const s3 = exampleDestination('s3', {
      last_drill: SUCCESSFUL_DRILL,
      failure: ACCESS_DENIED,
      missing: [exampleSnapshot(1).name],
    });
    const text = renderMetrics([exampleState({ destinations: [s3], jobs: { snapshot: exampleJob() } })], NOW);
    expect(samplesIn(text)).toEqual([
      'build_info{version="0.0.0-source",commit="source"} 1',
      'problem{cluster="prod-eu",destination="s3",topic="missing",level="failing"} 1',
      'problem{cluster="prod-eu",destination="s3",topic="snapshots",level="attention"} 1',
      'leader{cluster="prod-eu"} 1',
      'standing_in{cluster="prod-eu"} 0',
      'checked_timestamp_seconds{cluster="prod-eu"} 1774871996',
      'vault_up{cluster="prod-eu"} 1',
      'token_expiry_timestamp_seconds{cluster="prod-eu"} 1777550400',
      'destination_up{cluster="prod-eu",destination="s3"} 0',
      'destination_due_timestamp_seconds{cluster="prod-eu",destination="s3"} 1774874880',
      'destination_overdue_timestamp_seconds{cluster="prod-eu",destination="s3"} 1774876680',
      'destination_latest_timestamp_seconds{cluster="prod-eu",destination="s3"} 1774871280',
      'destination_latest_bytes{cluster="prod-eu",destination="s3"} 412000000',
      'destination_snapshots{cluster="prod-eu",destination="s3"} 2',
      'destination_stored_bytes{cluster="prod-eu",destination="s3"} 824000000',
      'destination_drill_success_timestamp_seconds{cluster="prod-eu",destination="s3"} 1774656000',
      'job_runs_total{cluster="prod-eu",name="snapshot"} 57',
      'job_failures_total{cluster="prod-eu",name="snapshot"} 2',
      'job_consecutive_failures{cluster="prod-eu",name="snapshot"} 0',
      'job_duration_seconds{cluster="prod-eu",name="snapshot"} 9',
    ]);
  });

  it("show a standby's own problems at once, and those that the leader reports after a grace period", () => {
    const vault = { ...exampleState().vault, token_failure: ACCESS_DENIED };
    const problemsAfter = (minutes: number) => {
      const loss = { missing: [exampleSnapshot(0).name], missing_since: ago(minutes * 60_000) };
      const state = exampleState({ role: 'standby', vault, destinations: [exampleDestination('s3', loss)] });
      return samplesIn(renderMetrics([state], NOW)).filter((sample) => sample.startsWith('problem'));
    };
    const token = 'problem{cluster="prod-eu",destination="",topic="token",level="attention"} 1';
    expect(problemsAfter(29)).toEqual([token]);
    expect(problemsAfter(30)).toEqual([
      'problem{cluster="prod-eu",destination="s3",topic="missing",level="failing"} 1',
      token,
    ]);
  });

  it('omit values that a standby or watcher cannot know', () => {
    const destinations = [exampleDestination('disk', { is_per_node: true })];
    const namesFor = (role: 'standby' | 'watcher') =>
      samplesIn(renderMetrics([exampleState({ role, destinations, jobs: {} })], NOW)).map(
        (line) => line.split('{')[0],
      );
    expect(namesFor('standby').filter((name) => name?.startsWith('destination_'))).toEqual([]);
    expect(namesFor('watcher')).not.toContain('leader');
  });

  it('include everything that the alert rules and the dashboard use', () => {
    const { groups } = parse(readFileSync(RULES_FILE, 'utf8')) as {
      readonly groups: readonly {
        readonly rules: readonly { readonly alert: string; readonly expr: string }[];
      }[];
    };
    const rules = groups.flatMap((group) => group.rules);
    const metricNames = new Set(METRICS.map(({ name }) => name));
    const texts = [...rules.map(({ expr }) => expr), ...EXPRESSIONS, JSON.stringify(DASHBOARD.templating)];
    const used = texts.flatMap((text) =>
      [...text.matchAll(/vault_snapshotd_(\w+)/g)].map(([, name]) => name),
    );
    expect(used.filter((name) => !metricNames.has(name!))).toEqual([]);

    const guide = readFileSync(join(ROOT, 'docs/monitoring.md'), 'utf8');
    expect([...guide.matchAll(/^\| `(VaultSnapshot\w+)` \|/gm)].map(([, name]) => name)).toEqual(
      rules.map(({ alert }) => alert),
    );
  });
});

describe('the alert rules', () => {
  it('link to the installed guides, as the alerts of the daemon do', () => {
    const rules = readFileSync(RULES_FILE, 'utf8').split('- alert: ').slice(1);
    expect(rules.filter((rule) => !rule.includes(`runbook_url: ${linkTo('docs/')}`))).toEqual([]);
  });
});

describe('the dashboard', () => {
  it.each([
    'Snapshots',
    'Age of the latest snapshot',
    'Daemons on the leader',
  ])('shows "%s" in red without data', (title) => {
    const options = { match: 'null', result: { text: 'No data', color: 'red' } };
    expect(DASHBOARD.panels.find((panel) => panel.title === title)?.fieldConfig?.defaults).toMatchObject({
      mappings: expect.arrayContaining([{ type: 'special', options }]),
    });
  });

  it('filters each panel by cluster', () => {
    expect(EXPRESSIONS.filter((expr) => !expr.includes('cluster=~"$cluster"'))).toEqual([]);
  });
});
