// Connects a recovery to the leader. Operators often run `recover` right after "vault operator step-down",
// and key holders can take minutes to type their keys. So the leader can change at any time before the first
// write.

import type { Secret } from '../../base/secret.ts';
import { poll } from '../../base/time/clock.ts';
import type { GeneralSettings } from '../../configuration/keys/keys.ts';
import * as api from '../../core/vault/api.ts';
import { BINARY_NAMES } from '../../core/vault/cluster-facts.ts';
import { LOST_QUORUM_ADVICE } from '../../core/vault/errors.ts';
import { connectLeader } from '../../core/vault/leader.ts';
import { advise, ignoreCodes, ignoreFailure, quotedCommand, SnapshotError } from '../../errors.ts';
import { RecoveryServer } from '../recovery-server.ts';
import type { LiveCluster } from './live-cluster.ts';

const ELECTION_POLL = { everyMs: 500, timeoutMs: 30_000 };
const MAX_LEADER_CHANGES = 3;

interface ConnectionOptions {
  readonly settings: Pick<GeneralSettings, 'addr' | 'tls'>;
  readonly namespace: string | undefined;
  readonly signal: AbortSignal;
  /**
   * Returns the operator's token. It is called only once, after the first connection, because it might prompt
   * for the token.
   */
  readToken(): Promise<Secret>;
  print(line: string): void;
}

export class LeaderConnection {
  readonly #options: ConnectionOptions;
  #server: RecoveryServer | undefined;
  #token: Secret | undefined;
  #program: string | undefined;

  constructor(options: ConnectionOptions) {
    this.#options = options;
  }

  /**
   * Runs `read` with a connection to the leader. If `read` fails and the leader has changed, runs it again
   * with the new leader. Because it can run several times, `read` must not write to Vault.
   */
  async withLeader<Result>(read: (live: LiveCluster) => Promise<Result>): Promise<Result> {
    for (let changes = 0; ; changes += 1) {
      const live = await this.#connect();
      try {
        return await read(live);
      } catch (error) {
        if (changes === MAX_LEADER_CHANGES || !(await hasSteppedDown(live.server))) throw error;
      }
    }
  }

  close(): void {
    this.#server?.server.close();
    this.#server = undefined;
  }

  async #connect(): Promise<LiveCluster> {
    const { namespace, signal, readToken } = this.#options;
    if (this.#server && !(await ignoreFailure(isLeader(this.#server), signal))) this.close();
    this.#server ??= await this.#awaitLeader();
    this.#program ??= BINARY_NAMES[(await this.#server.describe()).product];
    this.#token ??= await readToken();
    const server = this.#server;
    const token = this.#token;
    return {
      server,
      namespace,
      token,
      program: this.#program,
      ask: (call) => server.call({ ...call, token }),
    };
  }

  async #awaitLeader(): Promise<RecoveryServer> {
    const { settings, signal, print } = this.#options;
    let hasPrintedNotice = false;
    const tryToConnect = async () => {
      const connection = await ignoreCodes(connectLeader(settings, signal, print), 'vault_no_leader');
      const server = connection && new RecoveryServer(connection, signal);
      if (server && (await ignoreFailure(isLeader(server), signal))) return server;
      connection?.close();
      if (!hasPrintedNotice) print('waiting for the cluster to elect a leader');
      hasPrintedNotice = true;
      return undefined;
    };
    const server = await poll(tryToConnect, ELECTION_POLL, signal);
    if (server) return server;
    throw new SnapshotError(
      'vault_no_leader',
      `vault: no leader found within ${ELECTION_POLL.timeoutMs / 1000} s`,
      {
        advice: advise`run ${quotedCommand('vault status')} or ${quotedCommand('bao status')} on each
          node. If one is active, add it to "addr". ${LOST_QUORUM_ADVICE}`,
      },
    );
  }
}

/**
 * Whether the server confirms that it is not the leader. The result is false if the server does not respond.
 */
export async function hasSteppedDown(server: RecoveryServer): Promise<boolean> {
  return (await ignoreFailure(isLeader(server), server.signal)) === false;
}

async function isLeader(server: RecoveryServer): Promise<boolean> {
  return api.isLeaderStatus(await server.run(api.leader()));
}
