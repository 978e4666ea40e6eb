import { existsSync } from 'node:fs';
import { readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect } from 'vitest';
import { run } from '../../../src/cli/run.ts';
import { FakeHost } from '../../support/fakes/fake-host.ts';
import { clusterNameOf, type RecoveryOutput } from '../../support/fixtures/recovery-fixture.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';
import { type FaultStep, type History, SECRET_NAMES } from './history.ts';
import { type Actions, MOUNTS } from './model.ts';

/** For each engine, the current version of each secret, such as `v2: 17` or `v2: destroyed`. */
export type Served = Record<string, Record<string, string>>;

interface VersionedSecret {
  readonly data: { readonly value: number } | null;
  readonly metadata: { readonly version: number; readonly destroyed: boolean };
}

const GARBAGE = '{"record": \u0000';

/** A real server, and a host with local destinations that runs commands in this process. */
export class RealCluster implements Actions {
  /** The snapshots that the steps have taken, oldest first, with their original bytes. */
  readonly snapshots: { readonly name: string; readonly bytes: Buffer }[] = [];
  readonly #directory: string;
  readonly #destinations: readonly string[];
  readonly #isVersioned: boolean;
  #node: VaultNode;
  #hasFaults = false;

  constructor(node: VaultNode, directory: string, { kvVersion, destinationCount }: History) {
    this.#node = node;
    this.#directory = directory;
    this.#destinations = ['first', 'second'].slice(0, destinationCount).map((name) => join(directory, name));
    this.#isVersioned = kvVersion === 2;
  }

