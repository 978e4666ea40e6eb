// Follows docs/kubernetes.md, chart.md and recover-kubernetes.md in a real Kubernetes, with our chart and image,
// OpenBao or Vault pods, and MinIO. server-set.ts manages the server pods, and server-chart.ts has their resources.

import { execFile } from 'node:child_process';
import { verify } from 'node:crypto';
import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { DeleteObjectCommand, GetObjectCommand, ListObjectsV2Command } from '@aws-sdk/client-s3';
import { afterAll, beforeAll, expect } from 'vitest';
import { parse } from 'yaml';
import { fieldOf } from '../../../src/base/fields.ts';
import type { ServerChild } from '../../support/helpers/child.ts';
import { sendRequest } from '../../support/helpers/send-request.ts';
import { itConcurrent, onTestFinished } from '../../support/helpers/test-end.ts';
import { until } from '../../support/helpers/wait.ts';
import { Terminal } from '../../support/program/terminal.ts';
import {
  documentedBlock,
  documentedValues,
  type KubernetesPage,
} from '../../support/repository/kubernetes-guide.ts';
import { ROOT } from '../../support/repository/root.ts';
import { helmBinary } from '../../support/servers/hosts/helm.ts';
import { Kubernetes } from '../../support/servers/hosts/kubernetes.ts';
import { MINIO, OPENBAO, serverBinary, VAULT, VAULT_2 } from '../../support/servers/install/binaries.ts';
import { adminClient, makeBucket, type S3Server } from '../../support/servers/storage/s3-server.ts';
import { IMAGE, makeImage } from '../packaging/image.ts';
import { type ServerChart, TLS_VOLUME } from './server-chart.ts';
import { ServerSet } from './server-set.ts';
import { startWebhook, webhookUrl } from './webhook.ts';

/** On a busy machine, the longest of these tests takes more than the usual ten minutes. */
const TIMEOUT_MS = 1_800_000;
const CHART = join(ROOT, 'charts/vault-snapshotd');
const BUCKET = 'acme-vault-snapshots';
const ACCOUNT = { accessKeyId: 'test-access-key', secretAccessKey: 'test-secret-key' };
/** Enforces the restricted Pod Security Standard for all pods. */
const RESTRICTED = { 'pod-security.kubernetes.io/enforce': 'restricted' };

/** The questions that a command asks in a terminal, each with what to type or do. */
type Dialog = readonly (readonly [question: string, answer: string | (() => Promise<unknown>)])[];

/**
 * "kubectl run" might hide the first question, and then suggests pressing enter. This step of a dialog does
 * so.
 */
const HINT = ['try pressing enter', ''] as const;

interface PodList {
  readonly items: readonly {
    readonly metadata: { readonly name: string };
    readonly status: { readonly conditions?: readonly { readonly type: string; readonly status: string }[] };
  }[];
}

interface Status {
  readonly clusters: readonly { readonly problems: readonly { readonly topic: string }[] }[];
}

let kubernetes: Kubernetes;
let store: S3Server;
let webhook: ServerChild;

beforeAll(async () => {
  const image = await makeImage();
  kubernetes = await Kubernetes.start();
  const endpoint = `http://${kubernetes.node}:9000`;
  const address = ['--address', `${kubernetes.node}:9000`, '--console-address', '127.0.0.1:9001'];
  const child = await kubernetes.serve(
    await serverBinary(MINIO),
    ['server', '--quiet', ...address, join(kubernetes.directory, 'minio')],
    { MINIO_ROOT_USER: ACCOUNT.accessKeyId, MINIO_ROOT_PASSWORD: ACCOUNT.secretAccessKey, MINIO_CI_CD: '1' },
  );
  store = { endpoint, ...ACCOUNT, child, stop: () => child.kill() };
  await until('a bucket', () => makeBucket(store, BUCKET).then(() => true));
  webhook = await startWebhook(kubernetes);
  await kubernetes.loadImage(image);
}, TIMEOUT_MS);

afterAll(async () => {
  await store?.stop();
  await webhook?.kill();
  await kubernetes?.end();
});

/** Returns the values for the Vault chart that our chart has printed, merged as the guide says. */
function serverValuesIn(notes: string): Partial<ServerChart> {
  const { server } = parse(/^server:\n(?: .*\n)+/m.exec(notes)?.[0] ?? '');
  return { ...server, volumes: [TLS_VOLUME, ...server.volumes] };
}

