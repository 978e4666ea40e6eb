// Checks the isolation of an "external server": a server that the operator has started for a drill. Without
// isolation, its copy of the cluster would revoke credentials that are still in use. The external server has
// to share our network, so whatever this process cannot reach, that server cannot reach either.

import { once } from 'node:events';
import { connect } from 'node:net';
import { NEVER_ABORTED, timedOut, withTimeout } from '../../base/async/timeout.ts';
import { fieldOf } from '../../base/fields.ts';
import { poll, systemClock } from '../../base/time/clock.ts';
import { SnapshotError } from '../../errors.ts';
import type { HostPort } from './isolation.ts';

const LOOPBACK_HOST = /^(127(\.\d+){3}$|0\.0\.0\.0$|::1?$|localhost$)/;
/** After this time, an address counts as blocked, because a firewall can drop packets without a response. */
const CONNECT_TIMEOUT_MS = 10_000;
/** Kubernetes can start a pod before its network plugin has applied the pod's network policy. */
const POLICY_DELAY_MS = 10_000;
const RETRY_MS = 1_000;

export interface ForbiddenAddresses {
  readonly addresses: readonly HostPort[];
  /** The hosts of the cluster. They might be down, so failing to reach them does not prove any isolation. */
  readonly vaultHosts: readonly string[];
}

/**
 * Throws unless the server on `serverHost` is provably isolated: no forbidden address may be reachable, and
 * at least one address outside the cluster must be blocked.
 */
export async function requireIsolation(
  serverHost: string,
  forbidden: ForbiddenAddresses,
  signal: AbortSignal,
  { clock = systemClock, tryAddress = tryConnect } = {},
): Promise<void> {
  if (!LOOPBACK_HOST.test(serverHost))
    throw new SnapshotError('refused', `drill.server: ${serverHost} might have access to another network`, {
      advice: 'start the server in the network of this command, and use 127.0.0.1',
    });

  // Loopback addresses are not tried, because in an isolated network, they lead to the server itself.
  const remoteAddresses = forbidden.addresses.filter(({ host }) => !LOOPBACK_HOST.test(host));
  const tryAll = () =>
    Promise.all(
      remoteAddresses.map(async (address) => ({
        ...address,
        outcome: await tryAddress(address, CONNECT_TIMEOUT_MS),
      })),
    );
  const tryUnlessReached = async () => {
    const attempts = await tryAll();
    return attempts.some(isReached) ? undefined : attempts;
  };
  const options = { clock, everyMs: RETRY_MS, timeoutMs: POLICY_DELAY_MS };
  const attempts = (await poll(tryUnlessReached, options, signal)) ?? (await tryAll());

  const reached = attempts.filter(isReached).map(({ host, port }) => `${host}:${port}`);
  if (reached.length > 0)
    throw new SnapshotError('refused', `drill.server: can reach ${reached.join(', ')}`, {
      advice: 'block its network access: a copy of the cluster would revoke leases that are still in use',
    });

  const probes = attempts.filter(({ host }) => !forbidden.vaultHosts.includes(host));
  if (probes.some(({ outcome }) => outcome === 'blocked')) return;
  const unresolved = probes.map(({ host }) => host).join(', ');
  if (unresolved) {
    const message = `drill.probe: cannot resolve ${unresolved}, so the isolation cannot be verified`;
    throw new SnapshotError('refused', message, { advice: 'correct the name, or use an IP address' });
  }
  throw new SnapshotError('refused', 'drill.server: cannot verify that it is isolated', {
    advice:
      'set "drill.probe" to an address that is always up and is not a Vault node, such as a database: ' +
      '["10.0.0.7:5432"]',
  });
}

/**
 * `open` and `refused` both prove that the host was reached. `unresolved` means that its name did not
 * resolve, which proves nothing. `blocked` is any other failure, including a timeout.
 */
type ConnectOutcome = 'open' | 'refused' | 'unresolved' | 'blocked';

function isReached({ outcome }: { readonly outcome: ConnectOutcome }): boolean {
  return outcome === 'open' || outcome === 'refused';
}

export async function tryConnect(address: HostPort, timeoutMs: number): Promise<ConnectOutcome> {
  const socket = connect(address);
  try {
    const timeoutError = () => timedOut('the connection timed out');
    await withTimeout(NEVER_ABORTED, timeoutMs, timeoutError, (signal) =>
      once(socket, 'connect', { signal }),
    );
    return 'open';
  } catch (error) {
    // If the host has several IP addresses, the field `errors` has an error for each of them.
    const codes = [error, fieldOf(error, 'errors')].flat().map((failure) => fieldOf(failure, 'code'));
    if (codes.includes('ECONNREFUSED')) return 'refused';
    return fieldOf(error, 'syscall') === 'getaddrinfo' ? 'unresolved' : 'blocked';
  } finally {
    socket.on('error', () => undefined).destroy();
  }
}