  /** Writes the configuration, and removes the engines of the previous history from the server. */
  async prepare(): Promise<void> {
    await this.#configure();
    for (const mount of await this.#readMounts()) await this.disable(mount);
  }

  /** Continues on an empty server and a new host. Only the destinations and the keys survive. */
  async replaceServer(emptyNode: VaultNode): Promise<void> {
    emptyNode.adopt(this.#node);
    this.#node = emptyNode;
    await rm(this.#pathOf('state'), { recursive: true });
    await this.#configure();
  }

  get commonFlags(): readonly string[] {
    return ['--json', '--config', this.#pathOf('recovery.json')];
  }

  /** Unlike `RecoveryFixture.call`, this does not look for leftover processes, which is expensive. */
  async call(argv: readonly string[]): Promise<RecoveryOutput> {
    const env = { VAULT_TOKEN: this.#node.adminToken };
    const host = new FakeHost({ argv, env, homeDirectory: this.#directory, logger: this.#pathOf('logger') });
    const code = await run(host);
    return { rows: [], problems: [], ...JSON.parse(host.stdout || '{}'), code, stderr: host.stderr };
  }

  async readServed(): Promise<Served> {
    const served: Served = {};
    if (!(await this.#node.request('GET', 'sys/init')).json.initialized) return served;
    for (const mount of await this.#readMounts()) {
      served[mount] = {};
      for (const name of SECRET_NAMES) {
        const description = await this.#describeSecret(mount, name);
        if (description) served[mount][name] = description;
      }
    }
    return served;
  }

  async enable(mount: string): Promise<void> {
    const options = { version: this.#isVersioned ? '2' : '1' };
    await this.#node.write(`sys/mounts/${mount.slice(0, -1)}`, { type: 'kv', options });
    // A new engine rejects requests until it has set up its storage.
    await this.#send('GET', `${mount}config`);
  }

  async disable(mount: string): Promise<void> {
    await this.#send('DELETE', `sys/mounts/${mount.slice(0, -1)}`);
  }

  async move(from: string, to: string): Promise<void> {
    const { migration_id: id } = await this.#node.write('sys/remount', { from, to });
    await this.#node.until(`${from} to be moved`, async () => {
      const data = await this.#send<{ migration_info: { status: string } }>(
        'GET',
        `sys/remount/status/${id}`,
      );
      return data?.migration_info.status === 'success';
    });
  }

  async write(mount: string, name: string, value: number): Promise<void> {
    if (this.#isVersioned) await this.#node.write(`${mount}data/${name}`, { data: { value } });
    else await this.#node.write(`${mount}${name}`, { value });
  }

  async softDelete(mount: string, name: string): Promise<void> {
    await this.#send('DELETE', `${mount}data/${name}`);
  }

  async destroy(mount: string, name: string, version: number): Promise<void> {
    await this.#node.write(`${mount}destroy/${name}`, { versions: [version] });
  }

  async deleteMetadata(mount: string, name: string): Promise<void> {
    await this.#send('DELETE', this.#isVersioned ? `${mount}metadata/${name}` : `${mount}${name}`);
  }

  async takeSnapshot(): Promise<void> {
    await this.#addSnapshots(1, ['--once', '--json', '--config', this.#pathOf('snapshot.json')]);
  }

  async restore(index: number): Promise<void> {
    const flags = ['--snapshot', this.snapshots[index]!.name, '--confirm', await clusterNameOf(this.#node)];
    await this.#addSnapshots(2, ['restore', ...this.commonFlags, ...flags]);
  }

  destinationsOf(index: number): readonly number[] {
    const { name } = this.snapshots[index]!;
    return this.#destinations.flatMap((path, number) => (existsSync(join(path, name)) ? [number] : []));
  }

  async damage(index: number, destination: number, { fault, percent }: FaultStep): Promise<void> {
    const { name, bytes } = this.snapshots[index]!;
    const file = join(this.#destinations[destination]!, name);
    const manifest = join(this.#destinations[destination]!, 'manifests', `${name}.json`);
    const offset = Math.floor((bytes.length * percent) / 100);
    this.#hasFaults = true;
    switch (fault) {
      case 'flipped byte':
        return await writeFile(file, bytes.with(offset, bytes[offset]! ^ 0xff));
      case 'truncated':
        return await writeFile(file, bytes.subarray(0, offset));
      case 'deleted':
        return await rm(file);
      case 'deleted with manifest':
        await rm(file);
        return await rm(manifest);
      case 'replaced by older':
        return await writeFile(file, this.snapshots[index - 1]!.bytes);
      case 'manifest deleted':
        return await rm(manifest);
      case 'manifest garbage':
        return await writeFile(manifest, GARBAGE);
    }
  }

  async garbleCatalog(destination: number): Promise<void> {
    const folder = join(this.#destinations[destination]!, 'manifests');
    for (const name of await readdir(folder))
      if (name.startsWith('catalog-')) await writeFile(join(folder, name), GARBAGE);
  }

  #pathOf(name: string): string {
    return join(this.#directory, name);
  }

  async #configure(): Promise<void> {
    const daemonSettings = {
      addr: this.#node.address,
      token: this.#node.daemonToken,
      spool_path: this.#pathOf('state'),
      local_storage: this.#destinations.map((path, number) => ({ name: `disk-${number}`, path })),
    };
    const recoverySettings = {
      base: this.#pathOf('snapshot.json'),
      recovery: { shares: [{ file: this.#pathOf('keys') }] },
    };
    await writeFile(this.#pathOf('snapshot.json'), JSON.stringify(daemonSettings), { mode: 0o600 });
    await writeFile(this.#pathOf('recovery.json'), JSON.stringify(recoverySettings), { mode: 0o600 });
    await writeFile(this.#pathOf('keys'), this.#node.keys.join('\n'), { mode: 0o600 });
    await writeFile(this.#pathOf('logger'), '#!/bin/sh\nexec /bin/cat > /dev/null\n', { mode: 0o755 });
  }

  /** Runs a command that must store `count` snapshots, and remembers them. */
  async #addSnapshots(count: number, args: readonly string[]): Promise<void> {
    const output = await this.call(args);
    const added = new Map<string, Buffer>();
    for (const path of this.#destinations)
      for (const name of await readdir(path)) {
        const isNew = name.endsWith('.snap') && this.snapshots.every((snapshot) => snapshot.name !== name);
        if (isNew) added.set(name, await readFile(join(path, name)));
      }
    expect(added.size, JSON.stringify(output)).toBe(count);
    // The exit code also reports the faults of earlier snapshots.
    if (!this.#hasFaults) expect(output.code, JSON.stringify(output)).toBe(0);
    for (const name of [...added.keys()].sort()) this.snapshots.push({ name, bytes: added.get(name)! });
  }

  async #readMounts(): Promise<readonly string[]> {
    const enabled = await this.#send<Record<string, unknown>>('GET', 'sys/mounts');
    return MOUNTS.filter((mount) => enabled?.[mount]);
  }

  async #describeSecret(mount: string, name: string): Promise<string | undefined> {
    if (!this.#isVersioned) {
      const secret = await this.#send<{ value: number }>('GET', `${mount}${name}`);
      return secret && `v1: ${secret.value}`;
    }
    const secret = await this.#send<VersionedSecret>('GET', `${mount}data/${name}`);
    if (!secret) return undefined;
    const { version, destroyed } = secret.metadata;
    return `v${version}: ${secret.data?.value ?? (destroyed ? 'destroyed' : 'deleted')}`;
  }

  /** Returns the `data` of the response. Retries while the server or the engine is not ready. */
  async #send<Data>(method: 'GET' | 'DELETE', path: string): Promise<Data | undefined> {
    const { data } = await this.#node.until(`${method} ${path} to succeed`, async () => {
      const { status, json, text } = await this.#node.request(method, path, undefined, this.#node.rootToken);
      if (status >= 300 && status !== 404) throw new Error(`${status} ${text}`);
      return json;
    });
    return data as Data | undefined;
  }
}
