// Tests the probe of `check`, which writes, lists, reads and deletes a test object to find out what a
// destination allows. The destination is in memory.

import { expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { keyPrefix } from '../../../../src/base/object-key.ts';
import { probe } from '../../../../src/core/storage/probe.ts';
import { SnapshotError } from '../../../../src/errors.ts';
import { type FaultStep, MemoryStorage } from '../../../support/fakes/memory-storage.ts';
import { untilTrue } from '../../../support/helpers/wait.ts';

const DENIED = new SnapshotError('storage_denied', 'no');
const LOCKED = new SnapshotError('storage_locked', 'not yet');

/** Each case has the denied operations, and the expected result or error message of the probe. */
it.each<[string, Partial<Record<FaultStep, SnapshotError>>, object | string]>([
  ['nothing', {}, { isWriteOnly: false, isLocked: false, isCold: false }],
  [
    'everything but writing',
    { stat: DENIED, read: DENIED, list: DENIED, delete: DENIED },
    { isWriteOnly: true },
  ],
  ['deletion of locked objects', { delete: LOCKED }, { isLocked: true, isWriteOnly: false }],
  ['reading from an archive tier', { read: new SnapshotError('object_cold', 'cold') }, { isCold: true }],
  ['only reading', { stat: DENIED, read: DENIED }, { isUnreadable: true, isWriteOnly: false }],
  [
    'only listing',
    { list: DENIED },
    { listError: { message: 'memory: raft_snapshots/: no' }, deleteError: undefined },
  ],
  [
    'only deletion',
    { delete: DENIED },
    { listError: undefined, deleteError: { message: 'memory: raft_snapshots/probe: no' } },
  ],
  ['writing', { open: DENIED }, 'memory: raft_snapshots/probe: no'],
  [
    'listing and deletion',
    { list: DENIED, delete: DENIED },
    { isWriteOnly: false, listError: { code: 'storage_denied' }, deleteError: { code: 'storage_denied' } },
  ],
])('detects that the destination denies %s', async (_, denied, expected) => {
  const storage = new MemoryStorage({ reportsChecksum: false });
  for (const [step, error] of Object.entries(denied))
    for (let nth = 1; nth < 5; nth++) storage.inject({ step: step as FaultStep, nth, error });
  const probing = probe({ storage, prefix: keyPrefix('raft_snapshots') }, { name: 'probe' }, NEVER_ABORTED);
  if (typeof expected === 'string') await expect(probing).rejects.toMatchObject({ message: expected });
  else expect(await probing).toMatchObject(expected);
  expect(storage.objects.size).toBe('delete' in denied ? 1 : 0);
});

it.each([false, true])('finds out whether the destination overwrites an object: %s', async (replaces) => {
  const storage = new MemoryStorage({
    wrap: (driver) => ({
      ...driver,
      put: (key, source, options, signal) => driver.put(key, source, { ...options, replaces }, signal),
    }),
  });
  const options = { name: 'probe', triesOverwrite: true };
  const { overwrite } = await probe({ storage, prefix: keyPrefix('') }, options, NEVER_ABORTED);
  expect(overwrite).toBe(replaces ? 'accepted' : 'refused');
  expect(storage.objects.size).toBe(0);
});

it.each([
  'storage_no_space',
  'storage_mismatch',
  'storage_failed',
] as const)('does not take %s for a refusal to overwrite', async (code) => {
  const storage = new MemoryStorage();
  storage.inject({ step: 'open', nth: 2, error: new SnapshotError(code, 'no') });
  const options = { name: 'probe', triesOverwrite: true };
  const { overwrite } = await probe({ storage, prefix: keyPrefix('') }, options, NEVER_ABORTED);
  expect(overwrite).toMatchObject({ code });
});

it("compares this host's clock with the destination's", async () => {
  const storage = new MemoryStorage({ now: () => new Date(Date.now() - 3 * 3_600_000) });
  await probe({ storage, prefix: keyPrefix('') }, { name: 'probe' }, NEVER_ABORTED);
  expect(storage.skewMs! / 3_600_000).toBeCloseTo(3, 1);
});

it('deletes its test object if it is stopped', async () => {
  const storage = new MemoryStorage();
  const controller = new AbortController();
  storage.inject({ step: 'list', error: 'hang' });
  const probing = probe({ storage, prefix: keyPrefix('') }, { name: 'probe' }, controller.signal);
  probing.catch(() => undefined);
  await untilTrue(() => storage.steps.some((step) => step.startsWith('list')));
  controller.abort(new SnapshotError('stopped', 'stopped by SIGINT'));
  await expect(probing).rejects.toMatchObject({ code: 'stopped' });
  expect(storage.objects.size).toBe(0);
});
