// Connects a standby's daemon to the leader's Vault, so that it can take a snapshot. Apart from that, a daemon
// only sends its token to `addr`. So the token only goes to another host if TLS proves who that is.

import { isIP } from 'node:net';
import { hasCode, type SnapshotError, toExpectedError } from '../../errors.ts';
import * as api from './api.ts';
import { vaultError } from './errors.ts';
import { connect, type Server } from './http/server.ts';
import type { Network } from './leader.ts';

interface ReachedLeader {
  readonly server: Server;
  readonly appliedIndex: number | undefined;
}

const TLS_ADVICE =
  'a standby needs TLS to the leader\'s "api_addr", without "tls.skip_verify". ' +
  'Check "tls.ca_cert" and "tls.server_name"';

/** Asks `standby` for the leader's address, and checks that the leader responds there. It sends no token. */
export async function reachLeader(
  standby: Server,
  network: Network,
  signal: AbortSignal,
): Promise<ReachedLeader> {
  const { leader_address: address } = await standby.run(api.leader(), signal);
  if (!/^https?:\/\//.test(address) || !URL.canParse(address))
    throw vaultError('refused', 'this node does not name the URL of its leader', {
      advice: 'check "api_addr" and "redact_addresses" in the configuration of Vault',
    });

  const leader = standby.peer(address);
  requireSafeRoute(leader, network);
  try {
    return await askLeader(leader, signal).catch((error: unknown) => {
      // `server_name` can be a name of all nodes, or only of this one. Then the leader must have the name in its URL.
      if (!hasCode(error, 'vault_tls') || !leader.tls.server_name) throw error;
      return askLeader(connect(leader.endpoint.address, { ...leader.tls, server_name: undefined }), signal);
    });
  } catch (thrown) {
    throw withLeaderAdvice(toExpectedError(thrown, signal));
  }
}

function requireSafeRoute({ endpoint, tls }: Server, network: Network): void {
  const { address, base, host } = endpoint;
  const isEncrypted = base.startsWith('https:');
  if ((isEncrypted && !tls.skip_verify) || isThisHost(host, network)) return;
  const reason = isEncrypted ? 'with "tls.skip_verify"' : 'without TLS';
  throw vaultError('refused', `the token is not sent to another host ${reason}`, {
    path: address,
    advice: TLS_ADVICE,
  });
}

/** A host name does not count, because it could resolve to another address for the next connection. */
function isThisHost(host: string, network: Network): boolean {
  if (isIP(host) === 0) return false;
  return host === '::1' || host.startsWith('127.') || network.localAddresses().includes(host);
}

async function askLeader(server: Server, signal: AbortSignal): Promise<ReachedLeader> {
  try {
    const status = await server.run(api.leader(), signal);
    if (api.isLeaderStatus(status)) return { server, appliedIndex: status.raft_applied_index };
    throw vaultError('vault_no_leader', `${server.endpoint.address} is a standby`, {
      advice:
        'unless there was just an election, give each node its own "api_addr" in the configuration of Vault',
    });
  } finally {
    server.close();
  }
}

/** The usual advice is about `addr`, which is not at fault here. */
function withLeaderAdvice(error: SnapshotError): SnapshotError {
  if (error.code === 'vault_tls') return error.reworded({ advice: TLS_ADVICE });
  if (error.code !== 'vault_unreachable') return error;
  return error.reworded({ advice: 'allow this host to connect to the leader\'s "api_addr"' });
}
