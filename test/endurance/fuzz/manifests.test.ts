// Anyone who can write to a destination controls its manifests, damage markers and drill records. These tests
// fill them with hostile values, and check what the commands and the daemon make of them.

import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { objectKey } from '../../../src/base/object-key.ts';
import { HOUR_MS } from '../../../src/base/units.ts';
import { printResult } from '../../../src/cli/render/print.ts';
import { KEEP_ALL } from '../../../src/configuration/keys/retention.ts';
import { retentionJob } from '../../../src/core/cluster/jobs/retention-job.ts';
import { snapshotJob } from '../../../src/core/cluster/jobs/snapshot-job.ts';
import { damageKey, drillRecordName, manifestKey } from '../../../src/core/snapshot/name.ts';
import { renderMetrics } from '../../../src/monitoring/metrics.ts';
import { renderPage } from '../../../src/monitoring/page/page.ts';
import { findProblems, summarizeCluster } from '../../../src/monitoring/problems/problems.ts';
import { destinationRows } from '../../../src/monitoring/status.ts';
import { FakeHost } from '../../support/fakes/fake-host.ts';
import { MemoryStorage } from '../../support/fakes/memory-storage.ts';
import { createCliFixture, nameHoursAgo, timeHoursAgo } from '../../support/fixtures/cli-fixture.ts';
import {
  CLUSTER_ID,
  createClusterFixture,
  destinationOf,
  startLoop,
} from '../../support/fixtures/cluster-fixture.ts';
import { EXAMPLE_CANARY, EXAMPLE_MANIFEST, exampleDrillRecord } from '../../support/fixtures/manifest.ts';
import { runs } from './runs.ts';

const hostile = fc.oneof(
  fc.constantFrom<unknown>(
    null,
    {},
    [],
    '',
    -1,
    1e300,
    true,
    { toString: null },
    [[[[[[[[[[[[7]]]]]]]]]]]],
    'x\nhint: EVIL (refused)\r\nok    EVIL',
    '\u001b[2J\u009b31m\u202eEVIL\u2028hint: EVIL',
    '<script>EVIL</script>',
    `EVIL${'x'.repeat(100_000)}`,
    '2099-01-01T00:00:00Z',
    '../../etc/passwd',
    '__proto__',
  ),
  fc.jsonValue(),
);

/**
 * Changes to some fields, or a completely different text. Fields are chosen by number, so edits fit any file.
 */
const edits = fc.oneof(
  { weight: 6, arbitrary: fc.array(fc.tuple(fc.nat(), fc.nat(), hostile), { minLength: 1, maxLength: 3 }) },
  { weight: 1, arbitrary: fc.oneof(fc.json(), fc.string()) },
);

function damage(file: object, change: string | readonly (readonly [number, number, unknown])[]): string {
  if (typeof change === 'string') return change;
  const damaged = structuredClone(file) as Record<string, unknown>;
  for (const [nth, inner, value] of change) {
    const names = Object.keys(damaged);
    const name = names[nth % names.length]!;
    const current = damaged[name];
    const isObject = typeof current === 'object' && current !== null;
    const innerNames = isObject ? Object.keys(current) : [];
    if (inner % 2 === 0 || innerNames.length === 0) damaged[name] = value;
    else damaged[name] = { ...(current as object), [innerNames[inner % innerNames.length]!]: value };
  }
  return JSON.stringify(damaged);
}

const OPTIONAL_FIELDS = {
  canary: EXAMPLE_CANARY,
  recipients: ['age1pq1abc'],
  notes: ['vault: sealed after the read'],
} as const;
const MARKER = {
  name: '',
  at: '2026-01-02T03:04:05.000Z',
  by: 'vault-1',
  error: { code: 'archive_corrupt', message: '3 bytes are missing' },
};

/**
 * Checks that untrusted text can only appear within a line. It must never start one or control the terminal.
 */
function expectClean(text: string): void {
  expect(text).not.toMatch(/[^\P{C}\n]/u);
  expect(text).not.toMatch(/^\s*(?:hint|ok|vault-snapshotd)\b:?\s*EVIL/m);
  expect(text).not.toContain('TypeError');
  expect(text.length).toBeLessThan(30_000);
}

describe('a manifest or marker with random contents', () => {
  it('can be listed and verified, or causes a known error', async () => {
    const fixture = await createCliFixture();
    await fixture.put(2);
    await fixture.put(1);
    const folder = fixture.folderOf('local');
    const write = (key: string, text: string) => writeFile(join(folder, key), text);
    const key = objectKey(nameHoursAgo(1));
    const manifest = {
      ...EXAMPLE_MANIFEST,
      ...OPTIONAL_FIELDS,
      name: key,
      taken_at: timeHoursAgo(1).toISOString(),
    };
    await fc.assert(
      fc.asyncProperty(edits, edits, async (first, second) => {
        await write(manifestKey(key), damage(manifest, first));
        await write(damageKey(key), damage({ ...MARKER, name: key }, second));
        for (const command of [['list'], ['verify', nameHoursAgo(1)], ['verify', '--all']]) {
          const { code, stdout, stderr } = await fixture.call(command);
          expect(code).not.toBe(70);
          expectClean(stdout + stderr);
        }
        const { stdout } = await fixture.call(['list', '--json']);
        expect(JSON.parse(stdout)).toMatchObject({ rows: expect.any(Array) });
      }),
      runs(200),
    );
  });

  it('cannot stop a run or forge a message', async () => {
    await fc.assert(
      fc.asyncProperty(edits, edits, edits, async (first, second, third) => {
        const aws = new MemoryStorage({ name: 'aws' });
        const destination = destinationOf(aws, { retain: { ...KEEP_ALL, last: 1 } });
        // Without `cluster.id`, the daemon refuses a destination whose only manifest names another cluster.
        const fixture = await createClusterFixture([destination], { id: CLUSTER_ID });
        const { clock, cluster, log } = fixture;
        const put = (key: string, text: string) =>
          aws.objects.set(key, { bytes: Buffer.from(text), modifiedAt: clock.now() });
        const takenAt = new Date('2026-03-01T11:00:00Z');
        const name = `raft_snapshot-${takenAt.getTime()}000000.snap`;
        const key = objectKey(`snaps/${name}`);
        put(key, 'x'.repeat(10));
        const identity = { name, cluster_id: CLUSTER_ID, taken_at: takenAt.toISOString(), stored_bytes: 10 };
        put(manifestKey(key), damage({ ...EXAMPLE_MANIFEST, ...OPTIONAL_FIELDS, ...identity }, first));
        put(damageKey(key), damage({ ...MARKER, name }, second));
        put(`snaps/manifests/${drillRecordName(takenAt)}`, damage(exampleDrillRecord(takenAt), third));

        const { loop, snapshots, stop } = startLoop(fixture, [snapshotJob(cluster), retentionJob(cluster)]);
        expect(await snapshots.request()).toMatchObject({ stored: [{}], errors: {} });
        await clock.advance(HOUR_MS);
        await stop();

        const { state } = loop;
        const now = clock.now();
        const rows = destinationRows(summarizeCluster(state, now)).map((row) => ({ ...row }));
        const problems = findProblems(state, now);
        const host = new FakeHost({ clock });
        printResult({ rows, problems }, false, host);
        expectClean(host.stdout);
        expectClean(renderMetrics([state], now));
        expect(renderPage([state], now)).not.toContain('<script>EVIL');
        for (const line of log.lines) expect(JSON.stringify(line)).not.toMatch(/TypeError|internal/);
      }),
      runs(500),
    );
  });
});
