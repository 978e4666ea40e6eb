import { expect, it } from 'vitest';
import {
  findLackOfSpace,
  spaceOfLocalDestination,
  spaceOfSpool,
} from '../../../../src/core/storage/disk-space.ts';

const SNAPSHOT_BYTES = 80;

/** Returns the errors of the spool and of a local destination. Both disks have a reserve of 1,000 bytes. */
function findErrors(freeBytes: number, { diskOfDestination = 'root', isEncrypted = false } = {}) {
  const disk = { id: 'root', freeBytes, reserveBytes: 1_000 };
  const spool = spaceOfSpool(disk, { isEncrypted });
  const local = spaceOfLocalDestination('local', { ...disk, id: diskOfDestination }, 1, spool);
  return [spool, local].flatMap((space) => findLackOfSpace(space, SNAPSHOT_BYTES)?.code ?? []);
}

it('stops a local destination before the spool, and the spool before the reserve is used', () => {
  expect(findErrors(2_200)).toEqual([]);
  expect(findErrors(2_199)).toEqual(['storage_no_space']);
  expect(findErrors(1_100)).toEqual(['storage_no_space']);
  expect(findErrors(1_099)).toEqual(['spool_failed', 'storage_no_space']);
});

it('leaves room for two files in the spool with encryption', () => {
  expect(findErrors(2_299, { isEncrypted: true })).toEqual(['storage_no_space']);
});

it('only leaves the reserve on a disk without the spool', () => {
  expect(findErrors(1_100, { diskOfDestination: 'backups' })).toEqual([]);
});
