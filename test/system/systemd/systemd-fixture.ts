import { mkdir, writeFile } from 'node:fs/promises';
import { until } from '../../support/helpers/wait.ts';
import { BootedSystemd } from '../../support/servers/hosts/booted-systemd.ts';
import { removeVault, startVault } from '../../support/servers/vault/vault.ts';
import { type AppRole, appRole } from '../../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';
import { installSmallPackage } from '../packaging/small-packages.ts';

export const UNIT = 'vault-snapshotd';
const UNITS = [
  'vault-snapshotd.service',
  'vault-snapshotd-once.service',
  'vault-snapshotd-once.timer',
] as const;
export const UNIT_FILES = UNITS.map((unit) => `/usr/lib/systemd/system/${unit}`);

interface JournalLine {
  readonly PRIORITY: string;
  readonly MESSAGE: string;
}

/** A booted system with the package installed, and a Vault server. */
export class SystemdFixture {
  readonly system: BootedSystemd;
  readonly vault: VaultNode;
  readonly #role: AppRole;

  private constructor(system: BootedSystemd, vault: VaultNode, role: AppRole) {
    this.system = system;
    this.vault = vault;
    this.#role = role;
  }

  static async boot(): Promise<SystemdFixture> {
    const [system, vault] = await Promise.all([BootedSystemd.boot(process.execPath), startVault()]);
    const fixture = new SystemdFixture(system, vault, await appRole(vault));
    await fixture.#install();
    return fixture;
  }

  async end(): Promise<void> {
    await Promise.all([this.system.end(), removeVault(this.vault)]);
  }

  async #install(): Promise<void> {
    const { system } = this;
    await installSmallPackage(system);
    // The package has created this directory, which does not exist on hosts with OpenBao.
    await writeFile(system.path('/etc/vault.d/secret-id'), this.#role.secretId, { mode: 0o600 });
    // systemd keeps the exit status only of enabled units.
    await system.must('systemctl', 'enable', UNIT);
    await system.must('install', '-d', '-o', UNIT, '-m', '0700', '/srv/vault-snapshots');
  }

  /** Writes the configuration. `settings` override the defaults. */
  async configure(settings: Readonly<Record<string, unknown>> = {}): Promise<void> {
    const { roleId: role_id } = this.#role;
    const base = {
      addr: this.vault.address,
      role_id,
      secret_id: { credential: 'secret-id' },
      local_storage: { path: '/srv/vault-snapshots' },
    };
    await writeFile(
      this.system.path('/etc/vault.d/snapshot.json'),
      JSON.stringify({ ...base, ...settings }),
      { mode: 0o640 },
    );
    await this.system.must('chown', `root:${UNIT}`, '/etc/vault.d/snapshot.json');
  }

  /** Writes these lines to a drop-in file of the unit, and reloads systemd. */
  async dropIn(lines: readonly string[], unit = `${UNIT}.service`): Promise<void> {
    const directory = `/etc/systemd/system/${unit}.d`;
    await mkdir(this.system.path(directory), { recursive: true });
    await writeFile(this.system.path(`${directory}/test.conf`), `${lines.join('\n')}\n`);
    await this.system.must('systemctl', 'daemon-reload');
  }

  async property(name: string): Promise<string> {
    return (await this.system.must('systemctl', 'show', '--value', '--property', name, UNIT)).trim();
  }

  async untilProperty(name: string, value: RegExp): Promise<void> {
    await until(`${name} to be ${value}`, async () => value.test(await this.property(name)));
  }

  /**
   * Stops the unit, and deletes all snapshots and the state. Then it adds `lines` to the unit, and `settings`
   * to the configuration.
   */
  async prepare(
    lines: readonly string[] = [],
    settings: Readonly<Record<string, unknown>> = {},
  ): Promise<void> {
    await this.system.run('systemctl', 'stop', UNIT);
    await this.system.run('systemctl', 'reset-failed', UNIT);
    await this.system.must('sh', '-c', 'rm -rf /srv/vault-snapshots/* /var/lib/vault-snapshotd/*');
    await this.configure(settings);
    await this.dropIn(['[Service]', ...OPERATOR_LINES, ...lines]);
  }

  /** Starts the unit and waits for its first snapshot. */
  async startFresh(
    lines: readonly string[] = [],
    settings: Readonly<Record<string, unknown>> = {},
  ): Promise<void> {
    await this.prepare(lines, settings);
    await this.system.must('systemctl', 'start', UNIT);
    await this.untilSnapshot();
  }

  async untilSnapshot(): Promise<void> {
    const list = ['sh', '-c', 'ls /srv/vault-snapshots/manifests/*.json'] as const;
    await until('a snapshot', async () => (await this.system.run(...list)).code === 0);
  }

  /** Returns all log lines so far. */
  async journal(): Promise<readonly JournalLine[]> {
    await this.system.must('journalctl', '--sync');
    const text = await this.system.must('journalctl', '--unit', UNIT, '--output', 'json', '--no-pager');
    return text
      .split('\n')
      .filter((line) => line !== '')
      .map((line) => JSON.parse(line) as JournalLine);
  }
}

/** The lines that an operator adds to the unit for the secret_id and the destination. */
export const OPERATOR_LINES = [
  'LoadCredential=secret-id:/etc/vault.d/secret-id',
  'ReadWritePaths=/srv/vault-snapshots',
] as const;
