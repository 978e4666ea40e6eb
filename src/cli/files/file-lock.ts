import { basename, dirname } from 'node:path';
import type { Log } from '../../base/log.ts';
import { pause } from '../../base/time/clock.ts';
import { HOUR_MS } from '../../base/units.ts';
import { type Lock, lock } from '../../core/cluster/lock.ts';
import { hasCode, ignoreCodes, SnapshotError, throwIfAborted } from '../../errors.ts';
import { type CommandContext, writesLog } from '../context.ts';

/**
 * How long a command waits for the lock. After this time, the other process probably hangs, so this command
 * gives up. Otherwise, a systemd timer would pile up more and more waiting processes.
 */
const WAIT_TIMEOUT_MS = HOUR_MS;
const MAX_RETRY_DELAY_MS = 500;

/**
 * Runs `use` with a lock, so that only one command at a time reads, changes and saves a file in the state
 * directory. Other commands wait for the lock. If the state directory is not usable, `use` runs without the
 * lock, because the command still has to report that problem and send an alert.
 */
export async function withFileLock<Result>(
  findPath: () => Promise<string>,
  log: Log,
  context: CommandContext,
  use: () => Promise<Result>,
): Promise<Result> {
  const locking = findPath().then((path) => waitForLock(path, log, context));
  const heldLock = await ignoreCodes(locking, 'spool_failed');
  try {
    return await use();
  } finally {
    await heldLock?.release();
  }
}

async function waitForLock(path: string, log: Log, context: CommandContext): Promise<Lock> {
  const { host, stop } = context;
  const options: Parameters<typeof lock>[0] = {
    directory: dirname(path),
    name: `command-${basename(path, '.json')}`,
    holder: `process ${host.pid} on ${host.hostname}`,
    taken: (holder: string) =>
      new SnapshotError('already_running', `${path}: in use by ${holder}`, {
        advice: 'find out why that process takes so long, or stop it',
      }),
  };
  const deadlineMs = performance.now() + WAIT_TIMEOUT_MS;
  for (let attempt = 1; ; attempt++) {
    try {
      return await lock(options);
    } catch (error) {
      if (!hasCode(error, 'already_running') || performance.now() > deadlineMs) throw error;
      if (attempt === 1) {
        const message = `waiting for another command: ${error.message}`;
        if (writesLog(context)) log.info({ event: 'run_waiting' }, message);
        else (await import('../render/print.ts')).printNotice(message, host);
      }
    }
    // If two processes try to take the lock at the same moment, both fail. So wait for a random time, which
    // keeps them from colliding again.
    await pause(Math.random() * MAX_RETRY_DELAY_MS, stop);
    throwIfAborted(stop);
  }
}
