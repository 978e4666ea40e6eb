import { existsSync } from 'node:fs';
import { mkdir, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { expect } from 'vitest';
import { run } from '../../../src/cli/run.ts';
import { FakeHost } from '../../support/fakes/fake-host.ts';
import { clusterNameOf, type RecoveryOutput } from '../../support/fixtures/recovery-fixture.ts';
import type { VaultCluster } from '../../support/servers/vault/cluster.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';
import { type FaultStep, type History, SECRET_NAMES } from './history.ts';
import type { Served } from './judge.ts';
import { type Actions, MOUNTS, type ModelSnapshot, type TakenSnapshot } from './model.ts';

interface VersionedSecret {
  readonly data: { readonly value: number } | null;
  readonly metadata: { readonly version: number; readonly destroyed: boolean };
}

const GARBAGE = '{"record": \u0000';

/** Real servers, each with a host that has its own local destinations, and runs commands in this process. */
export class RealCluster implements Actions {
  leader = 0;
  name = '';
  /** The original bytes of the snapshots that the steps have taken, oldest first. */
  readonly #snapshots = new Map<string, Buffer>();
  readonly #servers: VaultCluster;
  readonly #directory: string;
  readonly #destinations: readonly string[];
  readonly #isVersioned: boolean;
  #nodes: readonly VaultNode[];
  #hasFaults = false;

  constructor(
    servers: VaultCluster,
    directory: string,
    { kvVersion, destinationCount }: Pick<History, 'kvVersion' | 'destinationCount'>,
  ) {
    this.#servers = servers;
    this.#nodes = servers.nodes;
    this.#directory = directory;
    this.#destinations = ['first', 'second'].slice(0, destinationCount);
    this.#isVersioned = kvVersion === 2;
  }

  get #node(): VaultNode {
    return this.#nodes[this.leader]!;
  }

  /** Writes the configurations, and removes the engines of the previous history from the servers. */
  async prepare(): Promise<void> {
    this.leader = this.#nodes.indexOf(await this.#servers.leader());
    this.name = await clusterNameOf(this.#node);
    for (const host of this.#nodes.keys()) await this.#configure(host);
    for (const mount of await this.#readMounts()) await this.disable(mount);
  }

  /** Continues on an empty server and a new host. Only the destinations and the keys survive. */
  async replaceServer(emptyNode: VaultNode): Promise<void> {
    emptyNode.adopt(this.#node);
    this.#nodes = [emptyNode];
    await rm(this.#pathOf(0, 'state'), { recursive: true, force: true });
    await this.#configure(0);
  }

  flagsFor(host: number): readonly string[] {
    return ['--json', '--config', this.#pathOf(host, 'recovery.json')];
  }

  /**
   * Unlike `RecoveryFixture.call`, this does not look for leftover processes, which is expensive. With `answer`, the
   * command has a terminal.
   */
  async call(
    host: number,
    argv: readonly string[],
    answer?: (screen: string) => string,
  ): Promise<RecoveryOutput> {
    const env = { VAULT_TOKEN: this.#node.adminToken };
    const logger = this.#pathOf(host, 'logger');
    const isStdinTerminal = answer !== undefined;
    const fakeHost = new FakeHost({ argv, env, homeDirectory: this.#pathOf(host), logger, isStdinTerminal });
    const readLine = async () => {
      const line = answer?.(fakeHost.stderr);
      fakeHost.err(`${line}\n`);
      return line;
    };
    const code = await run({ ...fakeHost, hostname: `vault-${host}`, readLine });
    return { rows: [], problems: [], ...JSON.parse(fakeHost.stdout || '{}'), code, stderr: fakeHost.stderr };
  }

  /** The times in Vault's metadata come from the real clock, so the model has to use it, too. */
  async markTime(): Promise<number> {
    const timeMs = Date.now();
    while (Date.now() <= timeMs + 1) await setImmediate();
    return timeMs;
  }

  async readServed(): Promise<Served> {
    const served: Served = {};
    if (!(await this.#node.request('GET', 'sys/init')).json.initialized) return served;
    for (const mount of await this.#readMounts()) {
      served[mount] = {};
      for (const name of SECRET_NAMES) {
        const description = await this.describeSecret(mount, name);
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

  async changeVersion(how: string, mount: string, name: string, version: number): Promise<void> {
    await this.#node.write(`${mount}${how}/${name}`, { versions: [version] });
  }

  async purge(mount: string, name: string): Promise<void> {
    await this.#send('DELETE', this.#isVersioned ? `${mount}metadata/${name}` : `${mount}${name}`);
  }

  /** On a busy machine, the leader is sometimes elected again. Then it steps down once more. */
  async stepDown(): Promise<void> {
    const former = this.#node;
    const readActiveTime = async () => (await former.request('GET', 'sys/leader')).json.active_time;
    while (this.#node === former) {
      const activeTime = await readActiveTime();
      await former.write('sys/step-down');
      await former.until('the step-down', async () => (await readActiveTime()) !== activeTime);
      this.leader = this.#nodes.indexOf(await this.#servers.leader());
    }
    await this.#readMounts();
  }

  async takeSnapshot(): Promise<TakenSnapshot> {
    const config = this.#pathOf(this.leader, 'snapshot.json');
    const [snapshot] = await this.#addSnapshots(1, ['--once', '--json', '--config', config]);
    return snapshot!;
  }

  async restore(name: string): Promise<readonly [TakenSnapshot, TakenSnapshot]> {
    const flags = [...this.flagsFor(this.leader), '--snapshot', name, '--confirm', this.name];
    const [before, after] = await this.#addSnapshots(2, ['restore', ...flags]);
    return [before!, after!];
  }

  async damage(
    { name, host }: ModelSnapshot,
    destination: number,
    { fault, percent }: FaultStep,
  ): Promise<void> {
    const bytes = this.#snapshots.get(name)!;
    const file = this.#pathOf(host, this.#destinations[destination]!, name);
    const manifest = this.#pathOf(host, this.#destinations[destination]!, 'manifests', `${name}.json`);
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
      case 'replaced by older': {
        const originals = [...this.#snapshots.values()];
        return await writeFile(file, originals[originals.indexOf(bytes) - 1]!);
      }
      case 'manifest deleted':
        return await rm(manifest);
      case 'manifest garbage':
        return await writeFile(manifest, GARBAGE);
    }
  }

  async garbleCatalog(host: number, destination: number): Promise<void> {
    const folder = this.#pathOf(host, this.#destinations[destination]!, 'manifests');
    for (const name of await readdir(folder))
      if (name.startsWith('catalog-')) await writeFile(join(folder, name), GARBAGE);
  }

  #pathOf(host: number, ...names: readonly string[]): string {
    return join(this.#directory, `host-${host}`, ...names);
  }

  async #configure(host: number): Promise<void> {
    const pathOf = (name: string) => this.#pathOf(host, name);
    const daemonSettings = {
      addr: this.#nodes[host]!.address,
      token: this.#node.daemonToken,
      spool_path: pathOf('state'),
      local_storage: this.#destinations.map((name) => ({ name, path: pathOf(name) })),
    };
    const recoverySettings = {
      base: pathOf('snapshot.json'),
      recovery: { shares: [{ file: pathOf('keys') }] },
    };
    await mkdir(this.#pathOf(host), { recursive: true, mode: 0o700 });
    await writeFile(pathOf('snapshot.json'), JSON.stringify(daemonSettings), { mode: 0o600 });
    await writeFile(pathOf('recovery.json'), JSON.stringify(recoverySettings), { mode: 0o600 });
    await writeFile(pathOf('keys'), this.#node.keys.join('\n'), { mode: 0o600 });
    await writeFile(pathOf('logger'), '#!/bin/sh\nexec /bin/cat > /dev/null\n', { mode: 0o755 });
  }

  /** Runs a command on the leader that must store `count` snapshots, and returns them, oldest first. */
  async #addSnapshots(count: number, args: readonly string[]): Promise<readonly TakenSnapshot[]> {
    const output = await this.call(this.leader, args);
    // The exit code also reports the faults of earlier snapshots.
    if (!this.#hasFaults) expect(output.code, JSON.stringify(output)).toBe(0);
    const folders = this.#destinations.map((name) => this.#pathOf(this.leader, name));
    const names = new Set((await Promise.all(folders.map((folder) => readdir(folder)))).flat());
    const added = [...names].filter((name) => name.endsWith('.snap') && !this.#snapshots.has(name)).sort();
    expect(added.length, JSON.stringify(output)).toBe(count);

    const snapshots: TakenSnapshot[] = [];
    for (const name of added) {
      const destinations = [...folders.keys()].filter((number) => existsSync(join(folders[number]!, name)));
      this.#snapshots.set(name, await readFile(join(folders[destinations[0]!]!, name)));
      // A snapshot's name has the nanoseconds since 1970, so its first 13 digits are the milliseconds.
      snapshots.push({ name, takenAtMs: Number(/\d{13}/.exec(name)), destinations });
    }
    return snapshots;
  }

  async #readMounts(): Promise<readonly string[]> {
    const enabled = await this.#send<Record<string, unknown>>('GET', 'sys/mounts');
    return MOUNTS.filter((mount) => enabled?.[mount]);
  }

  async describeSecret(mount: string, name: string): Promise<Served[string][string] | undefined> {
    if (!this.#isVersioned) {
      const secret = await this.#send<{ value: number }>('GET', `${mount}${name}`);
      return secret && { number: 1, value: secret.value };
    }
    const secret = await this.#send<VersionedSecret>('GET', `${mount}data/${name}`);
    if (!secret) return undefined;
    const { version, destroyed } = secret.metadata;
    return { number: version, value: secret.data?.value ?? (destroyed ? 'destroyed' : 'deleted') };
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
