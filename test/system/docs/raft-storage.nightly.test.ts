// Follows docs/raft-storage.md on a booted Debian, with real Vault and OpenBao servers that start on other
// storage.

import { readFileSync } from 'node:fs';
import { cp, mkdir, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { freePorts } from '../../support/helpers/ports.ts';
import { until } from '../../support/helpers/wait.ts';
import { type Block, blocksOf, missingLines } from '../../support/repository/docs-blocks.ts';
import { ROOT } from '../../support/repository/root.ts';
import { BootedSystemd, type ShellResult } from '../../support/servers/hosts/booted-systemd.ts';
import {
  OPENBAO,
  OPENBAO_2_6,
  type ServerSource,
  serverBinary,
  VAULT,
} from '../../support/servers/install/binaries.ts';

const PAGE = readFileSync(join(ROOT, 'docs/raft-storage.md'), 'utf8');
const [, onHost = '', inKubernetes = ''] = PAGE.split(/^## /m);
const [describeMove, copy, start, , peers] = blocksOf(onHost) as [Block, Block, Block, Block, Block];

const CONFIG = '/etc/vault.d/vault.hcl';
const UNIT = '[Service]\nUser=vault\nExecStart=/usr/bin/vault server -config=/etc/vault.d/vault.hcl\n';

/** Returns the first HCL block in this part of the page. */
function configurationIn(part: string): string {
  return /```hcl\n([\s\S]*?)```/.exec(part)?.[1]?.replaceAll(/^ {3}/gm, '') ?? '';
}

describe.each<readonly [string, ServerSource, ServerSource, string]>([
  ['Vault', VAULT, VAULT, 'file'],
  ['OpenBao', OPENBAO_2_6, OPENBAO_2_6, 'file'],
  // The new version does not start with the old storage.
  ['OpenBao after an upgrade', OPENBAO_2_6, OPENBAO, 'file'],
  ['OpenBao with PebbleDB', OPENBAO, OPENBAO, 'pebbledb'],
])('migrating to raft storage with %s', (_, oldServer, newServer, storage) => {
  let system: BootedSystemd;
  let port = 0;
  let clusterPort = 0;
  let key = '';
  let token = '';

  beforeAll(async () => {
    [port = 0, clusterPort = 0] = await freePorts('127.0.0.1', 2);
    system = await BootedSystemd.boot('/bin/false');
    await must('useradd --system vault');
    await write('/etc/systemd/system/vault.service', UNIT);
  });

  afterAll(() => system?.end());

  /** Replaces the storage and the addresses of the page with those of this test. */
  const adaptToTest = (text: string) =>
    text
      .replaceAll('"file"', `"${storage}"`)
      .replaceAll('127.0.0.1:8200', `127.0.0.1:${port}`)
      .replaceAll(/[\w.-]+:8201/g, `127.0.0.1:${clusterPort}`);

  async function sh(commands: string): Promise<ShellResult> {
    const address = `http://127.0.0.1:${port}`;
    const env = [
      `VAULT_ADDR=${address}`,
      `BAO_ADDR=${address}`,
      `VAULT_TOKEN=${token}`,
      `BAO_TOKEN=${token}`,
    ];
    return await system.run('env', '--chdir=/root', ...env, 'sh', '-euc', adaptToTest(commands));
  }

  async function must(commands: string): Promise<string> {
    const { code, stdout, stderr } = await sh(commands);
    expect(code, `${commands}\n${stdout}${stderr}`).toBe(0);
    return stdout;
  }

  async function write(path: string, text: string): Promise<void> {
    await mkdir(dirname(system.path(path)), { recursive: true });
    await writeFile(system.path(path), adaptToTest(text));
  }

  async function configure(storage: string): Promise<void> {
    const listener = 'address = "127.0.0.1:8200"\n  cluster_address = "127.0.0.1:8201"\n  tls_disable = true';
    await write(CONFIG, `listener "tcp" {\n  ${listener}\n}\n${storage}`);
  }

  async function unseal(): Promise<void> {
    await until('the server', async () => (await sh(`vault operator unseal ${key}`)).code === 0);
    await until('the leader', async () => (await sh('vault secrets list')).code === 0);
  }

  /** Starts a server with file storage and writes a secret. */
  async function startOldServer(): Promise<void> {
    await must('systemctl stop vault; rm -rf /opt/vault; install -d -o vault /opt/vault/data');
    await cp(await serverBinary(oldServer), system.path('/usr/bin/vault'));
    await configure('storage "file" {\n  path = "/opt/vault/data"\n}\ndisable_mlock = true\n');
    await must('systemctl start vault');
    const init = 'vault operator init -key-shares=1 -key-threshold=1 -format=json';
    const initOutput = await until('the server', async () => {
      const { code, stdout } = await sh(init);
      return code === 0 && stdout;
    });
    const credentials = JSON.parse(initOutput);
    key = credentials.unseal_keys_b64[0] ?? '';
    token = credentials.root_token;
    await unseal();
    await must('vault secrets enable -path=secret kv && vault kv put secret/db password=kept');

    if (oldServer === newServer) return;
    await cp(await serverBinary(newServer), system.path('/usr/bin/vault'));
    await must('systemctl restart vault');
    await until('the new version to exit', async () => (await sh('systemctl is-failed vault')).code === 0);
  }

  it('works as documented on a host', async () => {
    await startOldServer();
    await must(describeMove.commands);
    await must(copy.commands);
    await configure(configurationIn(onHost));
    await must(start.commands);
    await unseal();
    expect(missingLines(peers.shown, await must(peers.commands))).toEqual([]);
    expect(await must('vault kv get -field=password secret/db')).toBe('kept');
    await must('vault operator raft snapshot save /root/snapshot');
  });

  it('works in the same directory, as in Kubernetes', async () => {
    await startOldServer();
    await write(
      '/root/migrate.hcl',
      configurationIn(inKubernetes).replaceAll('/vault/data', '/opt/vault/data'),
    );
    // A pod has to run during the copy. PebbleDB does not allow that, and OpenBao 2.7 has no file storage.
    const isRunning = storage === 'file' && oldServer === newServer;
    await must(isRunning ? 'vault operator seal' : 'systemctl stop vault');
    await must('vault operator migrate -config migrate.hcl; chown -R vault: /opt/vault');
    await configure(configurationIn(onHost).replace('/opt/vault/raft', '/opt/vault/data'));
    await must('systemctl restart vault');
    await unseal();
    expect(await must('vault kv get -field=password secret/db')).toBe('kept');
    await must('vault operator raft snapshot save /root/snapshot');
  });
});
