import { once } from 'node:events';
import { createServer, type Socket } from 'node:net';
import { join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { lock } from '../../../../src/core/cluster/lock.ts';
import { SnapshotError } from '../../../../src/errors.ts';
import { useFakeTimeouts } from '../../../support/fakes/fake-timeouts.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';

it.each([
  { state: 'busy', delayMs: 4_000, message: 'held by process 7' },
  { state: 'suspended', delayMs: 5_000, message: 'held by another process, which does not respond' },
])('describes the holder of a lock if it is $state', async ({ delayMs, message }) => {
  const directory = await scratchDirectory();
  const holder = createServer().listen(join(directory, '.daemon-7.lock'));
  onTestFinished(() => void holder.close());
  await once(holder, 'listening');
  useFakeTimeouts();

  const taken = (description: string) => new SnapshotError('already_running', `held by ${description}`);
  const locking = lock({ directory, name: 'daemon', holder: 'process 8', taken });
  const [socket] = (await once(holder, 'connection')) as [Socket];
  vi.advanceTimersByTime(delayMs);
  socket.on('error', () => undefined).end('process 7');

  await expect(locking).rejects.toMatchObject({ code: 'already_running', message });
});
