import { execFile } from 'node:child_process';
import { generateKeyPairSync, randomInt } from 'node:crypto';
import { existsSync } from 'node:fs';
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { promisify } from 'node:util';
import { Authority } from '../../helpers/certificates.ts';
import { findInitPid, ServerChild } from '../../helpers/child.ts';
import { sendRequest, type TestRequest, type TestResponse } from '../../helpers/send-request.ts';
import { until } from '../../helpers/wait.ts';
import { KUBERNETES, serverBinary } from '../install/binaries.ts';
import { type ContainerImage, makeContainerImage } from './container-image.ts';
import { helmBinary } from './helm.ts';
import { type NetworkPolicy, type Pod, renderPolicies } from './network-policies.ts';

const run = promisify(execFile);

const TOKEN = 'admin-of-a-test';
const POLICY_POLL_INTERVAL_MS = 300;
/**
 * The names of the directories for persistent volumes, which boot-kubernetes.sh creates. No volume is used twice, so
 * there must be enough for all claims of a test file.
 */
const VOLUMES = Array.from({ length: 70 }, (_, index) => String(index + 10));

/**
 * A real Kubernetes with one node. Like an operator's laptop, this host can only reach its API. Everything
 * stops with this process, even if it is killed.
 */
export class Kubernetes {
  readonly directory: string;
  /** The IP address of the node. */
  readonly node: string;
  /** The environment for kubectl and helm. */
  readonly env: NodeJS.ProcessEnv;
  readonly #child: ServerChild;
  /** The PID of the first process in the namespaces of the node. */
  readonly #initPid: string;

  private constructor(directory: string, programs: string, child: ServerChild, init: string, node: string) {
    this.directory = directory;
    this.env = {
      PATH: `${programs}:/usr/sbin:/usr/bin:/sbin:/bin`,
      HOME: directory,
      KUBECONFIG: join(directory, 'kubeconfig'),
    };
    this.#child = child;
    this.#initPid = init;
    this.node = node;
  }

  static async start(): Promise<Kubernetes> {
    const directory = await mkdtemp(join(tmpdir(), 'kubernetes-'));
    const programs = dirname(await serverBinary(KUBERNETES));
    // The subnet is random, so that several clusters can run at once.
    const network = randomInt(1, 255);
    const [host, node] = [`10.213.${network}.1`, `10.213.${network}.2`];
    await writeCredentials(directory, node);
    const log = join(directory, 'console.log');
    const script = join(import.meta.dirname, 'boot-kubernetes.sh');
    const child = await ServerChild.start(script, [directory, programs, node, host], log);
    try {
      const init = await child.until('the first process of Kubernetes', () => findInitPid(child));
      const device = `k8s-${network}`;
      await run('ip', ['link', 'add', device, 'type', 'veth', 'peer', 'name', 'eth0', 'netns', init]);
      await run('ip', ['address', 'add', `${host}/24`, 'dev', device]);
      await run('ip', ['link', 'set', device, 'up']);
      const kubernetes = new Kubernetes(directory, programs, child, init, node);
      await kubernetes.#prepare();
      return kubernetes;
    } catch (error) {
      const text = await readFile(log, 'utf8');
      await child.kill();
      throw new Error(`Kubernetes did not start: ${text}`, { cause: error });
    }
  }

