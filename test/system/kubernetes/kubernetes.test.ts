// Follows docs/kubernetes.md in a real Kubernetes, with our chart and image, OpenBao or Vault pods, and
// MinIO. server-set.ts manages the server pods, and server-chart.ts has their resources.

import { execFile } from 'node:child_process';
import { mkdir, readFile, symlink, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { DeleteObjectCommand, ListObjectsV2Command } from '@aws-sdk/client-s3';
import { afterAll, beforeAll, expect } from 'vitest';
import { parse } from 'yaml';
import PACKAGE from '../../../package.json' with { type: 'json' };
import { freePorts } from '../../support/helpers/ports.ts';
import { sendRequest } from '../../support/helpers/send-request.ts';
import { itConcurrent, onTestFinished } from '../../support/helpers/test-end.ts';
import { until } from '../../support/helpers/wait.ts';
import { Terminal } from '../../support/program/terminal.ts';
import {
  documentedBlock,
  documentedHook,
  documentedValues,
} from '../../support/repository/kubernetes-guide.ts';
import { ROOT } from '../../support/repository/root.ts';
import { Kubernetes } from '../../support/servers/hosts/kubernetes.ts';
import { MINIO, OPENBAO, serverBinary, VAULT } from '../../support/servers/install/binaries.ts';
import { adminClient, makeBucket, type S3Server } from '../../support/servers/storage/s3-server.ts';
import { IMAGE, makeImage } from '../packaging/image.ts';
import { ServerSet } from './server-set.ts';

const CHART = join(ROOT, 'charts/vault-snapshotd');
const BUCKET = 'acme-vault-snapshots';
const ACCOUNT = { accessKeyId: 'test-access-key', secretAccessKey: 'test-secret-key' };
/** Enforces the restricted Pod Security Standard for all pods. */
const RESTRICTED = { 'pod-security.kubernetes.io/enforce': 'restricted' };

const SERVERS_TEMPLATE = `apiVersion: v1
kind: ConfigMap
metadata: { name: servers }
data: { version: {{ .Values.version }} }
{{- range .Values.extraObjects }}
---
{{ tpl (toYaml .) $ }}
{{- end }}
`;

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
  await kubernetes.loadImage(image);
}, 1_800_000);

afterAll(async () => {
  await store?.stop();
  await kubernetes?.end();
});

/** Returns the values for the Vault chart that our chart has printed. */
function serverValuesIn(notes: string): object {
  return (parse(/^server:\n(?: .*\n)+/m.exec(notes)?.[0] ?? '') as { readonly server: object }).server;
}

