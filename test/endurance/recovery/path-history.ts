// Answers what Vault served at the path of the recovery, and what is left to prove it. Nothing here comes from src/.

import { isServed, type Model, type ModelEngine, type Moment, type Version } from './model.ts';

/** The secrets at the path of the recovery through time, if these engines count as being at that path. */
export class PathHistory {
  readonly #model: Model;
  readonly #engineIds: readonly number[];
  /** The moments that have left a trace: the snapshots, even damaged ones and those on other nodes, and the present. */
  readonly #traces: readonly Moment[];

  private constructor(model: Model, engineIds: readonly number[]) {
    this.#model = model;
    this.#engineIds = engineIds;
    this.#traces = [...model.snapshots, model.moments.at(-1)!];
  }

  /**
   * Returns each way to understand the path. Usually there is one: an engine takes its past along when it is moved
   * there. But the operator might or might not mean an engine that was moved and is not there now, or one of two
   * that existed side by side. So `isAmbiguous` is set then, and a recovery has to be right in one of the readings.
   */
  static listReadings(model: Model): {
    readonly readings: readonly PathHistory[];
    readonly isAmbiguous: boolean;
  } {
    const sightings = model.moments.flatMap(({ engines }) => engines);
    const ids = [...new Set(sightings.filter(({ mount }) => mount === model.mount).map(({ id }) => id))];
    const wasMoved = (id: number) =>
      sightings.some((engine) => engine.id === id && engine.mount !== model.mount);
    const hadRival = (id: number) =>
      model.moments
        .map(({ engines }) => engines.filter((engine) => ids.includes(engine.id)))
        .some((rivals) => rivals.length > 1 && rivals.some((engine) => engine.id === id));
    const doubtful = ids.filter((id) => (wasMoved(id) && id !== model.engine?.id) || hadRival(id));

    let choices = [ids.filter((id) => !doubtful.includes(id))];
    for (const id of doubtful) choices = choices.flatMap((choice) => [[...choice, id], choice]);
    return {
      readings: choices.map((choice) => new PathHistory(model, choice)),
      isAmbiguous: doubtful.length > 0,
    };
  }

  engineAt({ engines }: Moment): ModelEngine | undefined {
    return engines.findLast(({ id }) => this.#engineIds.includes(id));
  }

  versionsAt(moment: Moment, name: string): readonly Version[] {
    return this.engineAt(moment)?.secrets.get(name) ?? [];
  }

  servedAt(moment: Moment, name: string): Version | undefined {
    const current = this.versionsAt(moment, name).at(-1);
    return isServed(current) ? current : undefined;
  }

  /** Returns the version that was current last, leaving out those that have left no trace. */
  findLastVersion(name: string): Version | undefined {
    return this.#traces.flatMap((trace) => this.versionsAt(trace, name)).at(-1);
  }

  /** Returns the snapshots after this moment, and the present. */
  listTracesAfter({ index }: Moment): readonly Moment[] {
    return [...this.#model.snapshots.filter((snapshot) => snapshot.index > index), this.#traces.at(-1)!];
  }

  /** Returns the last moment with the engine that has left a trace. */
  findLastWithEngine(): Moment | undefined {
    return this.#traces.findLast((trace) => this.engineAt(trace));
  }

  /**
   * Returns the last moment up to this one that anybody can still date for this secret: a snapshot, or a write or
   * soft deletion whose time KV version 2 has recorded in a trace.
   */
  findLastDated(moment: Moment, name: string): Moment {
    const { history, moments, snapshots } = this.#model;
    const versions =
      history.kvVersion === 2 ? this.#traces.flatMap((trace) => this.versionsAt(trace, name)) : [];
    const dated = [
      ...snapshots.map(({ index }) => index),
      ...versions.flatMap(({ writtenAt, deletedAt = 0 }) => [writtenAt, deletedAt]),
    ];
    return moments[Math.max(0, ...dated.filter((index) => index <= moment.index))]!;
  }

  /** Whether neither a snapshot nor Vault has the value of this version. */
  isLost(name: string, { writtenAt }: Version): boolean {
    return !this.#traces
      .flatMap((trace) => this.versionsAt(trace, name))
      .some((version) => version.writtenAt === writtenAt && !version.isDestroyed);
  }
}
