import { execFile } from 'node:child_process';
import { verify } from 'node:crypto';
import { mkdir, readFile, symlink, writeFile } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { DeleteObjectCommand, GetObjectCommand, ListObjectsV2Command } from '@aws-sdk/client-s3';
import { expect } from 'vitest';
import { parse } from 'yaml';
import { fieldOf } from '../../../src/base/fields.ts';
import { until } from '../../support/helpers/wait.ts';
import { Terminal } from '../../support/program/terminal.ts';
import {
  documentedBlock,
  documentedProcedure,
  documentedValues,
  type KubernetesPage,
} from '../../support/repository/kubernetes-guide.ts';
import { ROOT } from '../../support/repository/root.ts';
import { helmBinary } from '../../support/servers/hosts/helm.ts';
import type { Kubernetes } from '../../support/servers/hosts/kubernetes.ts';
import { adminClient } from '../../support/servers/storage/s3-server.ts';
import { IMAGE } from '../packaging/image.ts';
import { ACCOUNT, BUCKET, KMS_PORT, KMS_TOKEN, type Platform } from './platform.ts';
import { type ServerChart, TLS_VOLUME } from './server-chart.ts';
import type { ServerSet } from './server-set.ts';
import { webhookUrl } from './webhook.ts';

const CHART = join(ROOT, 'charts/vault-snapshotd');
/** Enforces the restricted Pod Security Standard for all pods. */
const RESTRICTED = { 'pod-security.kubernetes.io/enforce': 'restricted' };

/** The questions that a command asks in a terminal, each with what to type or do. */
export type Dialog = readonly (readonly [question: string, answer: string | (() => Promise<unknown>)])[];

/**
 * "kubectl run" might hide the first question, and then suggests pressing enter. This step of a dialog does
 * so.
 */
export const HINT = ['try pressing enter', ''] as const;

interface PodList {
  readonly items: readonly {
    readonly metadata: { readonly name: string };
    readonly status: { readonly conditions?: readonly { readonly type: string; readonly status: string }[] };
  }[];
}

interface Status {
  readonly clusters: readonly { readonly problems: readonly { readonly topic: string }[] }[];
}

/** Manages one namespace, like an operator. */
export class Operator {
  readonly platform: Platform;
  readonly kubernetes: Kubernetes;
  readonly namespace: string;
  /** The operator's home directory, which is outside the cluster. It also serves as the clone of the repository. */
  readonly home: string;
  readonly servers: ServerSet;

  constructor(platform: Platform, namespace: string, servers: ServerSet) {
    this.platform = platform;
    this.kubernetes = platform.kubernetes;
    this.namespace = namespace;
    this.home = join(this.kubernetes.directory, `home-${namespace}`);
    this.servers = servers;
  }

  async kubectl(...args: readonly string[]): Promise<string> {
    return await this.kubernetes.kubectl('--namespace', this.namespace, ...args);
  }

  /** Creates the namespace, with the Secrets for TLS, the bucket, the signing key and the webhook. */
  async createNamespace(): Promise<void> {
    const metadata = { name: this.namespace, labels: RESTRICTED };
    await this.kubernetes.apply([{ apiVersion: 'v1', kind: 'Namespace', metadata }]);
    await this.servers.createCertificate();
    const { accessKeyId: id, secretAccessKey: key } = ACCOUNT;
    const envFile = join(this.home, 's3.env');
    await mkdir(this.home);
    for (const folder of ['charts', 'docs']) await symlink(join(ROOT, folder), join(this.home, folder));
    await writeFile(envFile, `AWS_ACCESS_KEY_ID=${id}\nAWS_SECRET_ACCESS_KEY=${key}\n`);
    await this.runBlock('s3.env');
    await this.runBlock('openssl genpkey', (commands) =>
      commands.replace(/^https:.*/m, webhookUrl(this.kubernetes)),
    );
  }

  /** Creates the namespace and the servers, and configures them as in docs/kubernetes.md. */
  async prepare(): Promise<void> {
    const { servers } = this;
    await this.createNamespace();
    await servers.install();
    await servers.init();
    const [first = '', ...others] = servers.pods;
    await servers.unseal([first]);
    await servers.awaitSuccess(first, 'sys/health');
    for (const pod of others) await this.startNode(pod, this.block('exec vault-1 -- sh'));
    await servers.leader();
    await this.follow('vault auth enable kubernetes', this.login);
    await this.writeSecret('right');
  }

  /**
   * Runs a block that joins or unseals a node, and waits until that node is unsealed. As the guide says,
   * this skips the join with `retry_join`, and unseals once for each key, or with auto-unseal, not at all.
   */
  async startNode(pod: string, block: string): Promise<void> {
    const { servers } = this;
    const [, examplePod = ''] = /exec -it (\S+)/.exec(block) ?? expect.fail(`unseals no pod: ${block}`);
    for (const command of block.replaceAll(examplePod, pod).split(/(?<!\\)\n/)) {
      await servers.awaitStart(pod);
      if (command.includes('raft join') && servers.hasRetryJoin) continue;
      if (command.endsWith('operator unseal')) await this.#typeUnsealKeys(pod, command);
      else await this.runShell(command);
    }
    await servers.awaitSuccess(pod, 'sys/health?standbyok=true');
  }

