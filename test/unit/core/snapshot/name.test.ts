import { describe, expect, it } from 'vitest';
import { keyPrefix, objectKey } from '../../../../src/base/object-key.ts';
import {
  isDaemonKey,
  nameSnapshot,
  snapshotNameOf,
  storedName,
  takenAt,
} from '../../../../src/core/snapshot/name.ts';

const TAKEN_AT = new Date('2026-01-02T03:04:05.678Z');

describe('the name of a new snapshot', () => {
  it('contains the time', () => {
    const name = nameSnapshot(TAKEN_AT);
    expect(name).toMatch(/^raft_snapshot-1767323045678\d{6}\.snap$/);
    expect([name, storedName(name, true)].map(takenAt)).toEqual([TAKEN_AT, TAKEN_AT]);
    expect(nameSnapshot(TAKEN_AT)).not.toBe(name);
  });
});

describe('other names', () => {
  it.each([
    'raft_snapshot-.snap',
    'raft_snapshot-1767323045.snap',
    'raft_snapshot-1767323045678000000.snap.bak',
    'raft_snapshot-1767323045678000000.snap\n',
    'my-raft_snapshot-1767323045678000000.snap',
    'raft_snapshot-176732304567800000O.snap',
    'raft_snapshot-1767323045678000000xsnap',
    '20260102T030405Z.snap',
    'latest.snap',
  ])('contain no time: %j', (name) => {
    expect(takenAt(name)).toBeUndefined();
  });
});

describe('a manifest or marker of a snapshot', () => {
  it.each([
    ['x.snap.json', 'x.snap'],
    ['x.snap.age.json', 'x.snap.age'],
    ['x.snap.damaged.json', 'x.snap'],
    ['x.snap.age.damaged.json', 'x.snap.age'],
    ['x.snap.fine.json', undefined],
    ['x.snap.json.bak', undefined],
    ['drill-20260102T030405Z-1a2b3c.json', undefined],
  ])('is recognized by its name: %s', (file, subject) => {
    expect(snapshotNameOf(file)).toEqual(subject);
  });
});

describe('an unfinished upload', () => {
  it.each([
    ['a/b/x.snap', true],
    ['a/b/x.snap.age', true],
    ['a/b/manifests/x.snap.json', true],
    ['a/b/manifests/x.snap', false],
    ['a/b/x.snap.json', false],
    ['a/b/tape.img', false],
    ['a/b/c/x.snap', false],
    ['a/x.snap', false],
  ])('is only removed if it has the name of a snapshot or manifest: %s %s', (key, expected) => {
    expect(isDaemonKey(keyPrefix('a/b'), objectKey(key))).toBe(expected);
  });
});