/** Runs commands in the clone of the repository, and resolves with their output. */
async function runShell(commands: string, home: string): Promise<string> {
  const env = {
    ...kubernetes.env,
    HOME: home,
    PATH: `${dirname(await helmBinary())}:${kubernetes.env.PATH}`,
  };
  try {
    return (await promisify(execFile)('sh', ['-ec', commands], { cwd: ROOT, env })).stdout;
  } catch (cause) {
    throw new Error(`${cause}\n${fieldOf(cause, 'stdout')}`, { cause });
  }
}

/** Serializes a manifest as docs/manifest.md describes it for signatures. */
function withSortedKeys(fields: object): string {
  return JSON.stringify(fields, (_key, value) => {
    if (typeof value !== 'object' || value === null || Array.isArray(value)) return value;
    return Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)));
  });
}

const KMS_TOKEN = 'token-of-a-test';

/** Starts a server with a transit key outside the pods, and returns the `seal` stanza for it. */
async function startKms(port: number): Promise<string> {
  const [address, token] = [`${kubernetes.node}:${port}`, KMS_TOKEN];
  const args = ['server', '-dev', `-dev-listen-address=${address}`, `-dev-root-token-id=${token}`];
  const child = await kubernetes.serve(await serverBinary(OPENBAO), args, {});
  onTestFinished(() => child.kill());
  const write = async (path: string, body: object) =>
    (await sendRequest({ method: 'PUT', url: `http://${address}/v1/${path}`, body, token })).status < 300;
  await until('the transit secrets engine', () => write('sys/mounts/transit', { type: 'transit' }));
  await until('the transit key', () => write('transit/keys/ours', {}));
  return `seal "transit" {
    address = "http://${address}"
    token = "${token}"
    disable_renewal = "true"
    key_name = "ours"
    mount_path = "transit/"
  }`;
}

/** Manages one namespace, like an operator. */
class Operator {
  readonly #namespace: string;
  /** The operator's home directory, which is outside the cluster. */
  readonly #home: string;
  readonly servers: ServerSet;

  constructor(namespace: string, servers: ServerSet) {
    this.#namespace = namespace;
    this.#home = join(kubernetes.directory, `home-${namespace}`);
    this.servers = servers;
  }

