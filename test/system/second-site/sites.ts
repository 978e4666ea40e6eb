import { execFile } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { cp, mkdir, readFile, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { expect, onTestFinished } from 'vitest';
import { WebReceiver } from '../../support/fakes/web-receiver.ts';
import { Authority } from '../../support/helpers/certificates.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { sendRequest } from '../../support/helpers/send-request.ts';
import { until } from '../../support/helpers/wait.ts';
import { BootedSystemd, type ShellResult } from '../../support/servers/hosts/booted-systemd.ts';
import { OPENBAO, serverBinary } from '../../support/servers/install/binaries.ts';
import { bucketSettings, makeBucket } from '../../support/servers/storage/s3-server.ts';
import { sharedSeaweedfs } from '../../support/servers/storage/seaweedfs.ts';
import { removeVault, startVault } from '../../support/servers/vault/vault.ts';
import { newBucket } from '../../support/storage/buckets.ts';
import { installSmallPackage } from '../packaging/small-packages.ts';
// This import builds the program if it is out of date.
import '../../support/program/program.ts';
import { ROOT } from '../../support/repository/root.ts';
import { SiteNetwork } from './site-network.ts';

/** The name at which both sites reach the servers of the test. */
const OUTSIDE = 'outside.example.com';
const CA_FILE = '/etc/ssl/certs/ca-certificates.crt';

/** This unit starts and stops OpenBao like the one in OpenBao's packages. */
const UNIT = `[Unit]
StartLimitIntervalSec=60
StartLimitBurst=3
[Service]
Type=notify
User=openbao
ExecStart=/usr/bin/bao server -config=/etc/openbao/openbao.hcl
KillSignal=SIGINT
Restart=on-failure
RestartSec=5
TimeoutStopSec=30
[Install]
WantedBy=multi-user.target
`;

/** A booted Debian with OpenBao and the package of the daemon. */
export class SiteHost {
  readonly name: string;
  readonly ip: string;
  token = '';
  readonly system: BootedSystemd;

  constructor(name: string, ip: string, system: BootedSystemd) {
    this.name = name;
    this.ip = ip;
    this.system = system;
  }

  /** Runs commands as root, with the variables that the page asks for. */
  async sh(commands: string): Promise<ShellResult> {
    const address = `https://${this.name}.example.com:8200`;
    const env = [`BAO_ADDR=${address}`, `BAO_CACERT=${CA_FILE}`, `BAO_TOKEN=${this.token}`];
    return await this.system.run('env', ...env, 'sh', '-euc', commands);
  }

  /** Runs commands and returns their output. Fails the test if a command fails. */
  async must(commands: string): Promise<string> {
    const { code, stdout, stderr } = await this.sh(commands);
    expect(code, `${this.name}: ${commands}\n${stdout}${stderr}`).toBe(0);
    return stdout.trim();
  }

  /** Reads a path of the API. Waiting with this needs far less processor time than with the command line. */
  async read<Body>(path: string): Promise<Body> {
    const url = `https://${this.ip}:8200/v1/${path}`;
    const tls = { caFile: this.system.path(CA_FILE) };
    const { status, json, text } = await sendRequest({ method: 'GET', url, token: this.token, tls });
    expect(status, `${url}: ${text}`).toBe(200);
    return json as Body;
  }

  /** Repeats the commands until they succeed. */
  async waitFor(commands: string): Promise<string> {
    return await until(`${this.name}: ${commands}`, () => this.must(commands));
  }

  async write(path: string, text: string): Promise<void> {
    await mkdir(dirname(this.system.path(path)), { recursive: true });
    await writeFile(this.system.path(path), text);
  }
}

/** The lines that the page adds to the `storage "raft"` stanza. */
export interface RaftSettings {
  readonly everyNode: string;
  readonly nonVoter: string;
}

export interface Sites {
  readonly firstNetwork: SiteNetwork;
  /** The hosts at the first site. They form a cluster with `app/`, and their daemons run. */
  readonly voters: readonly [SiteHost, SiteHost, SiteHost];
  /** The host at the second site. It is configured, but nothing runs there yet. */
  readonly nonVoter: SiteHost;
  readonly ca: Buffer;
  readonly alerts: WebReceiver;
  /** Runs commands with the root token of the KMS. */
  runOnKms(commands: string): Promise<void>;
}

/** Starts two sites with auto-unseal and a shared bucket. Everything ends with the test. */
export async function startSites(raft: RaftSettings): Promise<Sites> {
  // Several checkouts can run this test at the same time.
  const subnet = randomInt(1, 255);
  const firstNetwork = await SiteNetwork.create(`10.214.${subnet}`, [1, 2, 3]);
  const secondNetwork = await SiteNetwork.create(`10.215.${subnet}`, [4]);
  await firstNetwork.linkTo(secondNetwork);
  const [kms, bucket, alerts, nonVoter, ...voters] = await Promise.all([
    startKms(),
    startBucket(),
    WebReceiver.start(),
    bootHost(secondNetwork, 4),
    bootHost(firstNetwork, 1),
    bootHost(firstNetwork, 2),
    bootHost(firstNetwork, 3),
  ]);
  for (const network of [firstNetwork, secondNetwork])
    for (const url of [kms.address, bucket.s3_endpoint, alerts.address]) await network.expose(url);

  const hosts = [...voters, nonVoter];
  const ca = await installCertificates(hosts);
  const names = hosts.map(({ ip, name }) => `${ip} ${name}.example.com\n`).join('');
  for (const host of voters) {
    await host.write('/etc/hosts', `${names}${firstNetwork.outsideIp} ${OUTSIDE}\n`);
    await configureOpenBao(host, raft.everyNode, kms.firstSeal);
  }
  await nonVoter.write('/etc/hosts', `${names}${secondNetwork.outsideIp} ${OUTSIDE}\n`);
  await configureOpenBao(nonVoter, `${raft.everyNode}\n${raft.nonVoter}`, kms.secondSeal);

  const { token, recoveryKey, login } = await initializeCluster(voters);
  for (const host of hosts) {
    host.token = token;
    await configureDaemon(host, { ...login, aws_storage: bucket, notify: { webhook: alerts.address } });
  }
  await prepareRecovery(nonVoter, kms.secondSeal, recoveryKey);
  await Promise.all(voters.map((host) => host.must('systemctl enable --now vault-snapshotd')));
  return { firstNetwork, voters, nonVoter, ca, alerts, runOnKms: kms.run };
}

/** Starts another OpenBao as the KMS, with one token for each site. */
async function startKms() {
  const binary = await serverBinary(OPENBAO);
  const kms = await startVault({ binary });
  onTestFinished(() => removeVault(kms));
  await kms.write('sys/mounts/transit', { type: 'transit' });
  await kms.write('transit/keys/unseal');
  const createSeal = async (policy: string) => {
    await kms.write(`sys/policies/acl/${policy}`, {
      policy: 'path "transit/*" { capabilities = ["update"] }',
    });
    const { stdout: token } = await kms.cli(['token', 'create', `-policy=${policy}`, '-field=token']);
    return `seal "transit" {
  address = "${kms.address}"
  token = "${token.trim()}"
  key_name = "unseal"
  mount_path = "transit/"
}`;
  };
  const cwd = await scratchDirectory();
  const env = { PATH: `${dirname(binary)}:/usr/bin:/bin`, BAO_ADDR: kms.address, BAO_TOKEN: kms.rootToken };
  return {
    address: kms.address,
    firstSeal: await createSeal('unseal-first-site'),
    secondSeal: await createSeal('unseal-second-site'),
    async run(commands: string): Promise<void> {
      await promisify(execFile)('sh', ['-euc', commands], { cwd, env });
    },
  };
}

async function startBucket() {
  const server = await sharedSeaweedfs();
  const bucket = newBucket();
  await makeBucket(server, bucket);
  return bucketSettings(server, bucket);
}

async function bootHost(network: SiteNetwork, number: number): Promise<SiteHost> {
  const system = await BootedSystemd.boot(process.execPath, { networkNamespace: network.namespacePath });
  onTestFinished(() => system.end());
  const host = new SiteHost(`bao-${number}`, `${network.prefix}.${number}`, system);
  await installSmallPackage(system);
  await cp(await serverBinary(OPENBAO), system.path('/usr/bin/bao'));
  await host.write('/usr/lib/systemd/system/openbao.service', UNIT);
  await host.must(`hostname ${host.name}; useradd --system --user-group openbao
    install -d -o openbao -g openbao -m 0700 /opt/openbao/data`);
  return host;
}

/** Gives each host a TLS certificate, and returns the certificate of the CA. */
async function installCertificates(hosts: readonly SiteHost[]): Promise<Buffer> {
  const authority = await Authority.create(await scratchDirectory());
  const names = hosts.flatMap(({ name, ip }) => [`DNS:${name}.example.com`, `IP:${ip}`]);
  const { certFile, keyFile } = await authority.issue('bao', { usage: 'server', names });
  const files = {
    [CA_FILE]: authority.caFile,
    '/etc/openbao/tls.crt': certFile,
    '/etc/openbao/tls.key': keyFile,
  };
  for (const host of hosts)
    for (const [path, source] of Object.entries(files))
      await host.write(path, await readFile(source, 'utf8'));
  return await readFile(authority.caFile);
}

async function configureOpenBao(host: SiteHost, raftSettings: string, seal: string): Promise<void> {
  const configuration = `storage "raft" {
  path = "/opt/openbao/data"
  node_id = "${host.name}"
${raftSettings}
}
listener "tcp" {
  address = "${host.ip}:8200"
  cluster_address = "${host.ip}:8201"
  tls_cert_file = "/etc/openbao/tls.crt"
  tls_key_file = "/etc/openbao/tls.key"
}
api_addr = "https://${host.name}.example.com:8200"
cluster_addr = "https://${host.name}.example.com:8201"
${seal.replace('127.0.0.1', OUTSIDE)}
`;
  await host.write('/etc/openbao/openbao.hcl', configuration);
}

/**
 * Initializes the cluster, and returns the root token, the recovery key, and the credentials of the daemon.
 */
async function initializeCluster([leader, ...standbys]: Sites['voters']) {
  await leader.must('systemctl enable --now openbao');
  const init = await leader.must('bao operator init -recovery-shares=1 -recovery-threshold=1 -format=json');
  const { root_token: token, recovery_keys_b64: recoveryKeys } = JSON.parse(init);
  leader.token = token;
  await leader.waitFor('bao secrets enable -path=app kv');
  await Promise.all(standbys.map((host) => host.must('systemctl enable --now openbao')));
  await cp(join(ROOT, 'docs/policy.hcl'), leader.system.path('/tmp/policy.hcl'));
  await leader.must(`bao secrets enable -path=secret -version=2 kv
    bao policy write vault-snapshotd /tmp/policy.hcl
    bao auth enable approle
    bao write auth/approle/role/vault-snapshotd token_policies=vault-snapshotd token_ttl=1h`);
  const login = {
    role_id: await leader.must('bao read -field=role_id auth/approle/role/vault-snapshotd/role-id'),
    secret_id: await leader.must(
      'bao write -force -field=secret_id auth/approle/role/vault-snapshotd/secret-id',
    ),
  };
  return { token: leader.token, recoveryKey: String(recoveryKeys[0]), login };
}

async function configureDaemon(host: SiteHost, settings: Readonly<Record<string, unknown>>): Promise<void> {
  const configuration = {
    addr: `https://${host.name}.example.com:8200`,
    tls: { ca_cert: CA_FILE },
    frequency: '10s',
    retain: 5,
    canary: { mount: 'secret', path: 'check_timestamp' },
    ...settings,
  };
  await host.write(
    '/etc/vault.d/snapshot.json',
    JSON.stringify(configuration).replaceAll('127.0.0.1', OUTSIDE),
  );
  await host.must('chgrp vault-snapshotd /etc/vault.d/snapshot.json; chmod 0640 /etc/vault.d/snapshot.json');
}

async function prepareRecovery(host: SiteHost, seal: string, recoveryKey: string): Promise<void> {
  const directory = '/etc/vault-snapshotd';
  const configuration = {
    base: '/etc/vault.d/snapshot.json',
    recovery: { shares: [{ file: `${directory}/recovery-key` }] },
    drill: { server: '/usr/bin/bao', seal_file: `${directory}/seal.hcl` },
  };
  await host.write(`${directory}/recovery.json`, JSON.stringify(configuration));
  await host.write(`${directory}/recovery-key`, recoveryKey);
  await host.write(`${directory}/seal.hcl`, seal.replace('127.0.0.1', OUTSIDE));
  await host.must(`cd ${directory}; chmod 0600 recovery.json recovery-key seal.hcl`);
}