/** Starts a server with a transit key outside the pods, and returns the `seal` stanza for it. */
async function startKms(): Promise<string> {
  const [address, token] = [`${kubernetes.node}:8300`, 'token-of-a-test'];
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
  readonly servers: ServerSet;

  constructor(namespace: string, servers: ServerSet) {
    this.#namespace = namespace;
    this.servers = servers;
  }

  async kubectl(...args: readonly string[]): Promise<string> {
    return await kubernetes.kubectl('--namespace', this.#namespace, ...args);
  }

  /** Creates the namespace, with a Secret for the bucket. */
  async createNamespace(): Promise<void> {
    const metadata = { name: this.#namespace, labels: RESTRICTED };
    await kubernetes.apply([{ apiVersion: 'v1', kind: 'Namespace', metadata }]);
    const { accessKeyId: id, secretAccessKey: key } = ACCOUNT;
    await this.kubectl(
      'create',
      'secret',
      'generic',
      's3',
      `--from-literal=id=${id}`,
      `--from-literal=key=${key}`,
    );
  }

  /** Creates the namespace and the servers, and configures them as in docs/kubernetes.md. */
  async prepare(account = 'vault-snapshotd'): Promise<void> {
    const { servers } = this;
    await this.createNamespace();
    await servers.install();
    await servers.init();
    await servers.unseal();
    await this.#allowLogin(account);
    await servers.requestLeader('PUT', 'sys/mounts/secret', { type: 'kv', options: { version: '2' } });
    await this.writeSecret('right');
  }

  /** Runs the commands from the documentation, with another port for each namespace. */
  async #allowLogin(account: string): Promise<void> {
    const programs = join(kubernetes.directory, `bin-${this.#namespace}`);
    await mkdir(programs);
    await symlink(await serverBinary(this.#namespace === 'vault' ? VAULT : OPENBAO), join(programs, 'vault'));
    const [port] = await freePorts('127.0.0.1', 1);
    const script = documentedBlock('vault auth enable', this.#namespace)
      .replace('8200 &', `${port}:8200 &\nuntil vault status; do sleep 0.1; done`)
      .replace('export VAULT_ADDR=http://127.0.0.1:8200\n', '')
      .replace('vault login\n', '')
      .replace('names=vault-snapshotd', `names=${account}`);
    const { PATH } = kubernetes.env;
    const [VAULT_ADDR, VAULT_TOKEN] = [`http://127.0.0.1:${port}`, this.servers.rootToken];
    await promisify(execFile)('bash', ['-emc', script], {
      cwd: ROOT,
      env: { ...kubernetes.env, PATH: `${programs}:${PATH}`, VAULT_ADDR, VAULT_TOKEN },
    });
  }

  async allowSnapshots(): Promise<void> {
    const policy = await readFile(join(ROOT, 'docs/policy.hcl'), 'utf8');
    await this.servers.requestLeader('PUT', 'sys/policies/acl/vault-snapshotd', { policy });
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
    const files = [documentedValues().get(file), this.#settings(), overrides].map(async (values, index) => {
      const path = join(kubernetes.directory, `${this.#namespace}-${release}-${index}.json`);
      await writeFile(path, JSON.stringify(values));
      return ['--values', path];
    });
    const values = (await Promise.all(files)).flat();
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

  /**
   * Installs or upgrades a chart that has extra objects, like the charts of Vault and OpenBao, with the hook
   * from the documentation. Rejects if the hook fails.
   */
  async upgradeServers(version: string, ...args: readonly string[]): Promise<void> {
    const chart = join(kubernetes.directory, `servers-${this.#namespace}`);
    await mkdir(join(chart, 'templates'), { recursive: true });
    await writeFile(join(chart, 'Chart.yaml'), 'apiVersion: v2\nname: servers\nversion: 1.0.0\n');
    await writeFile(join(chart, 'templates/all.yaml'), SERVERS_TEMPLATE);
    const env = [
      { name: 'AWS_ACCESS_KEY_ID', value: ACCOUNT.accessKeyId },
      { name: 'AWS_SECRET_ACCESS_KEY', value: ACCOUNT.secretAccessKey },
    ];
    const values = documentedHook(`${IMAGE}:${PACKAGE.version}`, env);
    await writeFile(join(chart, 'values.yaml'), JSON.stringify(values));
    const command = ['upgrade', '--install', 'servers', chart, '--namespace', this.#namespace];
    await kubernetes.helm(...command, `--set=version=${version}`, ...args);
  }

  async serversVersion(): Promise<string> {
    return await this.kubectl('get', 'configmap', 'servers', '--output=jsonpath={.data.version}');
  }

  #settings(): object {
    const s3 = { s3_endpoint: `http://${kubernetes.node}:9000`, s3_force_path_style: true };
    const variable = (envName: string, secretKey: string) => ({ envName, secretName: 's3', secretKey });
    return {
      image: { repository: IMAGE },
      config: {
        addr: [`http://${this.#namespace}-active:8200`],
        aws_storage: { ...s3, s3_key_prefix: `vault/${this.#namespace}` },
      },
      extraSecretEnvironmentVars: [
        variable('AWS_ACCESS_KEY_ID', 'id'),
        variable('AWS_SECRET_ACCESS_KEY', 'key'),
      ],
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
    const selector = '--selector=app.kubernetes.io/instance=vault-snapshotd';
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

  async deleteOldestSnapshot(): Promise<void> {
    const client = adminClient(store);
    const [Key] = await this.snapshots();
    await client.send(new DeleteObjectCommand({ Bucket: BUCKET, Key }));
    client.destroy();
  }

  /**
   * Runs the only command in docs/kubernetes.md that contains this text, in a terminal. Resolves with its
   * output.
   */
  async recover(text: string, dialog: Dialog, replace = (command: string) => command): Promise<string> {
    const command = replace(documentedBlock(text, this.#namespace));
    const terminal = new Terminal(['sh', '-c', command], kubernetes.env as Record<string, string>);
    for (const [question, answer] of dialog) {
      await terminal.until(question);
      if (typeof answer === 'string') terminal.type(`${answer}\n`);
      else await answer();
    }
    expect(await terminal.ended, terminal.screen).toBe(0);
    return terminal.screen;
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
    const servers = new ServerSet(kubernetes, { name: 'openbao', image, replicas: 3 });
    const operator = new Operator('openbao', servers);
    await operator.prepare();
    const claim = { accessModes: ['ReadWriteOnce'], resources: { requests: { storage: '1Gi' } } };
    const metadata = { name: 'snapshots', namespace: 'openbao' };
    await kubernetes.apply([{ apiVersion: 'v1', kind: 'PersistentVolumeClaim', metadata, spec: claim }]);
    const daemon = {
      podLabels: { 'is-drained': 'yes' },
      config: { local_storage: { path: '/snapshots' } },
      extraVolumes: [{ name: 'snapshots', persistentVolumeClaim: { claimName: 'snapshots' } }],
      extraVolumeMounts: [{ name: 'snapshots', mountPath: '/snapshots' }],
    };
    await operator.install('vault-snapshotd', 'values.yaml', daemon, '--wait', '--timeout=180s');
    const isGood = async () => (await operator.run('status')).includes('2 destinations up to date');
    await until('the first snapshot', isGood);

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
    await install('--set=config.timezone=Mars');
    await until('the invalid configuration', async () =>
      (await operator.problems()).includes('configuration'),
    );
    await install('--set=config.timezone=Europe/Berlin');
    await until('the valid configuration', isGood);
    expect(await operator.pod()).toBe(pod);

    const drill = {
      drill: { serverImage: image, serverProgram: '/bin/bao' },
      config: { drill: { probe: [`${kubernetes.node}:5432`] } },
    };
    await operator.install('vault-drill', 'drill.yaml', drill);
    await operator.kubectl('create', 'job', '--from=cronjob/vault-drill-vault-snapshotd', 'first-drill');
    expect(await operator.finish('job/first-drill')).toContain('accepted, not opened');

    const { token, keys } = operator;
    const yes: Dialog = [['[y/N] ', 'y']];
    await servers.requestLeader('DELETE', 'secret/metadata/team/db');
    expect(await operator.readSecret()).toBeUndefined();
    await operator.recover('-- recover', [...token, ...keys, ...yes]);
    expect(await operator.readSecret()).toBe('right');

    expect(await operator.recover('-- drill', [HINT, ...keys])).toContain('restored and read');

    await operator.writeSecret('wrong');
    const { cluster_name: name } = (await servers.request(leader, 'GET', 'sys/seal-status')).json;
    const restore = (command: string) => command.replace(/-- recover .*/, '-- restore');
    const restored = await operator.recover('-- recover', [...token, ['to continue', String(name)]], restore);
    expect(restored).toMatch(/restart openbao-\d/);
    expect(await operator.readSecret()).toBe('right');

    // Nothing is left of a recovery: neither a pod nor a copy of the token or a key.
    expect(await operator.kubectl('get', 'pods', '--output=name')).not.toContain('recovery');
    const written = await operator.kubectl('get', 'secrets,configmaps', '--output=json');
    for (const secret of [servers.rootToken, Buffer.from(servers.rootToken).toString('base64')])
      expect(written).not.toContain(secret);

    await servers.destroy();
    await servers.install();
    await operator.recover('-- bootstrap', [['waiting for you to unseal it', () => servers.unseal()]]);
    expect(await operator.readSecret()).toBe('right');
  },
);

itConcurrent(
  'backs up Vault with a cron job and a sidecar, and bootstraps a new server with a random node ID',
  async () => {
    const image = 'hashicorp/vault:1.21';
    await kubernetes.addImage({ name: image, program: await serverBinary(VAULT) });
    const servers = new ServerSet(kubernetes, { name: 'vault', image, replicas: 1 });
    const operator = new Operator('vault', servers);
    await operator.prepare('vault-snapshotd,vault');

    await operator.install('vault-snapshotd', 'values.yaml', { mode: 'cronjob' });
    await operator.kubectl('create', 'job', '--from=cronjob/vault-snapshotd', 'first-snapshot');
    expect(await operator.finish('job/first-snapshot')).toContain('Successfully created aws snapshot');

    const account = { serviceAccount: { create: false, name: 'vault-snapshotd' } };
    const watch = { ...account, mode: 'watch' };
    await operator.install('watch', 'values.yaml', watch, '--wait', '--timeout=180s');
    const metrics = 'api/v1/namespaces/vault/services/watch-vault-snapshotd:9217/proxy/metrics';
    await until('the watcher to find the snapshot', async () =>
      /destination_snapshots\S+ 1$/m.test((await kubernetes.request('GET', metrics)).text),
    );

    // A hook takes a snapshot before each upgrade. If it fails, nothing is upgraded.
    await operator.upgradeServers('first');
    const before = await operator.snapshots();
    await operator.upgradeServers('second');
    expect(await operator.snapshots()).toHaveLength(before.length + 1);
    await servers.requestLeader('PUT', 'sys/policies/acl/vault-snapshotd', { policy: 'path "none" {}' });
    await expect(operator.upgradeServers('third')).rejects.toThrow('pre-upgrade');
    expect(await operator.serversVersion()).toBe('second');
    await operator.upgradeServers('third', '--no-hooks');
    expect(await operator.serversVersion()).toBe('third');
    await operator.allowSnapshots();

    // The chart's notes contain values for the Vault chart.
    const notes = await operator.install('sidecar', 'values.yaml', {
      mode: 'sidecar',
      config: { addr: null },
    });
    const server = serverValuesIn(notes);
    await servers.install(server);
    await operator.kubectl('delete', 'pod', 'vault-0');
    await servers.unseal();
    const status = ['exec', 'vault-0', '--container=vault-snapshotd', '--', 'vault-snapshotd', 'status'];
    await until('the sidecar to lead', async () => (await operator.kubectl(...status)).includes('all good'));

    await servers.destroy();
    await servers.install(server);
    await until('the sidecar', () => operator.kubectl(...status.slice(0, 5), 'version'));
    await operator.recover('vault-snapshotd bootstrap --keys', operator.keys);
    expect(await operator.readSecret()).toBe('right');
  },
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
      seal: await startKms(),
    });
    const operator = new Operator(namespace, servers);
    await operator.createNamespace();
    const install = (config: object) => {
      const peers = servers.pods.map((pod) => `http://${pod}.openbao-internal:8200`);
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
    await install({ addr: ['http://openbao-active:8200'], token: servers.rootToken });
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
);