  async kubectl(...args: readonly string[]): Promise<string> {
    return await kubernetes.kubectl('--namespace', this.#namespace, ...args);
  }

  /** Creates the namespace, with the Secrets for TLS, the bucket, the signing key and the webhook. */
  async createNamespace(): Promise<void> {
    const metadata = { name: this.#namespace, labels: RESTRICTED };
    await kubernetes.apply([{ apiVersion: 'v1', kind: 'Namespace', metadata }]);
    await this.servers.createCertificate();
    const { accessKeyId: id, secretAccessKey: key } = ACCOUNT;
    const envFile = join(this.#home, 's3.env');
    await mkdir(this.#home);
    await writeFile(envFile, `AWS_ACCESS_KEY_ID=${id}\nAWS_SECRET_ACCESS_KEY=${key}\n`);
    await this.runBlock('s3.env', (commands) => commands.replace('s3.env', envFile));
    await this.runBlock('openssl genpkey', (commands) =>
      commands.replace(/^https:.*/m, webhookUrl(kubernetes)),
    );
  }

  /** Creates the namespace and the servers, and configures them as in docs/kubernetes.md. */
  async prepare(): Promise<void> {
    const { servers } = this;
    await this.createNamespace();
    await servers.install();
    await servers.init();
    await this.unsealAndJoin();
    await servers.leader();
    await this.follow('vault auth enable kubernetes', this.login);
    await this.writeSecret('right');
  }

  /** Unseals the first node, then joins and unseals the others. */
  async unsealAndJoin(): Promise<void> {
    const [first = '', ...others] = this.servers.pods;
    await this.servers.unseal([first]);
    for (const pod of others) {
      const inThisPod = (commands: string) => commands.replace(/exec \S+/, `exec ${pod}`);
      await this.servers.awaitStart(pod);
      await until(`${pod} to join`, () => this.runBlock('exec vault-1 -- sh', inThisPod));
      await this.servers.unseal([pod]);
    }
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
    return await kubernetes.helm(
      'upgrade',
      '--install',
      release,
      CHART,
      '--namespace',
      this.#namespace,
      ...values,
      ...args,
    );
  }

  /** Runs the block on this page that installs the chart with this file, and resolves with its output. */
  async installAsDocumented(page: KubernetesPage, file: string, overrides: object): Promise<string> {
    const values = await this.#writeValues('documented', file, overrides);
    const commands = this.#documentedBlock(`--values ${file}`, page);
    return await runShell(commands.replace(/--values .*/, values.join(' ')), this.#home);
  }

  /** Runs the only block in the guides that contains this text, and resolves with its output. */
  async runBlock(text: string, replace = (commands: string) => commands): Promise<string> {
    return await runShell(replace(this.#documentedBlock(text)), this.#home);
  }

  /** Returns the only block in the guides that contains this text, for this namespace. */
  #documentedBlock(text: string, page?: KubernetesPage): string {
    const block = documentedBlock(text, this.servers.name, page);
    return block.replace(/(?<= -n |namespaces=)\w+/g, this.#namespace);
  }

  /** Writes the values to files, and returns the arguments for Helm. */
  async #writeValues(release: string, file: string, overrides: object): Promise<readonly string[]> {
    const layers = [documentedValues(this.servers.name).get(file), this.#settings(), overrides];
    const args = layers.map(async (values, index) => {
      const path = join(kubernetes.directory, `${this.#namespace}-${release}-${index}.json`);
      await writeFile(path, JSON.stringify(values));
      return `--values=${path}`;
    });
    return await Promise.all(args);
  }

  #settings(): object {
    const s3 = { s3_endpoint: `http://${kubernetes.node}:9000`, s3_force_path_style: true };
    return {
      image: { repository: IMAGE },
      config: {
        aws_storage: { ...s3, s3_key_prefix: `vault/${this.#namespace}` },
      },
      envFrom: [{ secretRef: { name: 's3' } }],
      networkPolicy: {
        egress: [
          { to: [{ ipBlock: { cidr: `${kubernetes.node}/32` } }], ports: [{ port: 9000, protocol: 'TCP' }] },
        ],
      },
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
    const path = `api/v1/namespaces/${this.#namespace}/services/vault-snapshotd:9217/proxy/status`;
    const { clusters } = (await kubernetes.request('GET', path)).json as unknown as Status;
    return clusters.flatMap(({ problems }) => problems.map(({ topic }) => topic));
  }

  /** Returns the names of all snapshots in the bucket, oldest first. */
  async snapshots(): Promise<readonly string[]> {
    const client = adminClient(store);
    const Prefix = `vault/${this.#namespace}/raft_snapshot`;
    const { Contents = [] } = await client.send(new ListObjectsV2Command({ Bucket: BUCKET, Prefix }));
    client.destroy();
    return Contents.map(({ Key = '' }) => Key).sort();
  }

  /** Checks the manifest of the latest snapshot in the bucket against the key that the operator has saved. */
  async isLatestSigned(): Promise<boolean> {
    const client = adminClient(store);
    const latest = (await this.snapshots()).at(-1) ?? expect.fail('no snapshot');
    const Key = `${dirname(latest)}/manifests/${basename(latest)}.json`;
    const { Body } = await client.send(new GetObjectCommand({ Bucket: BUCKET, Key }));
    const { signature = '', ...fields } = JSON.parse(await Body!.transformToString());
    client.destroy();
    const key = await readFile(join(this.#home, 'vault-snapshotd-keys/signing-key'));
    return verify(null, Buffer.from(withSortedKeys(fields)), key, Buffer.from(signature, 'base64'));
  }

  async deleteOldestSnapshot(): Promise<void> {
    const client = adminClient(store);
    const [Key] = await this.snapshots();
    await client.send(new DeleteObjectCommand({ Bucket: BUCKET, Key }));
    client.destroy();
  }

  /** Runs the only block in the guides that contains this text, in a terminal. Resolves with its output. */
  async follow(text: string, dialog: Dialog, replace = (command: string) => command): Promise<string> {
    const command = replace(this.#documentedBlock(text));
    const terminal = new Terminal(
      ['env', `--chdir=${ROOT}`, 'sh', '-ec', command],
      kubernetes.env as Record<string, string>,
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

itConcurrent(
  'backs up an OpenBao cluster, then recovers a secret, restores the cluster and bootstraps a new one',
  async () => {
    const image = 'openbao/openbao:2.7.2';
    await kubernetes.addImage({ name: image, program: await serverBinary(OPENBAO) });
    const servers = new ServerSet(kubernetes, { name: 'openbao', image, replicas: 3, hasTls: true });
    const operator = new Operator('openbao', servers);
    await operator.prepare();
    const claim = { accessModes: ['ReadWriteOnce'], resources: { requests: { storage: '1Gi' } } };
    const metadata = { name: 'snapshots', namespace: 'openbao' };
    await kubernetes.apply([{ apiVersion: 'v1', kind: 'PersistentVolumeClaim', metadata, spec: claim }]);
    const documented = documentedValues().get('values.yaml') as Record<
      'extraVolumes' | 'extraVolumeMounts',
      readonly object[]
    >;
    const daemon = {
      podLabels: { 'is-drained': 'yes' },
      config: { local_storage: { path: '/snapshots' } },
      extraVolumes: [
        ...documented.extraVolumes,
        { name: 'snapshots', persistentVolumeClaim: { claimName: 'snapshots' } },
      ],
      extraVolumeMounts: [...documented.extraVolumeMounts, { name: 'snapshots', mountPath: '/snapshots' }],
    };
    const installed = await operator.installAsDocumented('docs/kubernetes.md', 'values.yaml', daemon);
    expect(installed).not.toContain('unencrypted');
    const isGood = async () => (await operator.run('status')).includes('2 destinations up to date');
    await until('the first snapshot', isGood);

    // The guide ends with a signed snapshot and an alert that has arrived.
    const checked = await operator.runBlock('--send-alert');
    expect(checked).toContain('all good');
    expect(checked).toMatch(/aws +intact/);
    expect(await operator.isLatestSigned()).toBe(true);
    expect(await webhook.readLog()).toContain('test alert');

    // Delete the leader's pod. New nodes only vote after ten seconds, and an election needs two votes.
    await servers.awaitVoters();
    const leader = await servers.leader();
    await operator.kubectl('delete', 'pod', leader);
    await until('another leader', async () => (await servers.leader()) !== leader);
    // The service needs a moment to find the new leader.
    const takeSnapshot = async () =>
      (await operator.run('snapshot').catch(() => '')).includes('/snapshots/raft_snapshot');
    await until('a snapshot from the new leader', takeSnapshot);
    await servers.unseal([leader]);

    // Whatever happens to its pod or volume, the daemon remembers a missing snapshot, and deletes none.
    await operator.deleteOldestSnapshot();
    await operator.run('snapshot').catch(() => undefined);
    const isMissing = async () => (await operator.problems()).join() === 'missing';
    await until('the alert', isMissing);
    const snapshots = await operator.snapshots();
    const install = (...args: readonly string[]) =>
      operator.install('vault-snapshotd', 'values.yaml', daemon, '--wait', '--timeout=180s', ...args);
    const moves = {
      drain: async () => {
        await kubernetes.kubectl('drain', 'node', '--pod-selector=is-drained=yes', '--delete-emptydir-data');
        await kubernetes.kubectl('uncordon', 'node');
      },
      rollout: () => operator.kubectl('rollout', 'restart', 'deployment/vault-snapshotd'),
      'new release without a volume': async () => {
        await kubernetes.helm('uninstall', 'vault-snapshotd', '--namespace', 'openbao', '--wait');
        await install('--set=persistence.enabled=false');
      },
      'former volume': () => install(),
    };
    for (const [name, move] of Object.entries(moves)) {
      const former = await operator.pod();
      await move();
      await until(`another pod after the ${name}`, async () => (await operator.pod()) !== former);
      await until(`the same alert after the ${name}`, isMissing);
      expect(await operator.snapshots(), name).toEqual(expect.arrayContaining([...snapshots]));
    }
    await operator.run('accept', 'missing', '--yes');
    await until('the end of the alert', isGood);

    // An invalid configuration is reported, and a valid one replaces it. Neither needs a new pod.
    const pod = await operator.pod();
    await expect(install('--set=config.timezone=Mars')).rejects.toThrow('post-upgrade');
    expect(await operator.kubectl('logs', 'vault-snapshotd-check')).toContain('timezone');
    await until('the invalid configuration', async () =>
      (await operator.problems()).includes('configuration'),
    );
    await install('--set=config.timezone=Europe/Berlin');
    await until('the valid configuration', isGood);
    expect(await operator.pod()).toBe(pod);

    expect(await operator.follow('snapshot --keep', [])).toContain('raft_snapshot');

    const drill = {
      drill: { serverImage: image, serverProgram: 'bao', seal: '' },
      extraSecretEnvironmentVars: [],
      config: { drill: { probe: [`${kubernetes.node}:5432`] } },
    };
    expect(await operator.installAsDocumented('docs/chart.md', 'drill.yaml', drill)).toContain(
      'accepted, not opened',
    );

    const { token, keys } = operator;
    const yes: Dialog = [['[y/N] ', 'y']];
    await servers.requestLeader('DELETE', 'secret/metadata/team/db');
    expect(await operator.readSecret()).toBeUndefined();
    await operator.follow('-- recover', [...token, ...keys, ...yes]);
    expect(await operator.readSecret()).toBe('right');

    // A pod is left over if kubectl loses its connection. That must not block the next recovery.
    const leaveBehind = (command: string) =>
      command.replace('-it --rm', '').replace(/-- recover .*/, '-- version');
    await operator.follow('-- recover', [], leaveBehind);
    await operator.kubectl(
      'wait',
      'pod/recovery',
      '--for=jsonpath={.status.phase}=Succeeded',
      '--timeout=180s',
    );
    const expectOomScore = async () => {
      const read = ['exec', 'recovery', '--container=server', '--', 'cat', '/proc/1/oom_score_adj'];
      expect(await operator.kubectl(...read)).toBe('1000\n');
    };
    const drilled = await operator.follow('-- drill', [HINT, ['', expectOomScore], ...keys]);
    expect(drilled).toContain('restored and read');

    await operator.writeSecret('wrong');
    const { cluster_name: name } = (await servers.request(leader, 'GET', 'sys/seal-status')).json;
    await operator.follow('-- restore', token);
    expect(await operator.readSecret()).toBe('wrong');
    const restore = (command: string) => command.replace(' --dry-run', '');
    const restored = await operator.follow('-- restore', [...token, ['to continue', String(name)]], restore);
    expect(restored).toMatch(/restart openbao-\d/);
    expect(await operator.readSecret()).toBe('right');

    // Nothing is left of a recovery: neither a pod nor a copy of the token or a key.
    expect(await operator.kubectl('get', 'pods', '--output=name')).not.toContain('recovery');
    const written = await operator.kubectl('get', 'secrets,configmaps', '--output=json');
    for (const secret of [servers.rootToken, Buffer.from(servers.rootToken).toString('base64')])
      expect(written).not.toContain(secret);

    // The daemon, its state and its signing key are lost together with the servers.
    await kubernetes.helm('uninstall', 'vault-snapshotd', '--namespace', 'openbao', '--wait');
    await operator.kubectl('delete', 'secret/vault-snapshotd-keys', 'persistentvolumeclaim/vault-snapshotd');
    await servers.destroy();
    await servers.install();
    await operator.installAsDocumented('docs/recover-kubernetes.md', 'values.yaml', daemon);
    const withoutTls = (command: string) => `${command.replace('https:', 'http:').trim()} || echo refused`;
    expect(await operator.follow('-- bootstrap', [], withoutTls)).toMatch(/^refused$/m);
    await operator.follow('-- bootstrap', [['waiting for you to unseal it', () => operator.unsealAndJoin()]]);
    expect(await operator.readSecret()).toBe('right');
    expect(await operator.runBlock('verify --all')).toMatch(/aws +intact/);
    expect(await operator.isLatestSigned()).toBe(true);
  },
  TIMEOUT_MS,
);

itConcurrent(
  'backs up Vault with a cron job and a sidecar, and bootstraps a new server with a random node ID',
  async () => {
    const image = 'hashicorp/vault:1.21';
    await kubernetes.addImage({ name: image, program: await serverBinary(VAULT) });
    const servers = new ServerSet(kubernetes, { name: 'vault', image, replicas: 1, hasTls: true });
    const operator = new Operator('vault', servers);
    await operator.prepare();

    // The schedule is suspended, because it would add a second snapshot at the top of the hour.
    await operator.install('vault-snapshotd', 'values.yaml', { mode: 'cronjob', cronjob: { suspend: true } });
    await operator.kubectl('create', 'job', '--from=cronjob/vault-snapshotd', 'first-snapshot');
    expect(await operator.finish('job/first-snapshot')).toContain('Successfully created aws snapshot');

    const account = { serviceAccount: { create: false, name: 'vault-snapshotd' } };
    const watch = { ...account, mode: 'watch' };
    await operator.install('watch', 'values.yaml', watch, '--wait', '--timeout=180s');
    const metrics = 'api/v1/namespaces/vault/services/watch-vault-snapshotd:9217/proxy/metrics';
    await until('the watcher to find the snapshot', async () =>
      /destination_snapshots\S+ 1$/m.test((await kubernetes.request('GET', metrics)).text),
    );

    // A job keeps its wrong image after the values are corrected, and blocks all later jobs until its deadline.
    const everyMinute = { mode: 'cronjob', cronjob: { schedule: '* * * * *' } };
    const install = (...args: readonly string[]) =>
      operator.install('vault-snapshotd', 'values.yaml', everyMinute, '--no-hooks', ...args);
    const readCronJob = (path: string) =>
      operator.kubectl('get', 'cronjob/vault-snapshotd', `--output=jsonpath={${path}}`);
    await install('--set=image.tag=wrong,image.pullPolicy=Never');
    const stuckJob = await until(
      'a scheduled job',
      async () => (await readCronJob('.status.active[*].name')) || false,
    );
    await install();
    await until('a blocked job', async () =>
      (await operator.kubectl('events', '--for=cronjob/vault-snapshotd')).includes('JobAlreadyActive'),
    );
    expect(await operator.snapshots()).toHaveLength(1);
    // Shorten the chart's deadline instead of waiting for two hours.
    const shorten = [
      { op: 'test', path: '/spec/activeDeadlineSeconds', value: 7_200 },
      { op: 'replace', path: '/spec/activeDeadlineSeconds', value: 1 },
    ];
    await operator.kubectl('patch', 'job', stuckJob, '--type=json', `--patch=${JSON.stringify(shorten)}`);
    await until('snapshots to resume', async () => (await operator.snapshots()).length > 1);
    await install('--set=cronjob.suspend=true');
    await until('the last job to end', async () => (await readCronJob('.status.active')) === '');

    // A release with another name has its own service account, which the role must allow.
    const hourly = { mode: 'cronjob', cronjob: { suspend: true }, persistence: { enabled: false } };
    await operator.install('hourly', 'values.yaml', { ...hourly, serviceAccount: { audience: 'vault' } });
    const test = () => kubernetes.helm('test', 'hourly', '--namespace=vault');
    await expect(test()).rejects.toThrow('hourly-vault-snapshotd-test');
    const refusal = await operator.kubectl('logs', 'hourly-vault-snapshotd-test');
    expect(refusal).toContain("allows this pod's service account");
    expect(refusal).not.toMatch(/secret_id|systemctl/);
    const role = { bound_service_account_names: 'hourly-vault-snapshotd,vault', audience: 'vault' };
    await servers.requestLeader('PUT', 'auth/kubernetes/role/vault-snapshotd', role);
    await test();

    // The chart's notes contain values for the Vault chart.
    const notes = await operator.install('sidecar', 'values.yaml', {
      mode: 'sidecar',
      serviceAccount: { audience: 'vault' },
      config: { addr: null },
    });
    await kubernetes.helm('test', 'sidecar', '--namespace=vault');
    const server = serverValuesIn(notes);
    await servers.install(server);
    await operator.kubectl('delete', 'pod', 'vault-0');
    await servers.unseal();
    const status = ['exec', 'vault-0', '--container=vault-snapshotd', '--', 'vault-snapshotd', 'status'];
    await until('the sidecar to lead', async () => (await operator.kubectl(...status)).includes('all good'));

    await servers.destroy();
    await servers.install(server);
    await until('the sidecar', () => operator.kubectl(...status.slice(0, 5), 'version'));
    await operator.follow('vault-snapshotd bootstrap --keys', operator.keys);
    expect(await operator.readSecret()).toBe('right');
  },
  TIMEOUT_MS,
);

itConcurrent(
  'reads the canary in the scheduled drill of Vault 2 with auto-unseal, after a cron job has taken the snapshot',
  async () => {
    const image = 'hashicorp/vault:2.0';
    await kubernetes.addImage({ name: image, program: await serverBinary(VAULT_2) });
    const [namespace, kmsPort] = ['drill', 8310];
    const seal = await startKms(kmsPort);
    const servers = new ServerSet(kubernetes, {
      name: 'vault',
      namespace,
      image,
      replicas: 1,
      hasTls: true,
      seal,
    });
    const operator = new Operator(namespace, servers);
    await operator.prepare();

    const installed = await operator.installAsDocumented('docs/chart.md', 'cronjob.yaml', {});
    expect(installed).toContain('Successfully created aws snapshot');

    await operator.follow('vault auth enable approle', operator.login);
    const beforeUpgrade = await operator.follow('before-upgrade', []);
    const [snapshotName] = /raft_snapshot-\d+\.snap/.exec(beforeUpgrade) ?? expect.fail(beforeUpgrade);

    await operator.kubectl('create', 'secret', 'generic', 'kms', `--from-literal=token=${KMS_TOKEN}`);
    const ports = [9000, kmsPort].map((port) => ({ port, protocol: 'TCP' }));
    const drilled = await operator.installAsDocumented('docs/chart.md', 'drill.yaml', {
      drill: {
        seal: seal.replace(/^ *token = .*\n/m, ''),
        extraSecretEnvironmentVars: [{ envName: 'VAULT_TOKEN', secretName: 'kms', secretKey: 'token' }],
      },
      config: { drill: { probe: [`${kubernetes.node}:5432`] } },
      networkPolicy: { egress: [{ to: [{ ipBlock: { cidr: `${kubernetes.node}/32` } }], ports }] },
    });
    expect(drilled).toContain(`restoring ${snapshotName}`);
    expect(drilled).toMatch(/"result":"restored and read".*"canary from /);
    expect(drilled).not.toMatch(/not checked|delete its data/);
  },
  TIMEOUT_MS,
);

itConcurrent(
  'bootstraps a lost cluster when its pods start, but not if only one pod has lost its volume',
  async () => {
    const image = 'openbao/openbao:auto-unseal';
    await kubernetes.addImage({ name: image, program: await serverBinary(OPENBAO) });
    const namespace = 'bootstrap';
    const servers = new ServerSet(kubernetes, {
      name: 'openbao',
      namespace,
      image,
      replicas: 3,
      hasTls: true,
      hasRetryJoin: true,
      seal: await startKms(8300),
    });
    const operator = new Operator(namespace, servers);
    await operator.createNamespace();
    const install = (config: object) => {
      const peers = servers.pods.map((pod) => `https://${pod}.openbao-internal:8200`);
      const values = {
        mode: 'cronjob',
        persistence: { enabled: false },
        bootstrap: { enabled: true, peers },
      };
      return operator.install('vault-snapshotd', 'values.yaml', { ...values, config });
    };
    const firstLog = () => operator.kubectl('logs', 'openbao-0', '--container=bootstrap');
    const untilLogged = (text: string) =>
      until(`"${text}" in the log`, async () => {
        expect(await firstLog()).toContain(text);
        return true;
      });
    const untilReady = () =>
      operator.kubectl('wait', '--for=condition=Ready', 'pod', ...servers.pods, '--timeout=180s');

    // In a new installation, the operator initializes the cluster as usual.
    const server = serverValuesIn(await install({}));
    await servers.install(server);
    await untilLogged('no snapshots found');
    await servers.init();
    await servers.requestLeader('PUT', 'sys/mounts/secret', { type: 'kv', options: { version: '2' } });
    await operator.writeSecret('right');
    await install({ token: servers.rootToken });
    await operator.kubectl('create', 'job', '--from=cronjob/vault-snapshotd', 'first-snapshot');
    await operator.finish('job/first-snapshot');

    await servers.destroy();
    await servers.install(server);
    await untilLogged('restored raft_snapshot');
    await untilReady();
    expect(await operator.readSecret()).toBe('right');
    const restarts =
      '--output=jsonpath={.items[*].status.containerStatuses[?(@.name=="bootstrap")].restartCount}';
    expect(await operator.kubectl('get', 'pods', '--selector=component=server', restarts)).toBe('0 0 0');

    // The lost cluster was less than a day old, so the guide says to restart all pods. That must not restore
    // it again.
    await operator.writeSecret('newer');
    await operator.kubectl('delete', 'pod', ...servers.pods);
    await untilLogged('nothing to do');
    await untilReady();
    expect(await operator.readSecret()).toBe('newer');

    // The first pod loses its volume, and gets the newer data from the others.
    await operator.kubectl('delete', 'persistentvolumeclaim', 'data-openbao-0', '--wait=false');
    await operator.kubectl('delete', 'pod', 'openbao-0');
    await untilLogged('is already initialized');
    await untilReady();
    expect(await firstLog()).not.toContain('restoring');
    expect(await operator.readSecret()).toBe('newer');
  },
  TIMEOUT_MS,
);
