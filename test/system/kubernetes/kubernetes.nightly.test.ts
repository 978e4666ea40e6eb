// Follows docs/kubernetes.md and chart.md in a real Kubernetes, with our chart and image, OpenBao or Vault pods, and
// MinIO. server-set.ts manages the server pods, and server-chart.ts has their resources.

import { afterAll, beforeAll, expect } from 'vitest';
import { itConcurrent } from '../../support/helpers/test-end.ts';
import { until } from '../../support/helpers/wait.ts';
import { documentedValues } from '../../support/repository/kubernetes-guide.ts';
import type { Kubernetes } from '../../support/servers/hosts/kubernetes.ts';
import { OPENBAO, serverBinary, VAULT, VAULT_2 } from '../../support/servers/install/binaries.ts';
import { HINT, Operator, serverValuesIn } from './operator.ts';
import { type Platform, startPlatform } from './platform.ts';
import { ServerSet } from './server-set.ts';

/** On a busy machine, the longest of these tests takes more than the usual ten minutes. */
const TIMEOUT_MS = 1_800_000;

let platform: Platform;
let kubernetes: Kubernetes;

beforeAll(async () => {
  platform = await startPlatform();
  ({ kubernetes } = platform);
}, TIMEOUT_MS);

afterAll(() => platform?.stop());

itConcurrent(
  'backs up an OpenBao cluster, survives the loss of its pod, and drills with unseal keys',
  async () => {
    const image = 'openbao/openbao:2.7.2';
    await kubernetes.addImage({ name: image, program: await serverBinary(OPENBAO) });
    const servers = new ServerSet(kubernetes, { name: 'openbao', image, replicas: 3, hasTls: true });
    const operator = new Operator(platform, 'openbao', servers);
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
    expect(await platform.webhook.readLog()).toContain('test alert');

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
    const drilled = await operator.follow('-- drill', [HINT, ['', expectOomScore], ...operator.keys]);
    expect(drilled).toContain('restored and read');
  },
  TIMEOUT_MS,
);

itConcurrent(
  'backs up Vault with a cron job and a sidecar, and bootstraps a new server with a random node ID',
  async () => {
    const image = 'hashicorp/vault:1.21';
    await kubernetes.addImage({ name: image, program: await serverBinary(VAULT) });
    const servers = new ServerSet(kubernetes, { name: 'vault', image, replicas: 1, hasTls: true });
    const operator = new Operator(platform, 'vault', servers);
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
  "lets Vault's next pod become ready after the release of its sidecar is uninstalled",
  async () => {
    const image = 'hashicorp/vault:sidecar';
    await kubernetes.addImage({ name: image, program: await serverBinary(VAULT) });
    const namespace = 'uninstall';
    const servers = new ServerSet(kubernetes, { name: 'vault', namespace, image, replicas: 1, hasTls: true });
    const operator = new Operator(platform, namespace, servers);
    await operator.prepare();
    const role = { bound_service_account_names: 'vault' };
    await servers.requestLeader('PUT', 'auth/kubernetes/role/vault-snapshotd', role);
    const sidecar = { mode: 'sidecar', config: { addr: null } };
    await servers.install(serverValuesIn(await operator.install('vault-snapshotd', 'values.yaml', sidecar)));
    const replacePod = async () => {
      await operator.kubectl('delete', 'pod', 'vault-0');
      await servers.unseal();
    };

    // A container that keeps exiting is ready for a moment, too, so first make sure that the sidecar works.
    await kubernetes.helm('uninstall', 'vault-snapshotd', '--namespace', namespace, '--wait');
    await replacePod();
    await until('a snapshot from the sidecar', async () => (await operator.snapshots()).length > 0);
    await operator.kubectl('wait', 'pod/vault-0', '--for=condition=Ready', '--timeout=180s');

    // Without the Secret that Helm has kept, Vault still starts, but its pod is not ready, as the guide warns.
    await operator.kubectl('delete', 'secret', 'vault-snapshotd');
    await replacePod();
    expect(await operator.readSecret()).toBe('right');
    const readiness = '--output=jsonpath={range .status.containerStatuses[*]}{.name}={.ready} {end}';
    await until('only the sidecar to be unready', async () =>
      (await operator.kubectl('get', 'pod/vault-0', readiness)).includes('vault=true vault-snapshotd=false'),
    );
  },
  TIMEOUT_MS,
);

itConcurrent(
  'reads the canary in the scheduled drill of Vault 2 with auto-unseal, after a cron job has taken the snapshot',
  async () => {
    const image = 'hashicorp/vault:2.0';
    await kubernetes.addImage({ name: image, program: await serverBinary(VAULT_2) });
    const namespace = 'drill';
    const servers = new ServerSet(kubernetes, {
      name: 'vault',
      namespace,
      image,
      replicas: 1,
      hasTls: true,
      seal: platform.seal,
    });
    const operator = new Operator(platform, namespace, servers);
    await operator.prepare();

    const installed = await operator.installAsDocumented('docs/chart.md', 'cronjob.yaml', {});
    expect(installed).toContain('Successfully created aws snapshot');

    await operator.follow('vault auth enable approle', operator.login);
    const beforeUpgrade = await operator.follow('before-upgrade', []);
    const [snapshotName] = /raft_snapshot-\d+\.snap/.exec(beforeUpgrade) ?? expect.fail(beforeUpgrade);

    const drill = await operator.prepareDrill(image);
    const drilled = await operator.installAsDocumented('docs/chart.md', 'drill.yaml', drill);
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
      seal: platform.seal,
    });
    const operator = new Operator(platform, namespace, servers);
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
    await operator.runBlock('for name in');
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
