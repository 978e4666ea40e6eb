// Tests whether a recovery uses an older snapshot, depending on what is wrong with the newer ones.

import { describe, expect, it } from 'vitest';
import type { StoredSnapshot } from '../../../src/core/snapshot/stored-snapshot.ts';
import { SnapshotError } from '../../../src/errors.ts';
import { type Circumstances, decide, type TimelineGap } from '../../../src/selection/decide.ts';
import { recallDestinations } from '../../../src/selection/expected-snapshots.ts';
import { describeCopies } from '../../../src/selection/timeline.ts';
import { MemoryStorage } from '../../support/fakes/memory-storage.ts';
import { destinationOf } from '../../support/fixtures/cluster-fixture.ts';

const manifest = { cluster_id: 'ours', stored_bytes: 10 };
/** The states in which a listing can show a snapshot. `bare` means that it has no manifest. */
const STATES = {
  bare: { state: 'unverified', why: 'has no manifest' },
  unsigned: { state: 'unverified', why: 'is not signed', is_unsigned: true },
  intact: { state: 'verified', manifest },
  future: { state: 'verified', manifest, taken_at: '2027-01-01T00:00:00.000Z' },
  foreign: { state: 'suspicious', manifest: { ...manifest, cluster_id: 'other' } },
  truncated: { state: 'damaged', manifest, size: 5, checked_at: 'never' },
  marked: { state: 'damaged', manifest },
  repaired: { state: 'damaged', manifest, checked_at: 'never', why: 'verification failed' },
};

type State = keyof typeof STATES;

/** Returns the gaps at a destination that has snapshots in these states, and an older one that is intact. */
function gapsOf(states: readonly State[], missing: readonly string[] = []): readonly TimelineGap[] {
  const snapshots = [...states, 'intact' as const].map((state, index) => {
    const time = new Date(Date.UTC(2026, 0, 1, 12 - index)).toISOString();
    return { name: state, taken_at: time, stored_at: time, size: 10, ...STATES[state] } as StoredSnapshot;
  });
  const destination = destinationOf(new MemoryStorage({ name: 'near' }));
  const context = { now: new Date('2026-01-02'), clusterId: 'ours' };
  return describeCopies({ destination, snapshots, missing }, context).flatMap(({ gaps }) => gaps);
}

const SCRIPT: Circumstances = { purpose: 'use data', isNamed: false, canAsk: false };
const TERMINAL: Circumstances = { ...SCRIPT, canAsk: true };
const POD: Circumstances = { ...SCRIPT, purpose: 'pod bootstrap' };

describe.each<State>([
  'bare',
  'unsigned',
  'future',
  'truncated',
  'marked',
  'repaired',
])('after a newer snapshot in the state %s', (state) => {
  it.each<[string, string, Circumstances]>([
    ['a script', 'refuse', SCRIPT],
    ['a terminal', 'ask', TERMINAL],
    ['--snapshot', 'use', { ...SCRIPT, isNamed: true }],
    ['--dry-run', 'use', { ...SCRIPT, purpose: 'dry run' }],
  ])('the decision for %s is to %s', (_, action, circumstances) => {
    expect(decide(gapsOf([state]), circumstances).action).toBe(action);
  });
});

it.each([SCRIPT, TERMINAL, POD])('ignores a newer snapshot from another cluster: %j', (circumstances) => {
  expect(decide(gapsOf(['foreign']), circumstances)).toEqual({ action: 'use' });
});

describe('a pod', () => {
  it('skips snapshots that are proven damaged', () => {
    expect(decide(gapsOf(['truncated', 'marked']), POD)).toEqual({ action: 'use' });
  });

  it('continues without a catalog, unlike a script, unless a snapshot is known to be missing', () => {
    const gap: TimelineGap = { kind: 'no catalog', error: new SnapshotError('check_failed', 'no catalog') };
    const missing = gapsOf([], ['raft_snapshot-1767272400000000000.snap']);
    expect(decide([gap], POD).action).toBe('use');
    expect(decide([gap], SCRIPT).action).toBe('refuse');
    expect(decide([gap, ...missing], POD).action).toBe('refuse');
  });

  it('continues with a damaged state file, unlike a script', async () => {
    const failures = ['state-0123456789abcdef.json: is damaged: wrong checksum'];
    const { memoryGaps } = await recallDestinations({
      recallMemories: async () => ({ memories: [], failures }),
    });
    expect(decide(memoryGaps, POD).action).toBe('use');
    expect(decide(memoryGaps, SCRIPT).action).toBe('refuse');
  });

  const unreachable: TimelineGap = {
    kind: 'unreadable',
    error: new SnapshotError('storage_unavailable', 'far: unreachable'),
  };
  it.each([
    ['is not signed', gapsOf(['unsigned'])],
    ['has no manifest', gapsOf(['bare'])],
    ['is dated in the future', gapsOf(['future'])],
    ['verification failed', gapsOf(['repaired'])],
    ['is missing', gapsOf([], ['raft_snapshot-1767272400000000000.snap'])],
    ['far: unreachable', [unreachable]],
  ])('waits for an operator, even if another copy is damaged: %s', (reason, gaps) => {
    expect(decide([...gapsOf(['truncated']), ...gaps], POD)).toMatchObject({
      action: 'refuse',
      gap: { error: { message: expect.stringContaining(reason) } },
    });
  });
});
