// Says what a recovery must do. It first finds the right data as if no file had a fault. Then it demands a
// refusal if a fault hides that data, or could hide newer data. Nothing here comes from src/.

import { FOLDER, TARGET } from './history.ts';
import {
  countBack,
  isIntact,
  type Model,
  type ModelEngine,
  type ModelSnapshot,
  type Version,
} from './model.ts';

export interface Prediction {
  /** `undelete` means that the command shows how to undelete a secret. It can still write others. */
  readonly outcome: 'recovered' | 'nothing to do' | 'undelete' | 'refused' | 'not found';
  /** The snapshot that has the right data. */
  readonly source?: ModelSnapshot;
  /** What `recover` writes, by the name of the secret. */
  readonly writes?: ReadonlyMap<string, Version>;
}

/** The part of the history that a recovery considers. */
interface View {
  /** The snapshots, latest first. */
  readonly snapshots: readonly ModelSnapshot[];
  /** Versions in Vault with a higher value are hidden. */
  readonly lastValue: number;
  readonly flag?: '--before' | '--snapshot';
}

/** Predicts the recovery at the end of the history. */
export function predict(model: Model): Prediction {
  const view = viewOf(model);
  const isSoftDeleted = model.engine?.secrets.get(TARGET)?.at(-1)?.state === 'deleted';
  if (model.history.goal === 'secret' && isSoftDeleted && !view.flag) return { outcome: 'undelete' };

  const prediction = predictWithoutFaults(model, view);
  const needed = view.snapshots.filter(({ index }) => index >= (prediction.source?.index ?? 0));
  const isCertain = model.isCatalogReadable && needed.every(isIntact);
  if (isCertain && prediction.source) return prediction;

  const hasLastHope = view.snapshots.some(
    (snapshot) => isIntact(snapshot) && predictChosen(model, snapshot).source,
  );
  return { outcome: hasLastHope ? 'refused' : 'not found' };
}

/** Predicts the same recovery with `--snapshot`. */
export function predictChosen(model: Model, snapshot: ModelSnapshot): Prediction {
  return predictWithoutFaults(model, { snapshots: [snapshot], lastValue: 0, flag: '--snapshot' });
}

function viewOf({ history: { before }, snapshots }: Model): View {
  if (!before) return { snapshots: snapshots.toReversed(), lastValue: Number.POSITIVE_INFINITY };
  const { index, lastValue } = countBack(snapshots, before.back)!;
  const visible = snapshots.slice(0, before.isIncluded ? index + 1 : index);
  return { snapshots: visible.toReversed(), lastValue, flag: '--before' };
}

function predictWithoutFaults(model: Model, view: View): Prediction {
  switch (model.history.goal) {
    case 'secret':
      return predictSecret(model, view);
    case 'folder':
      return predictFolder(model, view, FOLDER);
    case 'engine':
      return predictFolder(model, view, '');
    case 'restore':
    case 'bootstrap':
      return predictRollback(view);
  }
}

/** A secret gets its last value, and never one that is older than a version that was seen since. */
function predictSecret(model: Model, view: View): Prediction {
  const liveVersions = model.engine?.secrets.get(TARGET) ?? [];
  const live = liveVersions.at(-1);
  // KV version 1 does not record when a value was written.
  const datedVersions = model.history.kvVersion === 2 ? liveVersions : [];
  let lastSeenValue = datedVersions.findLast(({ value }) => value <= view.lastValue)?.value ?? 0;

  for (const source of view.snapshots) {
    const versions = engineIn(source, model)?.secrets.get(TARGET) ?? [];
    const version =
      view.flag === '--snapshot' ? versions.findLast(({ state }) => state !== 'destroyed') : versions.at(-1);
    if (!version || version.value < lastSeenValue) continue;
    lastSeenValue = version.value;
    if (version.state === 'destroyed') continue;

    if (live?.state === 'readable' && live.value === version.value)
      return { outcome: 'nothing to do', source };
    if (live?.state === 'readable' && !view.flag) return { outcome: 'refused', source };
    return { outcome: 'recovered', source, writes: new Map([[TARGET, version]]) };
  }
  return { outcome: 'not found' };
}

/** A folder gets its missing secrets from the last snapshot in which it was not empty. */
function predictFolder(model: Model, { snapshots }: View, folder: string): Prediction {
  const currentIn = (snapshot: ModelSnapshot) =>
    [...(engineIn(snapshot, model)?.secrets ?? [])].map(([name, versions]) => ({
      name,
      ...versions.at(-1)!,
    }));
  const readableIn = (snapshot: ModelSnapshot) =>
    currentIn(snapshot).filter(({ name, state }) => name.startsWith(folder) && state === 'readable');

  const source = snapshots.find((snapshot) => readableIn(snapshot).length > 0);
  if (!source) {
    const isEmptyEngine = !model.engine && snapshots.some((snapshot) => engineIn(snapshot, model));
    // It takes all snapshots, down to the oldest, to know that the engine was always empty.
    return isEmptyEngine ? { outcome: 'recovered', source: snapshots.at(-1)! } : { outcome: 'not found' };
  }

  const seenLater = snapshots.filter(({ index }) => index > source.index).flatMap(currentIn);
  const writes = new Map<string, Version>();
  let canUndelete = false;
  for (const secret of readableIn(source)) {
    const live = model.engine?.secrets.get(secret.name)?.at(-1);
    if (live?.state === 'deleted') canUndelete = true;
    if (live) continue;
    if (seenLater.some(({ name, value }) => name === secret.name && value > secret.value))
      return { outcome: 'refused', source };
    writes.set(secret.name, secret);
  }
  if (canUndelete) return { outcome: 'undelete', source, writes };
  return { outcome: writes.size > 0 ? 'recovered' : 'nothing to do', source, writes };
}

/** A safety snapshot has a state that the operator has rejected, so it is only restored by its name. */
function predictRollback({ snapshots, flag }: View): Prediction {
  const source = snapshots.find(({ restored }) => !restored || flag === '--snapshot');
  if (!source) return { outcome: 'not found' };
  const wasAnotherChosen = snapshots.some(
    ({ index, restored }) => index > source.index && restored !== source,
  );
  return { outcome: wasAnotherChosen ? 'refused' : 'recovered', source };
}

/** Returns the engine in a snapshot that was last seen at the path of the recovery. */
function engineIn(snapshot: ModelSnapshot, model: Model): ModelEngine | undefined {
  const sightings = [...model.snapshots, model].flatMap(({ engines }) => engines);
  const lastSightings = sightings.filter(
    (engine) => engine === sightings.findLast(({ id }) => id === engine.id),
  );
  return lastSightings
    .filter(({ mount }) => mount === model.mount)
    .flatMap(({ id }) => snapshot.engines.filter((engine) => engine.id === id))
    .at(-1);
}
