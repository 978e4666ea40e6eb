// Renders the Helm chart with a real `helm`, and checks the manifests. It needs no Kubernetes cluster.

import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { beforeAll, describe, expect, it } from 'vitest';
import { parse, parseAllDocuments } from 'yaml';
import { writeAndLoad } from '../../support/configuration/load-files.ts';
import { ROOT, readRepositoryFile } from '../../support/repository/root.ts';
import { helmBinary } from '../../support/servers/hosts/helm.ts';

const run = promisify(execFile);

const CHART = join(ROOT, 'charts/vault-snapshotd');
const MODES = ['deployment', 'cronjob', 'sidecar', 'watch', 'drill'] as const;
/**
 * The `addr` that the chart generates in each mode. With a list of URLs, the daemon finds the leader even if
 * it does not run on a Vault node.
 */
const ADDRESSES = {
  deployment: ['http://vault-active:8200'],
  cronjob: ['http://vault-active:8200'],
  sidecar: 'http://127.0.0.1:8200',
  watch: 'https://127.0.0.1:8200',
  drill: 'http://vault-active:8200',
};
/** These values are enough to render the chart in any mode. */
const REQUIRED_VALUES = [
  'image.repository=registry.test/vault-snapshotd',
  'drill.serverImage=hashicorp/vault:2.0',
  'networkPolicy.egress[0].ports[0].port=443',
  'config.aws_storage.s3_bucket=acme',
  'config.drill.probe={db:5432}',
];
const REQUIRED_ARGS = ['--set', REQUIRED_VALUES.join()];

interface Manifest {
  readonly kind: string;
  readonly metadata: { readonly name: string; readonly annotations?: Readonly<Record<string, string>> };
  readonly stringData?: Readonly<Record<string, string>>;
  readonly spec?: Readonly<Record<string, unknown>>;
  readonly rules?: readonly object[];
}

interface Pod {
  readonly volumes: readonly object[];
  readonly securityContext: Readonly<Record<string, unknown>>;
  readonly containers: readonly [
    { readonly args?: readonly string[]; readonly securityContext: object; readonly env?: readonly object[] },
  ];
}

