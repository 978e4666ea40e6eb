import { expect, it } from 'vitest';
import type { MassDeletion } from '../../../../src/core/catalog/mass-deletion/compare-counts.ts';
import { selectRepeatedDeletions } from '../../../../src/core/catalog/mass-deletion/incidents.ts';

function deletionOf(pinnedAt: string, foundAt: string): MassDeletion {
  const name = `raft_snapshot-${Date.parse(`2026-03-01T${pinnedAt}Z`)}000000.snap`;
  const found_at = `2026-03-01T${foundAt}:00.000Z`;
  return { name, mount: 'secret/', before: 100, after: 3, unit: 'secrets', found_at };
}

it('finds a second deletion after a partial recovery, which also pins an older snapshot with more data', () => {
  const second = deletionOf('14:45', '15:00');
  const deletions = [deletionOf('12:30', '12:45'), second, deletionOf('12:00', '15:00')];
  expect(selectRepeatedDeletions(deletions)).toEqual([second]);
});
