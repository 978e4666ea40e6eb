import { mkdtemp } from 'node:fs/promises';
import { join } from 'node:path';
import { Authority } from '../../support/helpers/certificates.ts';
import type { TestResponse } from '../../support/helpers/send-request.ts';
import { until, untilSparingly } from '../../support/helpers/wait.ts';
import type { Kubernetes } from '../../support/servers/hosts/kubernetes.ts';
import { type ServerChart, serverChart } from './server-chart.ts';

/** After a node has accepted the keys, it gets this much time to unseal before it gets them again. */
const UNSEAL_TIMEOUT_MS = 20_000;

/** OpenBao or Vault pods, installed like with the official charts. */
export class ServerSet {
  readonly #kubernetes: Kubernetes;
  readonly #chart: ServerChart;
  readonly #namespace: string;
  rootToken = '';
  keys: readonly string[] = [];

  constructor(kubernetes: Kubernetes, chart: ServerChart) {
    this.#kubernetes = kubernetes;
    this.#chart = chart;
    this.#namespace = chart.namespace ?? chart.name;
  }

  get name(): string {
    return this.#chart.name;
  }

  get hasAutoUnseal(): boolean {
    return Boolean(this.#chart.seal);
  }

  get hasRetryJoin(): boolean {
    return this.#chart.hasRetryJoin === true;
  }

  get pods(): readonly string[] {
    return Array.from({ length: this.#chart.replicas }, (_, index) => `${this.#chart.name}-${index}`);
  }

  /** Creates the Secret for TLS. The certificate only has the names that docs/kubernetes.md asks for. */
  async createCertificate(): Promise<void> {
    const authority = await Authority.create(await mkdtemp(join(this.#kubernetes.directory, 'tls-')));
    const names = [`DNS:*.${this.name}-internal`, 'IP:127.0.0.1'];
    const { certFile, keyFile } = await authority.issue('server', { usage: 'server', names });
    const files = [`vault.ca=${authority.caFile}`, `vault.crt=${certFile}`, `vault.key=${keyFile}`];
    await this.#kubectl('create', 'secret', 'generic', 'vault-ha-tls', `--from-file=${files.join()}`);
  }

  async install(overrides: Partial<ServerChart> = {}): Promise<void> {
    await this.#kubernetes.apply(serverChart({ ...this.#chart, ...overrides }));
  }

  /** Deletes the pods with all their data. */
  async destroy(): Promise<void> {
    await this.#kubectl('delete', 'statefulset', this.#chart.name, '--cascade=foreground');
    const claims = this.pods.map((pod) => `data-${pod}`);
    await this.#kubectl('delete', 'persistentvolumeclaims', ...claims, '--ignore-not-found');
  }

  async init(): Promise<void> {
    const shares = this.#chart.seal
      ? { recovery_shares: 3, recovery_threshold: 2 }
      : { secret_shares: 3, secret_threshold: 2 };
    const { json } = await untilSparingly('the first pod to accept an initialization', async () => {
      const response = await this.request(this.pods[0]!, 'PUT', 'sys/init', shares);
      return response.status === 200 && response;
    });
    this.rootToken = json.root_token as string;
    this.keys = (this.#chart.seal ? json.recovery_keys_base64 : json.keys_base64) as readonly string[];
  }

  /** Unseals each pod as soon as it has joined the cluster. */
  async unseal(pods = this.pods): Promise<void> {
    for (const pod of pods) await this.#until(`${pod} to be unsealed`, () => this.#tryUnseal(pod));
  }

  async #tryUnseal(pod: string): Promise<boolean> {
    const readStatus = async () => (await this.request(pod, 'GET', 'sys/seal-status')).json;
    const { initialized, sealed } = await readStatus();
    if (initialized !== true || sealed !== true || this.hasAutoUnseal) return sealed === false;

    for (const key of this.keys.slice(0, 2)) await this.request(pod, 'PUT', 'sys/unseal', { key });
    // A node that joins stays sealed for a moment after the last key. If OpenBao gets the keys again in that
    // moment, it unseals twice, and runs all tasks of a standby twice.
    const isUnsealed = async () => (await readStatus()).sealed === false;
    return await until(`${pod} to use the keys`, isUnsealed, UNSEAL_TIMEOUT_MS);
  }

  /** Sends a request to one pod. `path` does not include `/v1/`. */
  async request(pod: string, method: string, path: string, body?: object): Promise<TestResponse> {
    return await this.#requestThroughProxy(`pods/${pod}`, method, path, body);
  }

  /** Sends a request to the leader. Retries until there is one. */
  async requestLeader(method: string, path: string, body?: object): Promise<Record<string, unknown>> {
    const service = `services/${this.#chart.name}-active`;
    const { status, json, text } = await untilSparingly(`the leader to answer ${path}`, async () => {
      const response = await this.#requestThroughProxy(service, method, path, body);
      // During an election, the service can still point to a standby, which redirects the request without
      // executing it.
      const isElecting = response.status >= 500 || response.status === 307;
      // A KV version 2 engine that was just enabled rejects requests for a moment.
      const isEngineStarting = response.text.includes('will resume service shortly');
      return !isElecting && !isEngineStarting && response;
    });
    if (status >= 400 && status !== 404) throw new Error(`${method} ${path}: ${status} ${text}`);
    return (json.data ?? json) as Record<string, unknown>;
  }

  async #requestThroughProxy(
    target: string,
    method: string,
    path: string,
    body?: object,
  ): Promise<TestResponse> {
    const endpoint = this.#chart.hasTls ? target.replace('/', '/https:') : target;
    const url = `api/v1/namespaces/${this.#namespace}/${endpoint}:8200/proxy/v1/${path}`;
    return await this.#kubernetes.request(method, url, { body, token: this.rootToken });
  }

  async #countVoters(): Promise<number> {
    const { config } = await this.requestLeader('GET', 'sys/storage/raft/configuration');
    const { servers } = config as { readonly servers: readonly { readonly voter: boolean }[] };
    return servers.filter(({ voter }) => voter).length;
  }

  /**
   * Waits until all nodes of a new cluster can vote. In rare cases, that does not happen, and the cause is
   * unknown. So the error shows the state of the servers.
   */
  async awaitVoters(): Promise<void> {
    await this.#until('all servers to vote', async () => (await this.#countVoters()) === this.pods.length);
  }

  /** With `OrderedReady`, a pod only starts when all earlier ones are ready. */
  async awaitStart(pod: string): Promise<void> {
    await this.awaitSuccess(pod, 'sys/seal-status');
  }

  /** Waits until the pod responds to a request for this path with the status 200. */
  async awaitSuccess(pod: string, path: string): Promise<void> {
    await this.#until(
      `${pod} to serve ${path}`,
      async () => (await this.request(pod, 'GET', path)).status === 200,
    );
  }

  /** Waits for a condition. The error shows the state of the servers. */
  async #until(what: string, check: () => Promise<boolean>): Promise<void> {
    try {
      await untilSparingly(what, check);
    } catch (cause) {
      throw new Error(`timed out waiting for ${what}:\n${await this.#describe()}`, { cause });
    }
  }

  /** Returns the state of the pods and of autopilot, and the end of each server's log. */
  async #describe(): Promise<string> {
    const autopilot = this.request(this.pods[0]!, 'GET', 'sys/storage/raft/autopilot/state');
    const parts = [
      this.#kubectl('get', 'pods,persistentvolumeclaims'),
      autopilot.then(({ text }) => text),
      ...this.pods.map((pod) => this.#kubectl('logs', pod, '--prefix', '--tail=30')),
    ];
    return (await Promise.all(parts.map((part) => part.catch(String)))).join('\n');
  }

  async clusterName(): Promise<string> {
    return String((await this.requestLeader('GET', 'sys/seal-status')).cluster_name);
  }

  async leader(): Promise<string> {
    const selector = `--selector=${this.#chart.name}-active=true`;
    const names = ['--output=jsonpath={.items[*].metadata.name}'];
    return await until('a leader', () => this.#kubectl('get', 'pods', selector, ...names));
  }

  async #kubectl(...args: readonly string[]): Promise<string> {
    return await this.#kubernetes.kubectl('--namespace', this.#namespace, ...args);
  }
}