  async #typeUnsealKeys(pod: string, command: string): Promise<void> {
    const { servers } = this;
    if (servers.hasAutoUnseal) return;
    // A node only accepts keys once it is initialized, or has found a leader to join.
    await servers.awaitSuccess(pod, 'sys/health?sealedcode=200');
    for (const key of servers.keys.slice(0, 2))
      await this.runInTerminal(command, [['(will be hidden)', key]]);
  }

  async writeSecret(value: string): Promise<void> {
    await this.servers.requestLeader('PUT', 'secret/data/team/db', { data: { value } });
  }

  async readSecret(): Promise<unknown> {
    const { data } = await this.servers.requestLeader('GET', 'secret/data/team/db');
    return (data as { readonly value?: string } | undefined)?.value;
  }

  /** Installs or upgrades the chart with these values from the documentation, but with the test bucket. */
  async install(
    release: string,
    file: string,
    overrides: object,
    ...args: readonly string[]
  ): Promise<string> {
    const values = await this.#writeValues(release, file, overrides);
    return await this.kubernetes.helm(
      'upgrade',
      '--install',
      release,
      CHART,
      '--namespace',
      this.namespace,
      ...values,
      ...args,
    );
  }

  /** Runs the block on this page that installs the chart with this file, and resolves with its output. */
  async installAsDocumented(page: KubernetesPage, file: string, overrides: object): Promise<string> {
    const values = await this.#writeValues('documented', file, overrides);
    const commands = this.block(`--values ${file}`, page);
    return await this.runShell(commands.replace(/--values .*/, values.join(' ')));
  }

  /** Runs the only block in the guides that contains this text, and resolves with its output. */
  async runBlock(text: string, replace = (commands: string) => commands): Promise<string> {
    return await this.runShell(replace(this.block(text)));
  }

  /** Runs commands in the home directory, and resolves with their output. */
  async runShell(commands: string): Promise<string> {
    const env = {
      ...this.kubernetes.env,
      HOME: this.home,
      PATH: `${dirname(await helmBinary())}:${this.kubernetes.env.PATH}`,
    };
    try {
      return (await promisify(execFile)('sh', ['-ec', commands], { cwd: this.home, env })).stdout;
    } catch (cause) {
      throw new Error(`${cause}\n${fieldOf(cause, 'stdout')}`, { cause });
    }
  }

  /** Returns the only block in the guides that contains this text, for this namespace. */
  block(text: string, page?: KubernetesPage): string {
    return this.#forNamespace(documentedBlock(text, this.servers.name, page));
  }

  /** Returns the blocks under this heading of the recovery guide, for this namespace. */
  procedure(heading: string): readonly string[] {
    return documentedProcedure(heading, this.servers.name).map((block) => this.#forNamespace(block));
  }

  #forNamespace(block: string): string {
    return block.replace(/(?<= -n |namespaces=)\w+/g, this.namespace);
  }

  /** Writes the values to files, and returns the arguments for Helm. */
  async #writeValues(release: string, file: string, overrides: object): Promise<readonly string[]> {
    const layers = [documentedValues(this.servers.name).get(file), this.#settings(), overrides];
    const args = layers.map(async (values, index) => {
      const path = join(this.kubernetes.directory, `${this.namespace}-${release}-${index}.json`);
      await writeFile(path, JSON.stringify(values));
      return `--values=${path}`;
    });
    return await Promise.all(args);
  }

  #settings(): object {
    const s3 = { s3_endpoint: `http://${this.kubernetes.node}:9000`, s3_force_path_style: true };
    return {
      image: { repository: IMAGE },
      config: {
        aws_storage: { ...s3, s3_key_prefix: `vault/${this.namespace}` },
      },
      envFrom: [{ secretRef: { name: 's3' } }],
      networkPolicy: {
        egress: [
          {
            to: [{ ipBlock: { cidr: `${this.kubernetes.node}/32` } }],
            ports: [{ port: 9000, protocol: 'TCP' }],
          },
        ],
      },
    };
  }

  /** Creates the Secret with the token for the KMS, and returns the values that let the drill's server use it. */
  async prepareDrill(serverImage: string): Promise<object> {
    const { node } = this.kubernetes;
    await this.kubectl('create', 'secret', 'generic', 'kms', `--from-literal=token=${KMS_TOKEN}`);
    const ports = [9000, KMS_PORT].map((port) => ({ port, protocol: 'TCP' }));
    return {
      drill: {
        serverImage,
        serverProgram: this.servers.name === 'openbao' ? 'bao' : 'vault',
        seal: this.platform.seal.replace(/^ *token = .*\n/m, ''),
        extraSecretEnvironmentVars: [{ envName: 'VAULT_TOKEN', secretName: 'kms', secretKey: 'token' }],
      },
      config: { drill: { probe: [`${node}:5432`] } },
      networkPolicy: { egress: [{ to: [{ ipBlock: { cidr: `${node}/32` } }], ports }] },
    };
  }

  /** Waits for the job and resolves with its log. */
  async finish(job: string): Promise<string> {
    const { succeeded } = await until(`${job} to end`, async () => {
      const { status } = JSON.parse(await this.kubectl('get', job, '--output=json'));
      return (status.succeeded || status.failed) && status;
    });
    const text = await this.kubectl('logs', job, '--container=vault-snapshotd');
    expect(succeeded, text).toBe(1);
    return text;
  }

  /** Returns the name of the daemon's pod, as soon as it is ready and no other one is left. */
  async pod(): Promise<string> {
    const selector =
      '--selector=app.kubernetes.io/instance=vault-snapshotd,app.kubernetes.io/name=vault-snapshotd';
    return await until('the pod of the daemon', async () => {
      const { items } = JSON.parse(await this.kubectl('get', 'pods', selector, '--output=json')) as PodList;
      const [pod, ...others] = items;
      const isReady = pod?.status.conditions?.some(
        ({ type, status }) => type === 'Ready' && status === 'True',
      );
      return isReady && others.length === 0 && pod?.metadata.name;
    });
  }

  /** Returns the topics of all problems that the daemon reports. */
  async problems(): Promise<readonly string[]> {
    const path = `api/v1/namespaces/${this.namespace}/services/vault-snapshotd:9217/proxy/status`;
    const { clusters } = (await this.kubernetes.request('GET', path)).json as unknown as Status;
    return clusters.flatMap(({ problems }) => problems.map(({ topic }) => topic));
  }

  /** Returns the names of all snapshots in the bucket, oldest first. */
  async snapshots(): Promise<readonly string[]> {
    const client = adminClient(this.platform.store);
    const Prefix = `vault/${this.namespace}/raft_snapshot`;
    const { Contents = [] } = await client.send(new ListObjectsV2Command({ Bucket: BUCKET, Prefix }));
    client.destroy();
    return Contents.map(({ Key = '' }) => Key).sort();
  }

  /** Checks the manifest of the latest snapshot in the bucket against the key that the operator has saved. */
  async isLatestSigned(): Promise<boolean> {
    const client = adminClient(this.platform.store);
    const latest = (await this.snapshots()).at(-1) ?? expect.fail('no snapshot');
    const Key = `${dirname(latest)}/manifests/${basename(latest)}.json`;
    const { Body } = await client.send(new GetObjectCommand({ Bucket: BUCKET, Key }));
    const { signature = '', ...fields } = JSON.parse(await Body!.transformToString());
    client.destroy();
    const key = await readFile(join(this.home, 'vault-snapshotd-keys/signing-key'));
    return verify(null, Buffer.from(withSortedKeys(fields)), key, Buffer.from(signature, 'base64'));
  }

  async deleteOldestSnapshot(): Promise<void> {
    const client = adminClient(this.platform.store);
    const [Key] = await this.snapshots();
    await client.send(new DeleteObjectCommand({ Bucket: BUCKET, Key }));
    client.destroy();
  }

  /** Runs the only block in the guides that contains this text, in a terminal. Resolves with its output. */
  async follow(text: string, dialog: Dialog, replace = (command: string) => command): Promise<string> {
    return await this.runInTerminal(replace(this.block(text)), dialog);
  }

  /** Runs commands in a terminal, and resolves with their output. */
  async runInTerminal(commands: string, dialog: Dialog = []): Promise<string> {
    const terminal = new Terminal(
      ['env', `--chdir=${this.home}`, 'sh', '-ec', commands],
      this.kubernetes.env as Record<string, string>,
    );
    for (const [question, answer] of dialog) {
      await terminal.until(question);
      if (typeof answer === 'string') terminal.type(`${answer}\n`);
      else await answer();
    }
    expect(await terminal.ended, terminal.screen).toBe(0);
    return terminal.screen;
  }

  /** The dialog of `vault login`. */
  get login(): Dialog {
    return [['Token (will be hidden)', this.servers.rootToken]];
  }

  /** The dialog that enters the root token. */
  get token(): Dialog {
    return [HINT, ['Your Vault token: ', this.servers.rootToken]];
  }

  /** The dialog that enters enough unseal keys. */
  get keys(): Dialog {
    return this.servers.keys.slice(0, 2).map((key, index) => [`key ${index + 1} of 2`, key] as const);
  }

  /** Runs a command in the daemon's pod. */
  async run(...command: readonly string[]): Promise<string> {
    return await this.kubectl('exec', 'deploy/vault-snapshotd', '--', 'vault-snapshotd', ...command);
  }
}

/** Returns the values for the Vault chart that our chart has printed, merged as the guide says. */
export function serverValuesIn(notes: string): Partial<ServerChart> {
  const { server } = parse(/^server:\n(?: .*\n)+/m.exec(notes)?.[0] ?? '');
  return { ...server, volumes: [TLS_VOLUME, ...server.volumes] };
}

/** Serializes a manifest as docs/manifest.md describes it for signatures. */
function withSortedKeys(fields: object): string {
  return JSON.stringify(fields, (_key, value) => {
    if (typeof value !== 'object' || value === null || Array.isArray(value)) return value;
    return Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)));
  });
}
