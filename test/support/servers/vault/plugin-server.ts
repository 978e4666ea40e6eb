import { execFile } from 'node:child_process';
import { createHash } from 'node:crypto';
import { copyFile, mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { ResticKey } from '../../../../plugins/restic/keys.ts';
import { bundlePlugin } from '../../../../scripts/bundle/bundle.ts';
import { scratchDirectory } from '../../helpers/scratch.ts';
import { removeVault, startVault } from './vault.ts';
import type { VaultNode } from './vault-node.ts';

export const PLUGIN = 'vault-database-plugin-restic';
/** The password of each new repository. */
export const INITIAL_PASSWORD = 'of-the-repository';

/** What `vault read database/creds/ROLE` shows. */
export interface Credentials {
  readonly leaseId: string;
  readonly username: string;
  readonly password: string;
}

/** A Vault server on which our database plugin for restic is registered. */
export class PluginServer {
  readonly vault: VaultNode;
  readonly directory: string;

  private constructor(vault: VaultNode, directory: string) {
    this.vault = vault;
    this.directory = directory;
  }

  /**
   * Starts the server. The directory `programs` comes first in its PATH. `plugin` is the path of the plugin's
   * executable. Without it, the plugin is built as a script. `binary` is the path of the server's.
   */
  static async start({
    programs = '/usr/bin',
    plugin,
    ...server
  }: {
    readonly programs?: string;
    readonly plugin?: string;
    readonly binary?: string;
  } = {}): Promise<PluginServer> {
    const directory = await mkdtemp(join(tmpdir(), 'plugins-'));
    if (plugin === undefined) await bundlePlugin(join(directory, PLUGIN), process.execPath);
    else await copyFile(plugin, join(directory, PLUGIN));
    const vault = await startVault({
      ...server,
      env: { PATH: `${programs}:${process.env.PATH}` },
      extraConfig: `plugin_directory = "${directory}"\nlog_level = "trace"`,
    });
    const sha256 = createHash('sha256')
      .update(await readFile(join(directory, PLUGIN)))
      .digest('hex');
    await vault.write('sys/mounts/database', { type: 'database' });
    await vault.write(`sys/plugins/catalog/database/${PLUGIN}`, { sha256, command: PLUGIN });
    return new PluginServer(vault, directory);
  }

  async end(): Promise<void> {
    await removeVault(this.vault);
    await rm(this.directory, { recursive: true });
  }

  /** Creates a repository, and a role with the same name that issues its keys. */
  async repository(name: string, ttl = '1h', maxTtl = ttl): Promise<Repository> {
    const path = join(await scratchDirectory(), name);
    await new Repository(this.vault, name, path).restic(INITIAL_PASSWORD, 'init');
    return await this.connect(name, path, ttl, maxTtl);
  }

  /** Connects Vault to an existing repository. Vault starts a plugin process for each connection. */
  async connect(name: string, path: string, ttl = '1h', maxTtl = ttl): Promise<Repository> {
    const repository = new Repository(this.vault, name, path);
    await repository.configure({ repository: path });
    await this.vault.write(`database/roles/${name}`, { db_name: name, default_ttl: ttl, max_ttl: maxTtl });
    return repository;
  }
}

/** A restic repository whose keys Vault issues through the plugin. */
export class Repository {
  readonly path: string;
  readonly #vault: VaultNode;
  readonly #name: string;

  constructor(vault: VaultNode, name: string, path: string) {
    this.#vault = vault;
    this.#name = name;
    this.path = path;
  }

  async configure(settings: Readonly<Record<string, unknown>>): Promise<void> {
    const defaults = {
      plugin_name: PLUGIN,
      allowed_roles: this.#name,
      username: 'vault',
      password: INITIAL_PASSWORD,
    };
    await withRetries(() => this.#vault.write(`database/config/${this.#name}`, { ...defaults, ...settings }));
  }

  /** Asks Vault for new credentials. If that fails, the error contains Vault's response. */
  async issue(): Promise<Credentials> {
    return await withRetries(async () => {
      const { status, json, text } = await this.#vault.request(
        'GET',
        `database/creds/${this.#name}`,
        undefined,
        this.#vault.rootToken,
      );
      if (status !== 200) throw new Error(text);
      return { leaseId: json.lease_id as string, ...(json.data as Omit<Credentials, 'leaseId'>) };
    });
  }

  async rotate(): Promise<void> {
    await withRetries(() => this.#vault.write(`database/rotate-root/${this.#name}`));
    await this.reconnect();
  }

  async reconnect(): Promise<void> {
    await withRetries(() => this.#vault.write(`database/reset/${this.#name}`));
  }

  async revoke({ leaseId }: Credentials): Promise<void> {
    await withRetries(() => this.#vault.write('sys/leases/revoke', { lease_id: leaseId, sync: true }));
  }

  /** Runs restic. Rejects if the password is wrong. */
  async restic(password: string, ...args: readonly string[]): Promise<string> {
    const env = { PATH: process.env.PATH, RESTIC_REPOSITORY: this.path, RESTIC_PASSWORD: password };
    return (await promisify(execFile)('restic', ['--no-cache', ...args], { env })).stdout;
  }

  /**
   * Makes all issued keys look long expired, as if Vault had lost their leases. Stores this many copies of
   * each. The copies have a cheap scrypt cost, because each restic command tries the keys in turn, which
   * takes half a second for a real one.
   */
  async expire(copies: number): Promise<void> {
    const directory = join(this.path, 'keys');
    for (const file of await readdir(directory)) {
      const text = await readFile(join(directory, file), 'utf8');
      if (!text.includes('"v-')) continue;
      await rm(join(directory, file));
      for (const letter of 'abcdefghijklmnopqrst'.slice(0, copies)) {
        const expired = text
          .replace(/[a-z]{8}-\d{10}(?=")/, `${letter.repeat(8)}-1600000000`)
          .replace(/"N":\d+/, '"N":128');
        // restic names the file after its checksum.
        await writeFile(join(directory, createHash('sha256').update(expired).digest('hex')), expired);
      }
    }
  }

  async keys(password = INITIAL_PASSWORD): Promise<readonly ResticKey[]> {
    return JSON.parse(
      await this.restic(password, 'key', 'list', '--json', '--no-lock'),
    ) as readonly ResticKey[];
  }
}

/**
 * Retries a request that times out. Vault only waits one second for a new plugin, which is not enough on a
 * busy machine.
 */
async function withRetries<Result>(request: () => Promise<Result>): Promise<Result> {
  try {
    return await request();
  } catch (error) {
    if (!String(error).includes('DeadlineExceeded')) throw error;
    return await withRetries(request);
  }
}
