// The model knows what Vault holds, what each snapshot has seen, and which copies are still intact. Each write
// stores the next integer, so a higher value was written later. Nothing here comes from src/.

import type { FaultStep, FileFault, History, Step } from './history.ts';

export const MOUNTS = ['one/', 'two/', 'three/'] as const;

export interface Version {
  readonly number: number;
  readonly value: number;
  state: 'readable' | 'deleted' | 'destroyed';
}

export interface ModelEngine {
  /** Stays the same when the engine is moved. */
  readonly id: number;
  mount: string;
  /** The versions of each secret, oldest first. KV version 1 only keeps one. */
  readonly secrets: Map<string, Version[]>;
}

export interface ModelSnapshot {
  readonly index: number;
  readonly engines: readonly ModelEngine[];
  /** The path that the steps used at the time. */
  readonly mount: string;
  /** The state of each copy, by the number of its destination. */
  readonly copies: Map<number, FileFault | 'intact'>;
  /** Only a safety snapshot has this: the snapshot that was restored right after it. */
  readonly restored: ModelSnapshot | undefined;
}

/** The real cluster, on which the model repeats each step. Snapshots are identified by their index. */
export interface Actions {
  enable(mount: string): Promise<void>;
  disable(mount: string): Promise<void>;
  move(from: string, to: string): Promise<void>;
  write(mount: string, name: string, value: number): Promise<void>;
  softDelete(mount: string, name: string): Promise<void>;
  destroy(mount: string, name: string, version: number): Promise<void>;
  deleteMetadata(mount: string, name: string): Promise<void>;
  takeSnapshot(): Promise<void>;
  restore(index: number): Promise<void>;
  destinationsOf(index: number): readonly number[];
  damage(index: number, destination: number, step: FaultStep): Promise<void>;
  garbleCatalog(destination: number): Promise<void>;
}

export class Model {
  readonly history: History;
  readonly snapshots: ModelSnapshot[] = [];
  engines: ModelEngine[] = [];
  /** The path that the steps and the recovery use. */
  mount: string = MOUNTS[0];
  isCatalogReadable = true;
  readonly #actions: Actions;
  #lastValue = 0;
  #lastEngineId = 0;

  constructor(history: History, actions: Actions) {
    this.history = history;
    this.#actions = actions;
  }

  get engine(): ModelEngine | undefined {
    return this.engines.find(({ mount }) => mount === this.mount);
  }

  /** The oldest snapshots at a destination need no manifest, because another backup tool could have taken them. */
  isUsable(snapshot: ModelSnapshot): boolean {
    const older = this.snapshots.slice(0, snapshot.index);
    for (const [destination, state] of snapshot.copies)
      if (state === 'manifest deleted' && !older.some((other) => hasFileAndManifest(other, destination)))
        return true;
    return isIntact(snapshot);
  }

  async apply(step: Step): Promise<void> {
    switch (step.kind) {
      case 'enable':
        return await this.#enable();
      case 'disable':
        this.engines = this.engines.filter(({ mount }) => mount !== this.mount);
        return await this.#actions.disable(this.mount);
      case 'move':
      case 'move aside':
        return await this.#move(step.kind);
      case 'write':
        await this.#enable();
        this.addVersion(step.name, ++this.#lastValue);
        return await this.#actions.write(this.mount, step.name, this.#lastValue);
      case 'soft delete':
      case 'destroy':
      case 'delete metadata':
        return await this.#delete(step);
      case 'snapshot':
        await this.#actions.takeSnapshot();
        return this.#addSnapshot();
      case 'restore':
        return await this.#restore(step.back);
      case 'fault':
        return await this.#damage(step);
      case 'garble catalog':
        this.isCatalogReadable = false;
        return await this.#actions.garbleCatalog(step.destination % this.history.destinationCount);
    }
  }

  /** Records that an engine was enabled, unless there already is one. */
  addEngine(): void {
    if (!this.engine) this.engines.push({ id: ++this.#lastEngineId, mount: this.mount, secrets: new Map() });
  }

  /** Records a write. */
  addVersion(name: string, value: number): void {
    const { secrets } = this.engine!;
    const kept = this.history.kvVersion === 2 ? (secrets.get(name) ?? []) : [];
    secrets.set(name, [...kept, { number: kept.length + 1, value, state: 'readable' }]);
  }

  /** Records that all data was replaced by a snapshot's. */
  rollBack(snapshot: ModelSnapshot): void {
    this.engines = structuredClone([...snapshot.engines]);
    this.mount = snapshot.mount;
  }

  async #enable(): Promise<void> {
    if (this.engine) return;
    this.addEngine();
    await this.#actions.enable(this.mount);
  }

  async #move(kind: 'move' | 'move aside'): Promise<void> {
    const { engine } = this;
    const freeMount = MOUNTS.find((path) => this.engines.every(({ mount }) => mount !== path));
    if (!engine || !freeMount) return;
    await this.#actions.move(engine.mount, freeMount);
    engine.mount = freeMount;
    if (kind === 'move') this.mount = freeMount;
  }

  async #delete(step: Extract<Step, { name: string }>): Promise<void> {
    const { name } = step;
    const versions = this.engine?.secrets.get(name);
    if (!versions) return;
    // KV version 1 has only one kind of deletion.
    if (step.kind === 'delete metadata' || this.history.kvVersion === 1) {
      this.engine!.secrets.delete(name);
      await this.#actions.deleteMetadata(this.mount, name);
    } else if (step.kind === 'destroy') {
      const version = countBack(versions, step.back)!;
      version.state = 'destroyed';
      await this.#actions.destroy(this.mount, name, version.number);
    } else if (versions.at(-1)!.state === 'readable') {
      versions.at(-1)!.state = 'deleted';
      await this.#actions.softDelete(this.mount, name);
    }
  }

  #addSnapshot(restored?: ModelSnapshot): void {
    const index = this.snapshots.length;
    this.snapshots.push({
      index,
      engines: structuredClone(this.engines),
      mount: this.mount,
      copies: new Map(this.#actions.destinationsOf(index).map((destination) => [destination, 'intact'])),
      restored,
    });
  }

  async #restore(back: number): Promise<void> {
    const snapshot = countBack(this.snapshots.filter(isIntact), back);
    if (!snapshot) return;
    await this.#actions.restore(snapshot.index);
    this.#addSnapshot(snapshot);
    this.rollBack(snapshot);
    this.#addSnapshot();
  }

  async #damage(step: FaultStep): Promise<void> {
    const snapshot = countBack(this.snapshots, step.back);
    if (!snapshot || (step.fault === 'replaced by older' && snapshot.index === 0)) return;
    for (const number of step.destinations) {
      const destination = number % this.history.destinationCount;
      if (snapshot.copies.get(destination) !== 'intact') continue;
      snapshot.copies.set(destination, step.fault);
      await this.#actions.damage(snapshot.index, destination, step);
    }
  }
}

const isIntact = ({ copies }: ModelSnapshot) => [...copies.values()].includes('intact');

function hasFileAndManifest({ copies }: ModelSnapshot, destination: number): boolean {
  return !['deleted', 'deleted with manifest', 'manifest deleted', undefined].includes(
    copies.get(destination),
  );
}

export function countBack<Item>(items: readonly Item[], back: number): Item | undefined {
  return items.at(-1 - (back % items.length));
}
