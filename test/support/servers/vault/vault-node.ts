import { execFile } from 'node:child_process';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { ServerTls } from '../../helpers/certificates.ts';
import { ServerChild } from '../../helpers/child.ts';
import { sendRequest, type TestResponse } from '../../helpers/send-request.ts';
import type { Check } from '../../helpers/wait.ts';

const run = promisify(execFile);

export interface VaultNodeSettings {
  readonly binary: string;
  readonly dir: string;
  readonly nodeId: string;
  readonly ip: string;
  readonly port: number;
  readonly clusterPort: number;
  readonly tls?: ServerTls | undefined;
  /**
   * Raft's `performance_multiplier`. With a higher value, a slow leader keeps its role longer, and elections
   * take longer.
   */
  readonly performanceMultiplier?: number | bigint | undefined;
  /** How often autopilot updates its state. The default is `1s`. */
  readonly autopilotUpdateInterval?: string | undefined;
  /** HCL that is added to the `storage` block. */
  readonly storage?: string | undefined;
  /** HCL that is added to the `listener` block. */
  readonly listener?: string | undefined;
  /** HCL that declares audit devices. Only OpenBao supports it. */
  readonly auditConfig?: string | undefined;
  /** HCL that is appended to the configuration. */
  readonly extraConfig?: string | undefined;
  /** Additional environment variables. */
  readonly env?: NodeJS.ProcessEnv | undefined;
}

/**
 * A real Vault process with raft storage. It keeps its address, data and keys when it is killed and started
 * again.
 */
export class VaultNode {
  readonly settings: VaultNodeSettings;
  readonly address: string;
  readonly clusterAddress: string;
  readonly logFile: string;
  /** The root token, the keys and the threshold are empty until `init` or `adopt` sets them. */
  rootToken = '';
  keys: readonly string[] = [];
  threshold = 0;
  /** The tokens that `setUpForProduction` has created. */
  limitedTokens: { readonly admin: string; readonly daemon: string } | undefined;
  #child: ServerChild | undefined;

  constructor(settings: VaultNodeSettings) {
    this.settings = settings;
    this.address = `${settings.tls === undefined ? 'http' : 'https'}://${settings.ip}:${settings.port}`;
    this.clusterAddress = `https://${settings.ip}:${settings.clusterPort}`;
    this.logFile = join(settings.dir, 'vault.log');
  }

  /** The token of an operator. On a bare server, this is the root token. */
  get adminToken(): string {
    return this.limitedTokens?.admin ?? this.rootToken;
  }

  /** The token of the daemon. On a bare server, this is the root token. */
  get daemonToken(): string {
    return this.limitedTokens?.daemon ?? this.rootToken;
  }

  get pid(): number {
    return this.#child?.pid ?? 0;
  }

  get isRunning(): boolean {
    return this.#child?.isRunning ?? false;
  }

  /** Starts the process, and waits until it responds. It can still be sealed or uninitialized then. */
  async start(): Promise<void> {
    const { binary, dir } = this.settings;
    const configFile = join(dir, 'vault.hcl');
    await writeFile(configFile, this.#configuration());
    this.#child = await ServerChild.start(
      binary,
      ['server', `-config=${configFile}`],
      this.logFile,
      this.#env(),
    );
    const isResponding = async () => (await this.request('GET', 'sys/seal-status')).status === 200;
    await this.#child.untilReady(`${this.settings.nodeId} to respond`, isResponding);
  }

  /** Waits until `check` succeeds. If the node ends before that, this fails at once and quotes its log. */
  async until<T>(what: string, check: Check<T>): Promise<T> {
    if (this.#child === undefined) throw new Error(`${this.settings.nodeId} was never started`);
    return await this.#child.until(what, check);
  }

  async init(shares: number, threshold: number): Promise<void> {
    await this.#initialize({ secret_shares: shares, secret_threshold: threshold }, 'keys_base64', threshold);
  }

  async #initialize(body: object, keysField: string, threshold: number): Promise<void> {
    const { status, json, text } = await this.request('PUT', 'sys/init', body);
    if (status !== 200) throw new Error(`init: ${status} ${text}`);
    this.rootToken = json.root_token as string;
    this.keys = json[keysField] as string[];
    this.threshold = threshold;
  }

