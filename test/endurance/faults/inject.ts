// Causes the fault of an experiment: with a signal, by disturbing Vault, or by telling a proxy what to do
// with a request.

import { untilSignalsDelivered } from '../../support/fixtures/program-fixture.ts';
import type { RunningProgram } from '../../support/program/program.ts';
import { RUN_STEPS, type RunStep } from '../../support/program/run-requests.ts';
import type { ErrorResponse, Interference } from '../../support/proxies/fault-proxy.ts';
import { type Action, type Point, type Store, storesFiles } from './experiments.ts';
import type { Host } from './host.ts';
import { vaultFor } from './servers.ts';
import { FaultTrigger } from './trigger.ts';

type RefusingAction = Extract<Action, 'denied' | 'throttled' | 'broken' | 'unavailable' | 'full'>;

/** How each store and Vault report these errors. */
const ERRORS: Readonly<
  Record<
    RefusingAction,
    {
      readonly status: number;
      readonly aws: string;
      readonly gcp: string;
      readonly azure: string;
      readonly vault: string;
    }
  >
> = {
  denied: {
    status: 403,
    aws: 'AccessDenied',
    gcp: 'forbidden',
    azure: 'AuthorizationPermissionMismatch',
    vault: 'permission denied',
  },
  throttled: {
    status: 429,
    aws: 'SlowDown',
    gcp: 'rateLimitExceeded',
    azure: 'ServerBusy',
    vault: 'request path "sys/storage/raft/snapshot": rate limit quota exceeded',
  },
  broken: {
    status: 500,
    aws: 'InternalError',
    gcp: 'internalError',
    azure: 'InternalError',
    vault: 'internal error',
  },
  unavailable: {
    status: 503,
    aws: 'ServiceUnavailable',
    gcp: 'backendError',
    azure: 'ServerBusy',
    vault: 'Vault is sealed',
  },
  full: {
    status: 507,
    aws: 'XMinioStorageFull',
    gcp: 'quotaExceeded',
    azure: 'InsufficientStorage',
    vault: '',
  },
};

const FILE_ERRORS: Partial<Record<Action, string>> = { denied: 'EACCES', full: 'ENOSPC' };
const SFTP_PERMISSION_DENIED = 3;
/** OpenSSH sends this status for both a full and a broken disk. */
const SFTP_FAILURE = 4;

/** Returns the response with which this kind of server reports the error. */
function errorResponse(action: RefusingAction, store: Store | 'vault'): ErrorResponse {
  const { status, aws, gcp, azure, vault } = ERRORS[action];
  if (store === 'local') return fileError(action);
  if (store === 'sftp')
    return { status: action === 'denied' ? SFTP_PERMISSION_DENIED : SFTP_FAILURE, body: '' };
  if (store === 's3' || store === 's3-small')
    return { status, body: `<Error><Code>${aws}</Code><Message>injected fault</Message></Error>` };
  if (store === 'azurite') return { status, headers: { 'x-ms-error-code': azure }, body: '' };
  if (store === 'vault')
    return {
      status,
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ errors: [vault] }),
    };
  // Google uses the same status for a quota and for a missing permission.
  const code = action === 'full' ? 403 : status;
  const body = { error: { code, message: 'injected fault', errors: [{ reason: gcp }] } };
  return {
    status: code,
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify(body),
  };
}

/** Returns the response that makes preload.ts throw a file system error. */
function fileError(action: Action): ErrorResponse {
  return { status: 500, body: FILE_ERRORS[action] ?? 'EIO' };
}

/**
 * Arms the trigger for the experiment's fault and returns it. Returns undefined if the fault needs no
 * trigger.
 */
export function injectFault(host: Host, program: () => RunningProgram): FaultTrigger | undefined {
  const { experiment, preload, storageProxy, vaultProxy } = host;
  const { fault, store } = experiment;
  // The spool's disk fills up when the download begins.
  const point = fault.action === 'filled' && experiment.point === 'spool' ? 'receive' : experiment.point;
  const isLocalWrite = store === 'local' && point === 'write';
  // Faults outside the steps of a run are prepared elsewhere, and a full local disk is really full.
  if (!isStep(point) || (fault.action === 'full' && point === 'write' && storesFiles(store)))
    return undefined;

  const planned = fault.moment(point);
  // `preload.ts` sees only the beginning and the end of a write.
  const moment = isLocalWrite && planned === 'amid' ? 'before' : planned;

  const trigger = new FaultTrigger({
    step: point,
    moment,
    repeats: fault.repeats ?? 'once',
    act: () => causeFault(host, program()),
  });
  const target = point === 'receive' ? vaultProxy : (storageProxy ?? preload);
  target.interfere = trigger.interfere.bind(trigger);
  return trigger;
}

function isStep(point: Point): point is RunStep {
  return (RUN_STEPS as readonly string[]).includes(point);
}

/** Causes the fault, and returns what must happen to the current request. Undefined lets it continue. */
async function causeFault(host: Host, program: RunningProgram): Promise<Interference | undefined> {
  const { experiment, vault, preload, vaultProxy } = host;
  const { fault, point, store } = experiment;
  const { action } = fault;
  const target = point === 'receive' ? 'vault' : store;
  // The upload starts while the snapshot is still being received. Wait, so that the fault does not hit that
  // step instead.
  if (vaultFor(action) !== 'shared' && point !== 'receive') await vaultProxy.received;
  switch (action) {
    case 'kill':
      program.signal('SIGKILL');
      return 'silence';
    case 'terminate':
      program.signal('SIGTERM');
      await untilSignalsDelivered(program.pid);
      program.signal('SIGTERM');
      return 'silence';
    case 'finish':
      program.signal('SIGTERM');
      return undefined;
    case 'silence':
      // A call to a network file system returns when its server does. Until then the program makes no other
      // call there.
      return target === 'local' ? 'pause' : 'silence';
    case 'cut':
      return 'cut';
    case 'gone':
      return target === 'local' ? fileError(action) : 'cut';
    case 'filled':
      await host.fillDisk();
      return undefined;
    case 'sealed':
      await (await vault.leader()).seal();
      return undefined;
    case 'restarted': {
      const leader = await vault.leader();
      await leader.kill();
      await leader.start();
      await leader.unseal();
      // A restart also closes the connection.
      return point === 'receive' ? 'cut' : undefined;
    }
    case 'moved':
      await vault.stepDown();
      return undefined;
    case 'clock back':
    case 'clock forward':
      program.signal('SIGUSR2');
      await preload.clockIsSet();
      return undefined;
    case 'twice':
    case 'emptied':
    case 'recreated':
    case 'deleted':
    case 'without manifests':
      return undefined;
    default:
      return errorResponse(action, target);
  }
}