describe('the Helm chart', () => {
  let helm: string;

  beforeAll(async () => {
    helm = await helmBinary();
  });

  async function render(mode: string, ...extraArgs: readonly string[]): Promise<readonly Manifest[]> {
    const { stdout } = await run(helm, [
      'template',
      'prod',
      CHART,
      '--set',
      `mode=${mode}`,
      ...REQUIRED_ARGS,
      ...extraArgs,
    ]);
    return parseAllDocuments(stdout).map((document) => document.toJS() as Manifest);
  }

  it('passes "helm lint --strict"', async () => {
    const { stdout } = await run(helm, ['lint', '--strict', CHART, ...REQUIRED_ARGS]);
    expect(stdout).toContain('1 chart(s) linted, 0 chart(s) failed');
  });

  it.each([
    {
      mode: 'deployment',
      kinds: ['Deployment', 'PersistentVolumeClaim', 'PodTemplate', 'Secret', 'Service', 'ServiceAccount'],
      args: [],
    },
    {
      mode: 'cronjob',
      kinds: ['CronJob', 'PersistentVolumeClaim', 'PodTemplate', 'Secret', 'ServiceAccount'],
      args: ['--once'],
    },
    {
      mode: 'watch',
      kinds: ['Deployment', 'PersistentVolumeClaim', 'Secret', 'Service', 'ServiceAccount'],
      args: ['watch'],
    },
    {
      mode: 'drill',
      kinds: ['CronJob', 'NetworkPolicy', 'NetworkPolicy', 'PodTemplate', 'Secret', 'ServiceAccount'],
      args: ['drill', '--scheduled'],
    },
  ])('meets the restricted Pod Security Standard in $mode mode', async ({ mode, kinds, args }) => {
    const manifests = await render(mode, '--no-hooks', '--set', 'extraEnvironmentVars.TZ=UTC');
    expect(manifests.map(({ kind }) => kind).sort()).toEqual(kinds);
    const { spec } = manifests.find(({ kind }) => ['Deployment', 'CronJob', 'Job'].includes(kind))!;
    // A CronJob wraps the pod's template in a job template.
    const job = (spec?.jobTemplate as { readonly spec: typeof spec } | undefined)?.spec ?? spec;
    const pod = (job?.template as { readonly spec: Pod }).spec;
    expect(pod.securityContext).toMatchObject({
      runAsNonRoot: true,
      runAsUser: 65532,
      seccompProfile: { type: 'RuntimeDefault' },
    });
    const [container] = pod.containers;
    expect(container.args ?? []).toEqual(args);
    expect(container.env).toContainEqual({ name: 'TZ', value: 'UTC' });
    expect(container.securityContext).toEqual({
      allowPrivilegeEscalation: false,
      readOnlyRootFilesystem: true,
      capabilities: { drop: ['ALL'] },
    });
  });

  it.each(MODES)('generates a valid configuration in %s mode', async (mode) => {
    const manifests = await render(
      mode,
      '--set',
      'config.aws_storage.s3_bucket=acme',
      '--set',
      'config.frequency=2h',
      '--set',
      'config.cluster.name=prod',
      '--set',
      'config.canary.mount=secret',
    );
    const text = manifests.find(({ kind }) => kind === 'Secret')?.stringData?.['snapshot.json'] ?? '';
    const takesSnapshots = ['deployment', 'cronjob', 'sidecar'].includes(mode);
    expect(await writeAndLoad(text)).toMatchObject({
      ignored: [],
      values: {
        addr: ADDRESSES[mode],
        vault_auth_method: takesSnapshots ? 'k8s' : undefined,
        cluster: { name: 'prod' },
        canary: { mount: 'secret' },
      },
      destinations: [{ schedule: { everyMs: 7_200_000 } }],
    });
  });

  async function renderConfiguration(...settings: readonly string[]): Promise<unknown> {
    const manifests = await render('deployment', ...settings.flatMap((setting) => ['--set', setting]));
    return JSON.parse(manifests.find(({ kind }) => kind === 'Secret')?.stringData?.['snapshot.json'] ?? '');
  }

  it('omits Kubernetes auth if another auth method is configured', async () => {
    const configuration = await renderConfiguration('config.k8s_auth_role=backup');
    expect(configuration).toEqual({
      addr: ['http://vault-active:8200'],
      aws_storage: { s3_bucket: 'acme' },
      drill: { probe: ['db:5432'] },
      k8s_auth_role: 'backup',
      listen: { address: '0.0.0.0:9217' },
    });
  });

  it.each([
    ['config.clusters_dir=/etc/clusters', { clusters_dir: '/etc/clusters' }],
    ['config.clusters.shop.addr={http://shop:8200}', { clusters: { shop: { addr: ['http://shop:8200'] } } }],
  ])('adds no URL and no auth method if several clusters are configured: %s', async (value, clusters) => {
    expect(await renderConfiguration(value)).toEqual({
      aws_storage: { s3_bucket: 'acme' },
      ...clusters,
      drill: { probe: ['db:5432'] },
      listen: { address: '0.0.0.0:9217' },
    });
  });

  it('isolates the recovery server, except from the Vault API and the destination, and configures probes for the isolation', async () => {
    const manifests = await render(
      'drill',
      '--set',
      'config.addr=https://openbao-active:8200,config.drill.probe={db:5432}',
    );
    const config = JSON.parse(
      manifests.find(({ kind }) => kind === 'Secret')?.stringData?.['recovery.json'] ?? '',
    );
    expect(config.drill).toEqual({
      server: 'http://127.0.0.1:8200',
      allow: ['openbao-active:8200'],
      probe: ['db:5432', 'openbao-active:8201'],
    });
    expect(manifests.find(({ metadata }) => metadata.name.endsWith('-recovery'))?.spec?.egress).toEqual([
      {
        ports: [
          { port: 53, protocol: 'UDP' },
          { port: 53, protocol: 'TCP' },
        ],
      },
      { to: [{ podSelector: { matchLabels: { component: 'server' } } }], ports: [{ port: 8200 }] },
      { ports: [{ port: 443 }] },
    ]);
  });

  it.each([
    {
      settings: [],
      volume: { persistentVolumeClaim: { claimName: 'prod-vault-snapshotd' } },
      claimPolicies: ['keep'],
    },
    {
      settings: ['persistence.existingClaim=state'],
      volume: { persistentVolumeClaim: { claimName: 'state' } },
      claimPolicies: [],
    },
    {
      settings: ['persistence.enabled=false', 'persistence.size=4Gi'],
      volume: { emptyDir: { sizeLimit: '4Gi' } },
      claimPolicies: [],
    },
  ])('keeps the state in $volume with the settings $settings', async ({
    settings,
    volume,
    claimPolicies,
  }) => {
    const manifests = await render('deployment', ...settings.flatMap((setting) => ['--set', setting]));
    const { spec } = manifests.find(({ kind }) => kind === 'Deployment')!;
    expect((spec?.template as { readonly spec: Pod }).spec.volumes[0]).toEqual({ name: 'state', ...volume });
    const policies = manifests
      .filter(({ kind }) => kind === 'PersistentVolumeClaim')
      .map(({ metadata }) => metadata.annotations?.['helm.sh/resource-policy']);
    expect(policies).toEqual(claimPolicies);
  });

  it('adds metrics, alerts and a network policy if they are enabled', async () => {
    const args = ['serviceMonitor', 'prometheusRule', 'networkPolicy'].flatMap((key) => [
      '--set',
      `${key}.enabled=true`,
    ]);
    const manifests = await render('deployment', ...args);
    const kinds = manifests.map(({ kind }) => kind);
    expect(kinds).toEqual(expect.arrayContaining(['ServiceMonitor', 'PrometheusRule', 'NetworkPolicy']));
    const rules = manifests.find(({ kind }) => kind === 'PrometheusRule')?.spec as {
      readonly groups: readonly [{ readonly rules: readonly object[] }];
    };
    expect(rules.groups[0].rules).toContainEqual(expect.objectContaining({ alert: 'VaultSnapshotOverdue' }));
  });

  it.each([
    { docsUrl: '', folder: '/usr/share/doc/vault-snapshotd/docs' },
    { docsUrl: 'https://git.example.com/backups/docs/', folder: 'https://git.example.com/backups/docs' },
  ])('links each alert rule to a guide in $folder', async ({ docsUrl, folder }) => {
    const settings = `prometheusRule.enabled=true,prometheusRule.docsUrl=${docsUrl}`;
    const manifests = JSON.stringify(await render('deployment', '--set', settings));
    const folders = [...manifests.matchAll(/"runbook_url":"([^"]*)\/[^"/]*"/g)].map(([, path]) => path);
    expect(new Set(folders)).toEqual(new Set([folder]));
  });

  it.each([
    { settings: 'mode=deployment,bootstrap.enabled=false', containers: undefined },
    { settings: 'mode=deployment,bootstrap.enabled=true', containers: ['bootstrap'] },
    { settings: 'mode=sidecar,bootstrap.enabled=false', containers: ['vault-snapshotd'] },
    { settings: 'mode=sidecar,bootstrap.enabled=true', containers: ['vault-snapshotd', 'bootstrap'] },
  ])('prints the containers $containers for the Vault chart with $settings', async ({
    settings,
    containers,
  }) => {
    const values = ['--set', `${settings},bootstrap.peers={http://vault-0:8200}`, ...REQUIRED_ARGS];
    const { stdout } = await run(helm, ['install', 'prod', CHART, '--dry-run=client', ...values]);
    const printed = parse(/^server:\n(?: .*\n)+/m.exec(stdout)?.[0] ?? '');
    expect(printed?.server.extraContainers.map(({ name }: { readonly name: string }) => name)).toEqual(
      containers,
    );
  });

  it('takes the bucket and the login from a Secret', async () => {
    const secret = { VAULT_SNAPSHOTD_AWS_STORAGE_S3_BUCKET: 'acme', VAULT_SNAPSHOTD_ROLE_ID: 'role' };
    const variables = Object.keys(secret).map((envName) => ({
      envName,
      secretName: 'backup',
      secretKey: envName,
    }));
    const { stdout } = await run(helm, [
      ...['template', 'prod', CHART, '--set', 'image.repository=registry.test/vault-snapshotd'],
      ...['--set-json', `extraSecretEnvironmentVars=${JSON.stringify(variables)}`],
      ...['--set-json', 'extraEnvironmentVars={"VAULT_SNAPSHOTD_RETAIN": {"daily": 7}}'],
    ]);
    const manifests = parseAllDocuments(stdout).map((document) => document.toJS() as Manifest);
    const { spec } = manifests.find(({ kind }) => kind === 'Deployment')!;
    const retain = { name: 'VAULT_SNAPSHOTD_RETAIN', value: '{"daily":7}' };
    expect((spec?.template as { readonly spec: Pod }).spec.containers[0].env).toEqual([
      retain,
      ...Object.keys(secret).map((name) => ({
        name,
        valueFrom: { secretKeyRef: { name: 'backup', key: name } },
      })),
    ]);

    const file = manifests.find(({ kind }) => kind === 'Secret')!.stringData!['snapshot.json']!;
    expect(await writeAndLoad(file, { env: { ...secret, [retain.name]: retain.value } })).toMatchObject({
      values: { vault_auth_method: undefined, role_id: expect.anything() },
      destinations: [{ settings: { s3_bucket: 'acme' }, retain: { daily: 7 } }],
      ignored: [],
    });
  });

  it("enables sys/raw in the server of a recovery, but not in the scheduled drill's", async () => {
    const manifests = await render('drill');
    const find = (wanted: string) => manifests.find(({ kind }) => kind === wanted);
    const serverConfigOf = (kind: string) => {
      const [, key = ''] = /"key":"([^"]+)","path":"server.hcl"/.exec(JSON.stringify(find(kind))) ?? [];
      return find('Secret')?.stringData?.[key] ?? expect.fail(`the ${kind} mounts no server.hcl`);
    };
    expect(serverConfigOf('PodTemplate')).toContain('raw_storage_endpoint = true');
    expect(serverConfigOf('CronJob')).toContain('raw_storage_endpoint = false');
  });

  it("gives the drill's server its own variables and mounts", async () => {
    const drill = {
      extraEnvironmentVars: { AWS_REGION: 'eu-central-1' },
      extraSecretEnvironmentVars: [{ envName: 'VAULT_TOKEN', secretName: 'kms', secretKey: 'token' }],
      envFrom: [{ secretRef: { name: 'kms' } }],
      extraVolumeMounts: [{ name: 'kms-ca', mountPath: '/run/secrets/kms' }],
    };
    const manifests = await render(
      'drill',
      ...Object.entries(drill).map(([key, value]) => `--set-json=drill.${key}=${JSON.stringify(value)}`),
      '--set=extraEnvironmentVars.TZ=UTC,envFrom[0].secretRef.name=s3',
    );
    const server = {
      env: expect.arrayContaining([
        { name: 'AWS_REGION', value: 'eu-central-1' },
        { name: 'VAULT_TOKEN', valueFrom: { secretKeyRef: { name: 'kms', key: 'token' } } },
      ]),
      envFrom: drill.envFrom,
      volumeMounts: expect.arrayContaining(drill.extraVolumeMounts),
    };
    const main = { env: [{ name: 'TZ', value: 'UTC' }], envFrom: [{ secretRef: { name: 's3' } }] };
    const template = { spec: { initContainers: [server], containers: [main] } };
    expect(manifests.find(({ kind }) => kind === 'PodTemplate')).toMatchObject({ template });
    expect(manifests.find(({ kind }) => kind === 'CronJob')?.spec).toMatchObject({
      jobTemplate: { spec: { template } },
    });
  });

  it('probes and scrapes with HTTPS if the daemon listens with TLS', async () => {
    const listen = '--set=config.listen.tls.cert=/cert,config.listen.tls.key=/key';
    const monitor = '--set=serviceMonitor.enabled=true,serviceMonitor.tlsConfig.serverName=backup';
    const manifests = await render('deployment', listen, monitor);
    const probe = { httpGet: { scheme: 'HTTPS' } };
    expect(manifests.find(({ kind }) => kind === 'Deployment')?.spec).toMatchObject({
      template: { spec: { containers: [{ livenessProbe: probe, readinessProbe: probe }] } },
    });
    expect(manifests.find(({ kind }) => kind === 'ServiceMonitor')?.spec).toMatchObject({
      endpoints: [{ scheme: 'https', tlsConfig: { serverName: 'backup' } }],
    });
  });

  it('pins the image and suspends the jobs', async () => {
    const digest = `sha256:${'0'.repeat(64)}`;
    const manifests = await render(
      'cronjob',
      `--set=image.tag=v1,image.digest=${digest},cronjob.suspend=true`,
    );
    const containers = [{ image: `registry.test/vault-snapshotd:v1@${digest}` }];
    expect(manifests.find(({ kind }) => kind === 'CronJob')?.spec).toMatchObject({
      suspend: true,
      jobTemplate: { spec: { template: { spec: { containers } } } },
    });
  });

  it.each([
    ['cronjob', 7_200, 'config.frequency=1h'],
    ['cronjob', 3_690, 'config.snapshot_timeout=90s'],
    ['cronjob', 3_690, 'config.snapshot_timeout=90000ms'],
    ['cronjob', 16_200, 'config.snapshot_timeout=3h30m'],
    ['cronjob', 1_256_400, 'config.snapshot_timeout=2w0.5d'],
    ['drill', 43_200, 'config.snapshot_timeout=90s'],
  ])('ends a job in %s mode after %i seconds with %s', async (mode, activeDeadlineSeconds, setting) => {
    const manifests = await render(mode, '--set', setting);
    expect(manifests.find(({ kind }) => kind === 'CronJob')?.spec).toMatchObject({
      jobTemplate: { spec: { activeDeadlineSeconds } },
    });
  });

  it.each(['deployment', 'drill'])('annotates every resource in %s mode', async (mode) => {
    const settings =
      'commonAnnotations.team=security,serviceMonitor.enabled=true,prometheusRule.enabled=true';
    for (const { kind, metadata } of await render(mode, '--set', settings))
      expect(metadata.annotations?.team, kind).toBe('security');
  });

  it.each(['drill', 'watch'])('does not apply the checks for a daemon in %s mode', async (mode) => {
    const hooks = (await render(mode)).filter(({ metadata }) => metadata.annotations?.['helm.sh/hook']);
    expect(hooks).toEqual([]);
  });

  it('lists every value in its README', () => {
    const values = parse(readRepositoryFile('charts/vault-snapshotd/values.yaml')) as object;
    const readme = readRepositoryFile('charts/vault-snapshotd/README.md');
    for (const [name, value] of Object.entries(values)) {
      const nested = typeof value === 'object' ? Object.keys(value).map((key) => `${name}.${key}`) : [];
      for (const key of nested.length > 0 ? nested : [name]) expect(readme).toContain(`\`${key}\``);
    }
  });

  it('rejects a configuration without a destination', async () => {
    const settings = 'image.repository=registry.test/vault-snapshotd,config.frequency=1h';
    const rendering = run(helm, ['template', 'prod', CHART, '--set', settings]);
    await expect(rendering).rejects.toThrow('config has no destination');
  });

  it.each([
    { args: ['--set', 'mode=daemon'], error: /mode/ },
    { args: ['--set', 'configs.addr=x'], error: /configs/ },
    { args: ['--set', 'image.repository='], error: /image\.repository is missing/ },
    { args: ['--set', 'replicas=2'], error: /replicas/ },
    { args: ['--set', 'config.aws_storge.s3_bucket=acme'], error: /invalid propertyName 'aws_storge'/ },
    { args: ['--set', 'config.aws_storage.s3_buckt=acme'], error: /invalid propertyName 's3_buckt'/ },
    { args: ['--set', 'config.retain.dayly=7'], error: /invalid propertyName 'dayly'/ },
    { args: ['--set', 'config.tls.cacert=/ca'], error: /invalid propertyName 'cacert'/ },
    { args: ['--set', 'image.digest=latest'], error: /digest/ },
    { args: ['--set', 'enabled=false'], error: /condition: vault-snapshotd\.enabled/ },
    { args: ['--set', 'bootstrap.enabled=true'], error: /bootstrap\.peers is missing/ },
    { args: ['--set', 'bootstrap.peers={vault-0:8200}'], error: /bootstrap.peers/ },
    {
      args: ['--set', 'mode=watch,bootstrap.enabled=true,bootstrap.peers={http://vault-0:8200}'],
      error: /bootstrap\.enabled needs a release that takes the snapshots/,
    },
    { args: ['--set', 'mode=drill,drill.serverImage='], error: /drill\.serverImage is missing/ },
    { args: ['--set', 'mode=drill', '--kube-version', '1.28.0'], error: /needs Kubernetes 1\.29/ },
    { args: ['--set', 'mode=drill,config.drill.probe='], error: /config\.drill\.probe is missing/ },
    { args: ['--set', 'mode=drill,networkPolicy.egress=null'], error: /networkPolicy\.egress is missing/ },
  ])('rejects $args', async ({ args, error }) => {
    await expect(run(helm, ['template', 'prod', CHART, ...REQUIRED_ARGS, ...args])).rejects.toThrow(error);
  });
});
