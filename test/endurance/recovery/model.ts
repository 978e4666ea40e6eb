// The model knows what Vault held at each moment, at which moments a snapshot was taken, and which copies are
// still intact. Each write stores the next integer. Nothing here comes from src/.

import type { FaultStep, History, Step } from './history.ts';

export const MOUNTS = ['one/', 'two/', 'three/'] as const;

export interface Version {
  readonly number: number;
  readonly value: number;
  /** The index of the moment that began with this write. It identifies the version. */
  readonly writtenAt: number;
  /** The index of the moment that began with its soft deletion. Undeleting the version erases it. */
  deletedAt?: number | undefined;
  isDestroyed?: true;
}

export interface ModelEngine {
  /** Stays the same when the engine is moved. */
  readonly id: number;
  mount: string;
  /** The versions of each secret, oldest first. KV version 1 only keeps one. */
  readonly secrets: Map<string, Version[]>;
}

/** What Vault held from one change or snapshot until the next. */
export interface Moment {
  readonly index: number;
  /** Any later time names this moment, until the next one begins. */
  readonly startMs: number;
  readonly engines: readonly ModelEngine[];
}

export interface ModelSnapshot extends Moment {
  readonly name: string;
  /** The node on whose disk the snapshot is. */
  readonly host: number;
  /** The path that the steps used at the time. */
  readonly mount: string;
  /** The numbers of the destinations at which no fault has touched the snapshot. */
  readonly intactCopies: Set<number>;
  /** Only a safety snapshot has this: the snapshot that was restored right after it. */
  readonly restored: ModelSnapshot | undefined;
}

export interface TakenSnapshot {
  readonly name: string;
  readonly takenAtMs: number;
  readonly destinations: readonly number[];
}

/** The real cluster, on which the model repeats each step. */
export interface Actions {
  /** The number of the node that leads. */
  readonly leader: number;
  /** Returns the current time, and makes sure that nothing else happens in the millisecond after it. */
  markTime(): Promise<number>;
  enable(mount: string): Promise<void>;
  disable(mount: string): Promise<void>;
  move(from: string, to: string): Promise<void>;
  write(mount: string, name: string, value: number): Promise<void>;
  changeVersion(
    how: 'delete' | 'undelete' | 'destroy',
    mount: string,
    name: string,
    version: number,
  ): Promise<void>;
  purge(mount: string, name: string): Promise<void>;
  stepDown(): Promise<void>;
  takeSnapshot(): Promise<TakenSnapshot>;
  /** Returns the snapshots from right before and right after the restore. */
  restore(name: string): Promise<readonly [TakenSnapshot, TakenSnapshot]>;
  damage(snapshot: ModelSnapshot, destination: number, step: FaultStep): Promise<void>;
  garbleCatalog(host: number, destination: number): Promise<void>;
}

export class Model {
  readonly history: History;
  /** The first moment is the empty cluster, and the last one is the present. */
  readonly moments: Moment[] = [{ index: 0, startMs: 0, engines: [] }];
  readonly snapshots: ModelSnapshot[] = [];
  engines: ModelEngine[] = [];
  /** The path that the steps and the recovery use. */
  mount: string = MOUNTS[0];
  hasFaults = false;
  /** The node that led before the last failover, if there was any. */
  formerLeader: number | undefined;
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

  /** The node on which the recovery runs. */
  get recoveryHost(): number {
    const { leader } = this.#actions;
    const [standby, otherStandby] = [0, 1, 2]
      .filter((host) => host !== leader)
      .sort((a, b) => Number(b === this.formerLeader) - Number(a === this.formerLeader));
    return { leader, 'former leader': standby!, standby: otherStandby! }[this.history.threeNodes ?? 'leader'];
  }

