import { cp, mkdtemp, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished } from 'vitest';
import { Authority } from '../helpers/certificates.ts';
import { freePorts } from '../helpers/ports.ts';
import { until } from '../helpers/wait.ts';
import { BootedSystemd, type ShellResult } from '../servers/hosts/booted-systemd.ts';
import { type ServerSource, serverBinary } from '../servers/install/binaries.ts';

const UNIT = `[Service]
Type=notify
User=vault
ExecStart=/usr/bin/vault server -config=/etc/vault.d/vault.hcl
[Install]
WantedBy=multi-user.target
`;

/** A node on its own host, as in the documentation. */
export interface HostedNode {
  readonly system: BootedSystemd;
  readonly address: string;
  /** Runs commands from the documentation as root, with the unseal key and the root token. */
  sh(commands: string): Promise<ShellResult>;
  /** Runs commands like `sh`, but fails the test if one of them fails. Returns the output. */
  must(commands: string): Promise<string>;
}

export interface HostedCluster {
  readonly nodes: readonly [HostedNode, HostedNode, HostedNode];
  /** The only unseal key. */
  readonly key: string;
  untilVoters(count: number): Promise<unknown>;
  /** Boots another host for the node with this number, from 1 to 3. Its Vault is empty, and is not started. */
  bootHost(number: number): Promise<HostedNode>;
}

/** Starts three nodes and initializes the second one. The other two join with the commands in `addNode`. */
export async function startHostedCluster(server: ServerSource, addNode: string): Promise<HostedCluster> {
  const [port, clusterPort] = await freePorts('127.0.0.2', 2);
  const numbers = [1, 2, 3];
  const nameOf = (number: number) => `vault-${number}.example.com`;
  const authority = await Authority.create(await mkdtemp(join(tmpdir(), 'quorum-')));
  const tls = await authority.issue('vault', {
    usage: 'server',
    names: numbers.map((nodeNumber) => `DNS:${nameOf(nodeNumber)}`),
  });
  let key = '';
  let token = '';

  const bootHost = async (number: number) => {
    const system = await BootedSystemd.boot(process.execPath);
    onTestFinished(() => system.end());
    /** Replaces the usual ports with those of this test, and adds the key to `vault operator unseal`. */
    const adaptToTest = (text: string) =>
      text
        .replaceAll(':8200', `:${port}`)
        .replaceAll(':8201', `:${clusterPort}`)
        .replaceAll('vault operator unseal', `vault operator unseal ${key}`);
    const sh = async (commands: string) => {
      const address = `https://${nameOf(number)}:${port}`;
      const env = ['ADDR', 'CACERT', 'TOKEN'].flatMap((name, index) =>
        ['VAULT', 'BAO'].map(
          (program) => `${program}_${name}=${[address, '/etc/vault.d/ca.pem', token][index]}`,
        ),
      );
      return await system.run('env', ...env, 'sh', '-euc', adaptToTest(commands));
    };
    const must = async (commands: string) => {
      const { code, stdout, stderr } = await sh(commands);
      expect(code, `${nameOf(number)}: ${commands}\n${stdout}${stderr}`).toBe(0);
      return stdout.trim();
    };
    const write = (path: string, text: string) => writeFile(system.path(path), adaptToTest(text));
    await must('useradd --system vault; mkdir -p /etc/vault.d; install -d -o vault -m 0700 /opt/vault/data');
    await cp(await serverBinary(server), system.path('/usr/bin/vault'));
    await cp(authority.caFile, system.path('/etc/vault.d/ca.pem'));
    await cp(tls.certFile, system.path('/etc/vault.d/tls.crt'));
    await cp(tls.keyFile, system.path('/etc/vault.d/tls.key'));
    await must('chown vault /etc/vault.d/tls.key');
    await must('install -D -m 0644 /etc/vault.d/ca.pem /etc/ssl/vault-ca.pem');
    await write(
      '/etc/hosts',
      numbers.map((nodeNumber) => `127.0.0.${nodeNumber + 1} ${nameOf(nodeNumber)}\n`).join(''),
    );
    await write('/etc/systemd/system/vault.service', UNIT);
    await write(
      '/etc/vault.d/vault.hcl',
      `storage "raft" {
  path = "/opt/vault/data"
  node_id = "vault-${number}"
}
listener "tcp" {
  address = "127.0.0.${number + 1}:8200"
  cluster_address = "127.0.0.${number + 1}:8201"
  tls_cert_file = "/etc/vault.d/tls.crt"
  tls_key_file = "/etc/vault.d/tls.key"
}
api_addr = "https://${nameOf(number)}:8200"
cluster_addr = "https://${nameOf(number)}:8201"
disable_mlock = true
`,
    );
    return { system, address: `https://${nameOf(number)}:${port}`, sh, must };
  };
  const nodes = await Promise.all([bootHost(1), bootHost(2), bootHost(3)]);
  await Promise.all(nodes.map(({ must }) => must('systemctl start vault')));
  const [first, second, third] = nodes;
  const hasVoters = (count: number) =>
    until(`${count} voters`, async () => {
      const { stdout } = await second.sh('vault operator raft list-peers');
      return stdout.match(/ true\b/g)?.length === count;
    });

  const init = await second.must('vault operator init -key-shares=1 -key-threshold=1 -format=json');
  ({
    unseal_keys_b64: [key = ''],
    root_token: token,
  } = JSON.parse(init));
  await second.must('vault operator unseal');
  for (const node of [first, third]) await node.must(addNode);
  await hasVoters(3);
  return { nodes, key, untilVoters: hasVoters, bootHost };
}
