import { constants, type FileHandle, open } from 'node:fs/promises';
import { join } from 'node:path';
import * as v from 'valibot';
import { IdleTimeout } from '../../base/async/timeout.ts';
import { isFileSystemError } from '../../base/file-system.ts';
import { readText, sendRequest } from '../../base/http/client.ts';
import { FaultSchema, tryParse } from '../../base/schema.ts';
import { isRootProcess } from '../../base/users/path-owner.ts';
import { ONLY_AS_PATH } from '../../base/users/walk-path.ts';
import { reasonOf, SnapshotError } from '../../errors.ts';

const IDLE_TIMEOUT_MS = 10_000;
/** This limit is enough for the status of thousands of clusters. */
const MAX_RESPONSE_BYTES = 268_435_456;

const FailureResponse = v.object({ error: FaultSchema });

/**
 * Returns the path of the control socket of the daemon or the watcher. Only root and the daemon's user can
 * open it.
 */
export function controlSocketPath(stateDirectory: string, kind: 'daemon' | 'watcher' = 'daemon'): string {
  return join(stateDirectory, kind === 'daemon' ? 'status.sock' : 'watch.sock');
}

/**
 * Sends a request to the daemon on this host, and returns its JSON response. Returns undefined if no daemon
 * is running. A command can take hours, so the daemon sends spaces in the meantime, as a sign of life. The
 * request only times out if nothing at all arrives for `IDLE_TIMEOUT_MS`.
 */
export async function sendControlRequest(
  socketPath: string,
  method: 'GET' | 'POST',
  path: string,
  signal: AbortSignal,
): Promise<unknown> {
  const timeoutError = () =>
    new SnapshotError('no_daemon', `${socketPath}: the daemon does not respond`, {
      advice: 'check its log, then restart it. systemd restarts it after WatchdogSec=',
    });
  const idleTimeout = new IdleTimeout(signal, IDLE_TIMEOUT_MS, timeoutError);
  const request = { method, url: new URL(path, 'http://localhost') };
  let response: unknown;
  try {
    const { status, body } = await idleTimeout.step(async () => {
      await using socket = (await isRootProcess()) ? await openSocketFile(socketPath) : undefined;
      const route = { socketPath: socket ? `/proc/self/fd/${socket.fd}` : socketPath };
      return await sendRequest(request, route, idleTimeout.signal);
    });
    const { text, isComplete } = await readText({ body: idleTimeout.each(body) }, MAX_RESPONSE_BYTES);
    if (!isComplete) throw new SnapshotError('no_daemon', `${socketPath}: the response is too large`);
    if (status !== 200) throw new SnapshotError('no_daemon', `${socketPath}: status ${status}`);
    response = JSON.parse(text);
  } catch (cause) {
    if (cause instanceof SnapshotError) throw cause;
    if (isFileSystemError(cause, 'ENOENT', 'ENOTDIR', 'ECONNREFUSED')) return undefined;
    const reason = isFileSystemError(cause) ? reasonOf(cause) : 'the daemon stopped before it responded';
    // Without access to the directory, it is unknown whether a daemon runs there at all.
    const advice = 'run this command with sudo. If you run the daemon as your own user, start it first';
    const denied = isFileSystemError(cause, 'EACCES') && { advice };
    throw new SnapshotError('no_daemon', `${socketPath}: ${reason}`, { cause, ...denied });
  }
  const failure = tryParse(FailureResponse, response);
  if (!failure) return response;
  throw SnapshotError.from(failure.error);
}

/**
 * Opens the file of a socket, so that root can connect to exactly this file. The daemon's user could otherwise
 * replace it with a link at any moment, and send root's request to another service.
 */
async function openSocketFile(path: string): Promise<FileHandle> {
  const file = await open(path, ONLY_AS_PATH | constants.O_NOFOLLOW);
  if (!(await file.stat()).isSymbolicLink()) return file;
  await file.close();
  throw new SnapshotError('no_daemon', `${path}: root does not follow a link to a socket`, {
    advice: 'find out who has created the link, remove it, and restart the daemon',
  });
}
