import { cp, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { stripVTControlCharacters } from 'node:util';
import { Authority } from '../../support/helpers/certificates.ts';
import { until } from '../../support/helpers/wait.ts';
import type { Block } from '../../support/repository/docs-blocks.ts';
import { BootedSystemd, type ShellResult } from '../../support/servers/hosts/booted-systemd.ts';
import { systemdRoot } from '../../support/servers/hosts/systemd-root.ts';
import { serverBinary, TESTED_SERVER } from '../../support/servers/install/binaries.ts';
import { removeVault, startVault } from '../../support/servers/vault/vault.ts';
import { appRole } from '../../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';
import { installSmallPackage, PACKAGES } from '../packaging/small-packages.ts';
// This import builds the program if it is out of date.
import '../../support/program/program.ts';
import type { Settings } from '../../support/fixtures/program-fixture.ts';

const UNIT = 'vault-snapshotd';
const CONFIG_FILE = '/etc/vault-snapshotd/snapshot.json';
const OLD_AGENTS = ['snapshot', 'vault-raft-snapshot-agent'];
/** Vault's address in the documentation. */
const DOCUMENTED_ADDRESS = '127.0.0.1:8200';

/** A booted Debian with the package installed, and a real Vault with TLS. */
export class GuideHost {
  readonly vault: VaultNode;
  readonly system: BootedSystemd;
  readonly #authority: Authority;
  readonly #directory: string;

  private constructor(vault: VaultNode, system: BootedSystemd, authority: Authority, directory: string) {
    this.vault = vault;
    this.system = system;
    this.#authority = authority;
    this.#directory = directory;
  }

  static async boot(): Promise<GuideHost> {
    await systemdRoot();
    const directory = await mkdtemp(join(tmpdir(), 'guides-'));
    const authority = await Authority.create(directory);
    const tls = {
      ...(await authority.issue('vault', { usage: 'server', names: ['IP:127.0.0.1'] })),
      caFile: authority.caFile,
    };
    const [vault, system] = await Promise.all([startVault({ tls }), BootedSystemd.boot(process.execPath)]);
    const host = new GuideHost(vault, system, authority, directory);
    await host.#install();
    return host;
  }

  async end(): Promise<void> {
    await Promise.all([this.system.end(), removeVault(this.vault)]);
    await rm(this.#directory, { recursive: true });
  }

  /** Restores the state after the installation: no configuration, no daemon, no snapshots. */
  async reset(): Promise<void> {
    const { vault } = this;
    for (const unit of [UNIT, ...OLD_AGENTS]) await this.system.run('systemctl', 'disable', '--now', unit);
    for (const unit of OLD_AGENTS)
      await rm(this.path(`/etc/systemd/system/${unit}.service`), { force: true });
    await this.must(
      'rm -rf /etc/vault.d /etc/vault-snapshotd/* /srv/* /var/lib/vault-snapshotd /var/backups/vault-snapshotd/* /etc/systemd/system/*.d /etc/consul.d /root/*',
    );
    await this.must(
      'systemctl daemon-reload; systemctl reset-failed; install -d -m 0750 -o vault -g vault /etc/vault.d; journalctl --rotate --vacuum-size=1 2>/dev/null',
    );
    await cp(this.#authority.caFile, this.path('/etc/vault.d/ca.pem'));
    await this.must(`cp ${PACKAGES}/*.deb /root`);
    for (const path of ['sys/policies/acl/vault-snapshotd', 'sys/auth/approle'])
      await vault.request('DELETE', path, undefined, vault.rootToken);
  }

  /**
   * Starts a daemon that uses AppRole, and waits for its first snapshot. `settings` are added to its
   * configuration.
   */
  async startDaemon(settings: Settings = {}): Promise<void> {
    const role = await appRole(this.vault);
    // The service cannot open Vault's directory, because its configuration is elsewhere.
    const tls = { ca_cert: '/etc/vault-snapshotd/ca.pem' };
    await this.must(`install -m 0644 /etc/vault.d/ca.pem ${tls.ca_cert}`);
    const config = {
      addr: this.vault.address,
      tls,
      role_id: role.roleId,
      secret_id: role.secretId,
      local_storage: { path: '/srv/vault-snapshots' },
      ...settings,
    };
    await this.write(CONFIG_FILE, `${JSON.stringify(config, null, 2)}\n`);
    await this.write(
      `/etc/systemd/system/${UNIT}.service.d/destination.conf`,
      '[Service]\nReadWritePaths=/srv/vault-snapshots\n',
    );
    await this.must(`chgrp ${UNIT} ${CONFIG_FILE} && chmod 0640 ${CONFIG_FILE}`);
    await this.must(
      `install -d -m 0700 -o ${UNIT} -g ${UNIT} /srv/vault-snapshots && systemctl daemon-reload && systemctl enable --now ${UNIT}`,
    );
    await until(
      'a first snapshot',
      async () => (await this.#sh('ls /srv/vault-snapshots/manifests/*.json')).code === 0,
    );
  }

  /** Starts an old agent with a unit of this name. */
  async startOldAgent(name: string, program = 'sleep infinity'): Promise<void> {
    // Like the real agent, it exits with 1 when it is stopped.
    await this.write(`/usr/local/bin/${name}`, `#!/bin/sh\ntrap 'exit 1' TERM\n${program}\n`);
    await this.write(
      `/etc/systemd/system/${name}.service`,
      `[Service]\nUser=vault\nExecStart=/usr/local/bin/${name}\n[Install]\nWantedBy=multi-user.target\n`,
    );
    await this.must(`chmod +x /usr/local/bin/${name}`);
    await this.must(`systemctl daemon-reload && systemctl enable --now ${name}`);
  }

  /** Calls `work` while the rpm is installed. Debian has no rpm, so this uses the one of the test host. */
  async withRpm(work: () => Promise<void>): Promise<void> {
    await this.system.rpm('--install', this.path(join(PACKAGES, '*.rpm')));
    await work();
    await this.system.rpm('--erase', UNIT);
  }

  async write(path: string, text: string): Promise<void> {
    await this.must(`mkdir -p "$(dirname ${path})"`);
    await writeFile(this.path(path), this.#withVaultAddress(text), { mode: 0o644 });
  }

  /** Runs the commands as root, with Vault's root token. Stops at the first error. */
  async type({ commands, when, columns }: Block): Promise<ShellResult> {
    if (when !== undefined) await until(when, async () => (await this.#sh(when)).code === 0);
    if (columns === undefined) return await this.#sh(commands);
    await this.write('/root/.typed.sh', `stty cols ${columns}\n${commands}\n`);
    const result = await this.#sh('script --quiet --return --command "sh -eu /root/.typed.sh" /dev/null');
    return { ...result, stdout: stripVTControlCharacters(result.stdout).replaceAll('\r', '') };
  }

  /** Runs the commands as root and returns their output. Rejects if a command fails. */
  async must(commands: string): Promise<string> {
    const { code, stdout, stderr } = await this.#sh(commands);
    if (code !== 0) throw new Error(`${commands}: ${code} ${stderr}${stdout}`);
    return stdout;
  }

  /** Returns where this file is on the test host. */
  path(absolute: string): string {
    return this.system.path(absolute);
  }

  async #sh(commands: string): Promise<ShellResult> {
    const { address, rootToken } = this.vault;
    const env = [
      'HOME=/root',
      `VAULT_ADDR=${address}`,
      'VAULT_CACERT=/etc/vault.d/ca.pem',
      `VAULT_TOKEN=${rootToken}`,
    ];
    return await this.system.run(
      'env',
      '--chdir=/root',
      ...env,
      'sh',
      '-euc',
      this.#withVaultAddress(commands),
    );
  }

  #withVaultAddress(text: string): string {
    return text.replaceAll(DOCUMENTED_ADDRESS, new URL(this.vault.address).host);
  }

  async #install(): Promise<void> {
    await installSmallPackage(this.system);
    await cp(await serverBinary(TESTED_SERVER), this.path('/usr/bin/vault'));
    await cp('/usr/bin/restic', this.path('/usr/bin/restic'));
    await this.must('useradd --system --no-create-home vault');
  }
}
