// Connects a recovery to the leader. Operators often run `recover` right after "vault operator step-down",
// and key holders can take minutes to type their keys. So the leader can change at any time before the first
// write, and the operator's token can expire.

import type { Secret } from '../../base/secret.ts';
import { poll } from '../../base/time/clock.ts';
import type { GeneralSettings } from '../../configuration/keys/keys.ts';
import * as api from '../../core/vault/api.ts';
import { BINARY_NAMES } from '../../core/vault/cluster-facts.ts';
import { LOST_QUORUM_ADVICE } from '../../core/vault/errors.ts';
import { connectLeader } from '../../core/vault/leader.ts';
import { advise, hasCode, ignoreCodes, ignoreFailure, quotedCommand, SnapshotError } from '../../errors.ts';
import { expiredTokenError } from '../expired-token.ts';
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
  /** Asks for a new token after the first one has expired. Returns undefined if the operator provides none. */
  askForNewToken(): Promise<Secret | undefined>;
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
   * with the new leader, and likewise with a new token. Because it can run several times, `read` must not
   * write to Vault.
   */
  async withLeader<Result>(read: (live: LiveCluster) => Promise<Result>): Promise<Result> {
    for (let changes = 0; ; ) {
      const live = await this.#connect();
      try {
        return await read(live);
      } catch (error) {
        if (hasCode(error, 'vault_login_failed')) await this.#replaceToken(error);
        else if (changes < MAX_LEADER_CHANGES && (await hasSteppedDown(live.server))) changes += 1;
        else throw error;
      }
    }
  }

  async #replaceToken(cause: unknown): Promise<void> {
    const token = await this.#options.askForNewToken();
    if (!token) throw cause;
    this.#token = token;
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
    // OpenBao denies an expired token just like one that lacks a permission, so a lookup has to tell them apart.
    const ask: LiveCluster['ask'] = (call) => {
      // A write can have been planned before the operator has entered a new token.
      const token = this.#token!;
      return server.call({ ...call, token }).catch(async (error: unknown) => {
        if (!hasCode(error, 'vault_denied')) throw error;
        const isValid = await ignoreFailure(isTokenValid({ server, token, namespace }), signal);
        throw isValid === false ? expiredTokenError(server) : error;
      });
    };
    return { server, namespace, token: this.#token, program: this.#program, ask };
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
 * A token can only be looked up in the namespace that has issued it. That can be the selected namespace or
 * the root namespace, whose tokens work everywhere. So this tries both.
 */
export async function isTokenValid({
  server,
  token,
  namespace,
}: Pick<LiveCluster, 'server' | 'token' | 'namespace'>): Promise<boolean> {
  for (const lookupNamespace of new Set([namespace, undefined])) {
    const lookup = server.call({ path: 'auth/token/lookup-self', namespace: lookupNamespace, token });
    if (await ignoreCodes(lookup, 'vault_denied')) return true;
  }
  return false;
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