  async #prepare(): Promise<void> {
    await this.#child.until('containerd to start', () => this.#runOnNode(['ctr', 'version']));
    // The pause container keeps the namespaces of a pod.
    const entrypoint = ['/bin/busybox', 'sleep', 'infinity'];
    await this.addImage({ name: 'pause:1', program: '/bin/busybox', entrypoint });
    await this.#child.until('the node to register', () => this.kubectl('get', 'node/node'));
    await this.apply([STORAGE_CLASS, ...VOLUMES.map(volume)]);
    await this.kubectl('wait', '--for=condition=Ready', 'node/node', '--timeout=180s');
    this.#enforcePolicies().catch((error: unknown) => {
      if (this.#child.isRunning) throw error;
    });
  }

  /** Runs kubectl as an administrator, and rejects if it fails. */
  async kubectl(...args: readonly string[]): Promise<string> {
    return await runWithInput('kubectl', args, this.env);
  }

  async helm(...args: readonly string[]): Promise<string> {
    return await runWithInput(await helmBinary(), args, this.env);
  }

  async apply(objects: readonly object[]): Promise<void> {
    const list = JSON.stringify({ apiVersion: 'v1', kind: 'List', items: objects });
    await runWithInput('kubectl', ['apply', '--filename=-'], this.env, list);
  }

  /** Builds an image and loads it into the node, so that pods can use it without a registry. */
  async addImage(image: ContainerImage): Promise<void> {
    const directory = await mkdtemp(join(this.directory, 'image-'));
    await this.loadImage(await makeContainerImage(image, directory));
    await rm(directory, { recursive: true });
  }

  /** Loads an archive like "kind load image-archive". */
  async loadImage(archive: string): Promise<void> {
    await this.#runOnNode(['ctr', '--namespace=k8s.io', 'images', 'import', archive]);
  }

  /** Starts a program with the network of the node, so that pods can reach it. */
  async serve(program: string, args: readonly string[], env: NodeJS.ProcessEnv): Promise<ServerChild> {
    const log = join(this.directory, `${basename(program)}.log`);
    const inNetwork = ['--target', this.#initPid, '--net', '--', program, ...args];
    return await ServerChild.start('nsenter', inNetwork, log, { ...this.env, ...env });
  }

  /** Runs a program on the node, with the files of this host. */
  async #runOnNode(command: readonly string[], input?: string): Promise<string> {
    const namespaces = ['--target', this.#initPid, '--mount', '--net', '--pid'];
    return await runWithInput('nsenter', [...namespaces, '--', ...command], this.env, input);
  }

  /**
   * Sends a request to the Kubernetes API. With a path such as `…/pods/vault-0:8200/proxy/v1/…`, the API
   * forwards it to a pod or a service.
   */
  async request(
    method: string,
    path: string,
    options: Pick<TestRequest, 'body' | 'token'> = {},
  ): Promise<TestResponse> {
    const headers = { Authorization: `Bearer ${TOKEN}` };
    const tls = { caFile: join(this.directory, 'ca.crt') };
    return await sendRequest({ method, url: `https://${this.node}:6443/${path}`, headers, tls, ...options });
  }

  /** Keeps the firewall in sync with the network policies, as the network plugin of a real cluster does. */
  async #enforcePolicies(): Promise<void> {
    const list = async (path: string) => (await this.request('GET', path)).json.items;
    let appliedRules = '';
    while (this.#child.isRunning) {
      const policies = (await list('apis/networking.k8s.io/v1/networkpolicies')) as readonly NetworkPolicy[];
      const pods = policies.length > 0 ? ((await list('api/v1/pods')) as readonly Pod[]) : [];
      const rules = renderPolicies(pods, policies);
      if (rules !== appliedRules) await this.#runOnNode(['nft', '--file', '-'], rules);
      appliedRules = rules;
      await delay(POLICY_POLL_INTERVAL_MS);
    }
  }

  async end(): Promise<void> {
    await this.#child.kill();
    await until('the rest of Kubernetes to disappear', async () => !existsSync(this.directory));
  }
}

async function writeCredentials(directory: string, node: string): Promise<void> {
  const authority = await Authority.create(directory);
  const names = ['DNS:kubernetes.default.svc', `IP:${node}`, 'IP:10.96.0.1'];
  await authority.issue('api', { usage: 'server', names });
  await writeFile(join(directory, 'tokens.csv'), `${TOKEN},admin,1,"system:masters"\n`);
  const { privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });
  await writeFile(join(directory, 'accounts.key'), privateKey.export({ type: 'pkcs1', format: 'pem' }));
  const server = `https://${node}:6443`;
  const kubeconfig = {
    apiVersion: 'v1',
    kind: 'Config',
    'current-context': 'test',
    clusters: [{ name: 'test', cluster: { server, 'certificate-authority': authority.caFile } }],
    users: [{ name: 'admin', user: { token: TOKEN } }],
    contexts: [{ name: 'test', context: { cluster: 'test', user: 'admin' } }],
  };
  await writeFile(join(directory, 'kubeconfig'), JSON.stringify(kubeconfig), { mode: 0o600 });
}

const STORAGE_CLASS = {
  apiVersion: 'storage.k8s.io/v1',
  kind: 'StorageClass',
  metadata: { name: 'local', annotations: { 'storageclass.kubernetes.io/is-default-class': 'true' } },
  provisioner: 'kubernetes.io/no-provisioner',
  volumeBindingMode: 'WaitForFirstConsumer',
};

function volume(name: string): object {
  const isHere = { key: 'kubernetes.io/hostname', operator: 'In', values: ['node'] };
  return {
    apiVersion: 'v1',
    kind: 'PersistentVolume',
    metadata: { name: `local-${name}` },
    spec: {
      storageClassName: 'local',
      capacity: { storage: '1Ti' },
      accessModes: ['ReadWriteOnce'],
      local: { path: `/run/kubernetes/volumes/${name}` },
      nodeAffinity: { required: { nodeSelectorTerms: [{ matchExpressions: [isHere] }] } },
    },
  };
}

/** Runs a command, and resolves with its output. */
async function runWithInput(
  command: string,
  args: readonly string[],
  env: NodeJS.ProcessEnv,
  input?: string,
): Promise<string> {
  const running = run(command, args, { env, maxBuffer: 64 * 1024 * 1024 });
  running.child.stdin?.end(input);
  return (await running).stdout;
}
