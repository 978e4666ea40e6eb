import { resolve } from 'node:path';
import type { Log } from '../../base/log.ts';
import type { ClusterConfiguration } from '../../configuration/load.ts';
import {
  logNotStored,
  logOutdatedAlias,
  logRunFailure,
  logRunResult,
  logSkippedRun,
  logStored,
  logUnprotected,
} from '../../core/cluster/jobs/run-log.ts';
import { formatMessage, ignoreCodes, partsOf } from '../../errors.ts';
import { addressOf } from '../../open-cluster.ts';
import { findConfig } from '../clusters/load-configuration.ts';
import type { CommandContext } from '../context.ts';
import { askDaemonForSnapshot } from './ask-daemon.ts';
import { findDifferingVariables } from './compare-variables.ts';
import { DAEMON_REQUESTS, type DelegatedRun } from './daemon-requests.ts';

/**
 * Asks the daemon on this host for the snapshot of `--once`, and logs the outcome. Returns undefined if no daemon
 * with the same configuration is running, or if it hangs or stops.
 */
export async function delegateOnce(
  loaded: ClusterConfiguration,
  log: Log,
  context: CommandContext,
): Promise<DelegatedRun | undefined> {
  // A daemon that cannot tell its variables does not get the run.
  const differing = await findDifferingVariables(context).catch(() => undefined);
  if (differing?.length !== 0) return undefined;

  const request = DAEMON_REQUESTS.once({
    config: resolve(findConfig(context.flags)),
    address: addressOf(loaded),
  });
  // Keep waiting for the daemon after the first Ctrl-C or SIGTERM (`stop`), and only give up on the second
  // (`abort`). This matches a snapshot that this process takes itself, which can also finish after the first
  // signal.
  const response = await ignoreCodes(
    askDaemonForSnapshot(request, { ...context, stop: context.abort }),
    'no_daemon',
  );
  if (response?.kind !== 'run') return undefined;
  const { answer } = response;
  if ('code' in answer && (answer.code === 'no_daemon' || answer.code === 'stopped')) return undefined;

  log.info({ event: 'daemon_asked' }, 'asked the running daemon for the snapshot; its result follows');
  logOutcome(log, response);
  return response;
}

function logOutcome(log: Log, { answer, node, destinations }: DelegatedRun): void {
  if ('code' in answer) {
    if (!logSkippedRun(log, node)) logRunFailure(log, answer);
    return;
  }
  const placeOf = (destination: string) =>
    destinations.find(({ name }) => name === destination) ?? { kind: destination, location: destination };
  for (const { destination, location, size, protection_error, alias_error } of answer.stored) {
    const itsLog = log.child({ destination });
    logStored(itsLog, { ...placeOf(destination), location }, { size });
    if (protection_error) logUnprotected(itsLog, { err: protection_error });
    if (alias_error) logOutdatedAlias(itsLog, { err: alias_error });
  }
  for (const [name, error] of Object.entries(answer.errors))
    logNotStored(log, name, placeOf(name), { ...error, message: formatMessage(partsOf(error), name) });
  logRunResult(log, answer);
}