  /** Initializes a node with auto-unseal, and waits until it is ready. Its `keys` are the recovery keys. */
  async initWithKms(shares: number, threshold: number): Promise<void> {
    const body = { recovery_shares: shares, recovery_threshold: threshold };
    await this.#initialize(body, 'recovery_keys_base64', threshold);
    await this.until(`${this.settings.nodeId} to serve`, () => this.#isServing());
  }

  /** Copies the keys and the tokens of another node. */
  adopt(source: VaultNode): void {
    this.rootToken = source.rootToken;
    this.limitedTokens = source.limitedTokens;
    this.keys = source.keys;
    this.threshold = source.threshold;
  }

  /** Unseals the node and waits until it is ready as a leader or standby. */
  async unseal(): Promise<void> {
    for (const key of this.keys.slice(0, this.threshold)) {
      const { status, text } = await this.request('PUT', 'sys/unseal', { key });
      if (status !== 200) throw new Error(`unseal: ${status} ${text}`);
    }
    await this.until(`${this.settings.nodeId} to serve`, () => this.#isServing());
  }

  async seal(): Promise<void> {
    const { status, text } = await this.request('PUT', 'sys/seal', undefined, this.rootToken);
    if (status !== 204) throw new Error(`seal: ${status} ${text}`);
  }

  /** Kills the process with SIGKILL, and keeps its data. */
  async kill(): Promise<void> {
    await this.#child?.kill();
  }

  /** Stops the process with SIGTERM, and keeps its data. */
  async terminate(): Promise<void> {
    await this.#child?.terminate();
  }

  async restart(): Promise<void> {
    await this.terminate();
    await this.start();
    await this.unseal();
  }

  /** Freezes the process until `resume`. Its connections stay open. */
  pause(): void {
    this.#child?.signal('SIGSTOP');
  }

  resume(): void {
    this.#child?.signal('SIGCONT');
  }

  /** Sends one request to the API. `path` is the part after `/v1/`. */
  request(method: string, path: string, body?: unknown, token?: string): Promise<TestResponse> {
    return sendRequest({ method, url: `${this.address}/v1/${path}`, body, token, tls: this.settings.tls });
  }

  /**
   * Writes with the root token. Retries while a new OpenBao leader or a new KV secrets engine is not ready,
   * and after conflicts with concurrent writes.
   */
  async write(path: string, body: unknown = {}): Promise<Record<string, unknown>> {
    const { status, json, text } = await this.until(`${this.settings.nodeId} to be active`, async () => {
      const response = await this.request('PUT', path, body, this.rootToken);
      const isNotReady =
        response.status === 307 ||
        /local node not active|will resume service shortly|transaction commit failed/.test(response.text) ||
        // With an audit device, a request can fail like this while OpenBao becomes the leader.
        response.text.includes('["internal error"]');
      return isNotReady ? undefined : response;
    });
    if (status < 200 || status > 299) throw new Error(`write ${path}: ${status} ${text}`);
    return json;
  }

  /** Takes a snapshot, and retries while a new OpenBao leader is not ready. This only works without TLS. */
  async snapshot(): Promise<Buffer> {
    return await this.until(`${this.settings.nodeId} to send a snapshot`, async () => {
      const headers = { 'X-Vault-Token': this.rootToken };
      const response = await fetch(`${this.address}/v1/sys/storage/raft/snapshot`, { headers });
      if (!response.ok) throw new Error(`${response.status} ${await response.text()}`);
      return Buffer.from(await response.arrayBuffer());
    });
  }

  /** Runs Vault's command line with the root token. */
  async cli(args: readonly string[]): Promise<{ readonly stdout: string; readonly stderr: string }> {
    return run(this.settings.binary, [...args], { env: this.#env(), maxBuffer: 64 * 1024 * 1024 });
  }

  /**
   * Checks whether the node is the leader, or a standby that knows the leader. Right after its start, a node
   * can be a standby without a leader.
   */
  async #isServing(): Promise<boolean> {
    const { status } = await this.request('GET', 'sys/health');
    // After a restore, asking a single node for its leader would connect it to the source cluster.
    if (status !== 429 || this.settings.env?.VAULT_RAFT_AUTOPILOT_DISABLE) return status === 200;
    const leader = (await this.request('GET', 'sys/leader')).json.leader_address;
    return leader !== '' && leader !== this.address;
  }

  #env(): NodeJS.ProcessEnv {
    const { tls, dir, env } = this.settings;
    return {
      PATH: process.env.PATH,
      HOME: dir,
      ...env,
      VAULT_ADDR: this.address,
      ...(this.rootToken !== '' && { VAULT_TOKEN: this.rootToken }),
      ...(tls && { VAULT_CACERT: tls.caFile }),
      ...(tls?.client && { VAULT_CLIENT_CERT: tls.client.certFile, VAULT_CLIENT_KEY: tls.client.keyFile }),
    };
  }

  #configuration(): string {
    const {
      dir,
      nodeId,
      ip,
      port,
      clusterPort,
      tls,
      performanceMultiplier = 1,
      autopilotUpdateInterval = '1s',
      storage = '',
      auditConfig = '',
      extraConfig = '',
    } = this.settings;
    const listener = [`address = "${ip}:${port}"`, `cluster_address = "${ip}:${clusterPort}"`];
    if (this.settings.listener) listener.push(this.settings.listener);
    if (tls === undefined) listener.push('tls_disable = true');
    else listener.push(`tls_cert_file = "${tls.certFile}"`, `tls_key_file = "${tls.keyFile}"`);
    if (tls?.clientCaFile !== undefined) {
      listener.push(
        `tls_client_ca_file = "${tls.clientCaFile}"`,
        'tls_require_and_verify_client_cert = true',
      );
    }
    // The short intervals speed up elections and joins.
    return `disable_mlock = true
ui = false
api_addr = "${this.address}"
cluster_addr = "${this.clusterAddress}"
storage "raft" {
  path = "${dir}"
  node_id = "${nodeId}"
  performance_multiplier = "${performanceMultiplier}"
  autopilot_update_interval = "${autopilotUpdateInterval}"
  autopilot_reconcile_interval = "2s"
  ${storage}
}
listener "tcp" {
  ${listener.join('\n  ')}
}
${auditConfig}
${extraConfig}
`;
  }
}
