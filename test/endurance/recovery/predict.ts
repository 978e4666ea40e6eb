// Says what a recovery must do, by the rules in docs/recover.md. It looks for the data in the usable snapshots.
// Then it demands a refusal if a fault could hide newer data. Nothing here comes from src/.

import { FOLDER, TARGET } from './history.ts';
import { countBack, type Model, type ModelEngine, type ModelSnapshot, type Version } from './model.ts';

export type Outcome =
  | 'recovered'
  | 'refused'
  | 'not found'
  | 'nothing to do'
  /** The usable snapshots have nothing to write, and the command may or may not fail because of the others. */
  | 'nothing to do, with faults';

export interface Prediction {
  readonly outcome: Outcome;
  /** The snapshot that has the data. Without one, the outcome depends on all snapshots. */
  readonly source?: ModelSnapshot;
  /** What `recover` writes, by the name of the secret. */
  readonly writes?: ReadonlyMap<string, Version>;
  /** Whether the command shows how to undelete a secret. It can still write others. */
  readonly canUndelete?: boolean;
}

/** The snapshots that a recovery reads, latest first, and the flag that has limited them. */
interface View {
  readonly snapshots: readonly ModelSnapshot[];
  readonly flag: '--before' | '--snapshot' | undefined;
}

/** Predicts the recovery at the end of the history. */
export function predict(model: Model): Prediction {
  const flag = model.history.before && '--before';
  const prediction = predictFrom(model, { snapshots: usableSnapshots(model).toReversed(), flag });
  const { outcome, source } = prediction;
  const newer = visibleSnapshots(model).slice(source ? source.index + 1 : 0);
  const isRollback = ['restore', 'bootstrap'].includes(model.history.goal);
  const hidesNothing = (snapshot: ModelSnapshot) =>
    model.isUsable(snapshot) || (isRollback && snapshot.restored === source && isOnlyFileDamaged(snapshot));
  if (model.isCatalogReadable && newer.every(hidesNothing)) return prediction;

  if (outcome === 'recovered') return { outcome: 'refused' };
  if (outcome === 'nothing to do') return { ...prediction, outcome: 'nothing to do, with faults' };
  return prediction;
}

/** Predicts the same recovery with `--snapshot`. */
export function predictChosen(model: Model, snapshot: ModelSnapshot): Prediction {
  return predictFrom(model, { snapshots: [snapshot], flag: '--snapshot' });
}

function visibleSnapshots({ history: { before }, snapshots }: Model): readonly ModelSnapshot[] {
  if (!before) return snapshots;
  const { index } = countBack(snapshots, before.back)!;
  return snapshots.slice(0, before.isIncluded ? index + 1 : index);
}

function usableSnapshots(model: Model): readonly ModelSnapshot[] {
  return visibleSnapshots(model).filter((snapshot) => model.isUsable(snapshot));
}

/** The manifest of such a safety snapshot still shows which snapshot the operator has preferred to it. */
function isOnlyFileDamaged({ copies }: ModelSnapshot): boolean {
  return [...copies.values()].some((state) =>
    ['flipped byte', 'truncated', 'replaced by older'].includes(state),
  );
}

function predictFrom(model: Model, view: View): Prediction {
  switch (model.history.goal) {
    case 'secret':
      return predictSecret(model, view);
    case 'folder':
      return predictFolder(model, view, FOLDER);
    case 'engine':
      return predictEngine(model, view);
    case 'restore':
    case 'bootstrap':
      return predictRollback(view);
  }
}

/** A secret gets the last value that was seen as its current one, and never an older one. */
function predictSecret(model: Model, { snapshots, flag }: View): Prediction {
  const live = liveVersion(model, TARGET);
  if (live?.state === 'deleted' && !flag) return { outcome: 'nothing to do', canUndelete: true };

  const lastValue = lastSeenValue(model, snapshots, TARGET);
  const candidates = snapshots.flatMap((source) => {
    const versions = engineIn(source, model)?.secrets.get(TARGET);
    const version = versions?.findLast(({ state }) => state !== 'destroyed');
    return version ? [{ source, version }] : [];
  });
  const best = candidates.find(({ version }) => version.value >= lastValue) ?? candidates[0];
  if (!best) return { outcome: 'not found' };

  const { source, version } = best;
  if (live?.state === 'readable' && live.value === version.value) return { outcome: 'nothing to do', source };
  if (version.value < lastValue && flag !== '--snapshot') return { outcome: 'refused' };
  const isVaultAhead = live && (live.state === 'readable' || live.value > version.value);
  if (isVaultAhead && !flag) return { outcome: 'refused' };
  return { outcome: 'recovered', source, writes: new Map([[TARGET, version]]) };
}