  async apply(step: Step): Promise<void> {
    switch (step.kind) {
      case 'enable':
        return await this.#enable();
      case 'disable':
        await this.#actions.disable(this.mount);
        this.engines = this.engines.filter(({ mount }) => mount !== this.mount);
        return await this.addMoment();
      case 'move':
      case 'move aside':
        return await this.#move(step.kind);
      case 'write':
        await this.#enable();
        await this.#actions.write(this.mount, step.name, ++this.#lastValue);
        this.addVersion(step.name, this.#lastValue);
        return await this.addMoment();
      case 'soft delete':
      case 'undelete':
      case 'destroy':
      case 'purge':
        return await this.#changeSecret(step);
      case 'failover':
        if (!this.history.threeNodes) return;
        this.formerLeader = this.#actions.leader;
        return await this.#actions.stepDown();
      case 'snapshot':
        return this.#addSnapshot(await this.#actions.takeSnapshot());
      case 'restore':
        return await this.#restore(step.back);
      case 'fault':
        return await this.#damage(step);
      case 'garble catalog':
        return await this.#garbleCatalog(step.destination % this.history.destinationCount);
    }
  }

  /** Records a write. It becomes part of the next moment. */
  addVersion(name: string, value: number): void {
    const { secrets } = this.engine!;
    const kept = this.history.kvVersion === 2 ? (secrets.get(name) ?? []) : [];
    secrets.set(name, [...kept, { number: kept.length + 1, value, writtenAt: this.moments.length }]);
  }

  async addMoment(): Promise<void> {
    this.moments.push(this.#toMoment(await this.#actions.markTime()));
  }

  #toMoment(startMs: number): Moment {
    return { index: this.moments.length, startMs, engines: structuredClone(this.engines) };
  }

  async #enable(): Promise<void> {
    if (this.engine) return;
    await this.#actions.enable(this.mount);
    this.engines.push({ id: ++this.#lastEngineId, mount: this.mount, secrets: new Map() });
    await this.addMoment();
  }

  async #move(kind: 'move' | 'move aside'): Promise<void> {
    const { engine } = this;
    const freeMount = MOUNTS.find((path) => this.engines.every(({ mount }) => mount !== path));
    if (!engine || !freeMount) return;
    await this.#actions.move(engine.mount, freeMount);
    engine.mount = freeMount;
    if (kind === 'move') this.mount = freeMount;
    await this.addMoment();
  }

  async #changeSecret(step: Extract<Step, { name: string }>): Promise<void> {
    const { kind, name } = step;
    const versions = this.engine?.secrets.get(name);
    if (!versions) return;
    const version = countBack(versions, step.kind === 'destroy' ? step.back : 0)!;
    if (kind === 'undelete') {
      if (!isDeleted(version)) return;
      await this.#actions.changeVersion('undelete', this.mount, name, version.number);
      version.deletedAt = undefined;
    } else if (kind === 'purge' || this.history.kvVersion === 1) {
      // KV version 1 has only one kind of deletion.
      await this.#actions.purge(this.mount, name);
      this.engine!.secrets.delete(name);
    } else if (kind === 'destroy') {
      await this.#actions.changeVersion('destroy', this.mount, name, version.number);
      version.isDestroyed = true;
    } else {
      if (!isServed(version)) return;
      await this.#actions.changeVersion('delete', this.mount, name, version.number);
      version.deletedAt = this.moments.length;
    }
    await this.addMoment();
  }

  #addSnapshot({ name, takenAtMs, destinations }: TakenSnapshot, restored?: ModelSnapshot): void {
    const snapshot = {
      ...this.#toMoment(takenAtMs),
      name,
      host: this.#actions.leader,
      mount: this.mount,
      intactCopies: new Set(destinations),
      restored,
    };
    this.moments.push(snapshot);
    this.snapshots.push(snapshot);
  }

  async #restore(back: number): Promise<void> {
    const usable = this.snapshots.filter((snapshot) => isIntactOn(snapshot, this.#actions.leader));
    const snapshot = countBack(usable, back);
    if (!snapshot) return;
    const [safetySnapshot, nextSnapshot] = await this.#actions.restore(snapshot.name);
    this.#addSnapshot(safetySnapshot, snapshot);
    this.engines = structuredClone([...snapshot.engines]);
    this.mount = snapshot.mount;
    this.#addSnapshot(nextSnapshot);
  }

  async #damage(step: FaultStep): Promise<void> {
    const snapshot = countBack(this.snapshots, step.back);
    if (!snapshot || (step.fault === 'replaced by older' && snapshot === this.snapshots[0])) return;
    for (const number of step.destinations) {
      const destination = number % this.history.destinationCount;
      if (!snapshot.intactCopies.delete(destination)) continue;
      this.hasFaults = true;
      await this.#actions.damage(snapshot, destination, step);
    }
  }

  async #garbleCatalog(destination: number): Promise<void> {
    const latest = this.snapshots.at(-1);
    if (!latest) return;
    this.hasFaults = true;
    await this.#actions.garbleCatalog(latest.host, destination);
  }
}

export function isServed(version: Version | undefined): version is Version {
  return version !== undefined && !version.isDestroyed && version.deletedAt === undefined;
}

/** Whether the version is soft-deleted, so that Vault still has its value. */
export function isDeleted(version: Version | undefined): boolean {
  return version?.deletedAt !== undefined && !version.isDestroyed;
}

export function isIntactOn(snapshot: ModelSnapshot, host: number): boolean {
  return snapshot.host === host && snapshot.intactCopies.size > 0;
}

export function countBack<Item>(items: readonly Item[], back: number): Item | undefined {
  return items.at(-1 - (back % items.length));
}
