// Tests how damage markers and the records of restore drills are parsed if an attacker has supplied them.

import { expect, it } from 'vitest';
import { parseRecord, parseRecordAbout } from '../../../../src/core/snapshot/record-fields.ts';
import { DrillRecordSchema, TestResultSchema } from '../../../../src/core/storage/snapshots/markers.ts';

const FAILED_DRILL = {
  at: '2026-01-02T03:04:05.000Z',
  by: 'drills',
  on_node: false,
  name: 'raft_snapshot-1767323045000000000.snap',
  result: 'failed: the keys are wrong',
  checks: [],
  seconds: { total: 1 },
};

it('does not accept the signed record of a drill as the marker of an intact snapshot', () => {
  expect(parseRecord(DrillRecordSchema, FAILED_DRILL)).toMatchObject(FAILED_DRILL);
  expect(() => parseRecordAbout(FAILED_DRILL.name, TestResultSchema, FAILED_DRILL)).toThrow('"error"');
});

it('keeps little of a forged drill record, because a destination can have thousands', () => {
  const checks = Array.from({ length: 10_000 }, () => 'x');
  expect(parseRecord(DrillRecordSchema, { ...FAILED_DRILL, checks }).checks.length).toBeLessThan(100);
});