/** A folder gets its missing secrets from the latest snapshot that has any of them. */
function predictFolder(model: Model, { snapshots }: View, folder: string): Prediction {
  /** What the snapshots after the source have in the folder. Vault still knows each of these names. */
  const survivors: { readonly seen: Version; readonly live: readonly Version[] }[] = [];
  let canUndelete = false;
  for (const source of snapshots) {
    const secrets = readableIn(source, model).filter(([name]) => name.startsWith(folder));
    canUndelete ||= secrets.some(([name]) => liveVersion(model, name)?.state === 'deleted');
    const missing = secrets.filter(([name]) => !liveVersion(model, name));
    if (missing.length === 0) {
      survivors.push(...secrets.map(([name, seen]) => ({ seen, live: model.engine!.secrets.get(name)! })));
      continue;
    }

    // KV version 1 does not show whether the survivors are from an earlier recovery.
    if (model.history.kvVersion === 1 && survivors.length > 0) return { outcome: 'refused' };
    if (survivors.some(({ seen, live }) => wasCreatedAgain(seen, live))) return { outcome: 'refused' };
    if (missing.some(([name, { value }]) => value < lastSeenValue(model, snapshots, name)))
      return { outcome: 'refused' };
    return { outcome: 'recovered', source, writes: new Map(missing), canUndelete };
  }
  const isInVault = [...(model.engine?.secrets.keys() ?? [])].some((name) => name.startsWith(folder));
  // Without any snapshot, nothing shows that the folder is complete.
  return { outcome: isInVault && snapshots.length > 0 ? 'nothing to do' : 'not found', canUndelete };
}

function wasCreatedAgain(seen: Version, live: readonly Version[]): boolean {
  return live.at(-1)!.state === 'readable' && live[0]!.value > seen.value;
}

/** A disabled engine is like a folder that has lost everything, but it also comes back if it was always empty. */
function predictEngine(model: Model, view: View): Prediction {
  const prediction = predictFolder(model, view, '');
  if (prediction.outcome !== 'not found') return prediction;
  const hasExisted = view.snapshots.some((snapshot) => engineIn(snapshot, model));
  return { outcome: hasExisted ? 'recovered' : 'not found' };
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

function liveVersion({ engine }: Model, name: string): Version | undefined {
  return engine?.secrets.get(name)?.at(-1);
}

/** Returns the current value in the latest snapshot that knows the secret, even if it is destroyed there. */
function lastSeenValue(model: Model, snapshots: readonly ModelSnapshot[], name: string): number {
  const [latest] = snapshots.flatMap(
    (snapshot) => engineIn(snapshot, model)?.secrets.get(name)?.at(-1) ?? [],
  );
  return latest?.value ?? 0;
}

function readableIn(snapshot: ModelSnapshot, model: Model): readonly (readonly [string, Version])[] {
  return [...(engineIn(snapshot, model)?.secrets ?? [])]
    .map(([name, versions]) => [name, versions.at(-1)!] as const)
    .filter(([, { state }]) => state === 'readable');
}

/**
 * Returns the engine in a snapshot whose latest known path is that of the recovery. If two such engines have
 * existed at the same time, only the one that was there last counts, in older snapshots too.
 */
function engineIn(snapshot: ModelSnapshot, model: Model): ModelEngine | undefined {
  const snapshots = usableSnapshots(model);
  const sightings = [...snapshots, model].flatMap(({ engines }) => engines);
  const lastAtPath = sightings
    .filter((engine) => engine === sightings.findLast(({ id }) => id === engine.id))
    .filter(({ mount }) => mount === model.mount);
  const rivalsIn = ({ engines }: ModelSnapshot) =>
    lastAtPath.flatMap(({ id }) => engines.filter((engine) => engine.id === id));
  const replaced = snapshots
    .filter(({ index }) => index >= snapshot.index)
    .flatMap((later) => rivalsIn(later).slice(0, -1));
  return rivalsIn(snapshot).findLast((engine) => replaced.every(({ id }) => id !== engine.id));
}
