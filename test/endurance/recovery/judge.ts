// Judges a recovery by what Vault served at each moment. It knows nothing about how a command finds its data.
//
// - Whatever a command writes is what Vault served at the named moment, or for a lost secret or engine, last.
// - With exit code 0, all of that is back. Nothing else ever changes.
// - Going back to before an entry in the list of changes undoes all that the entry names.
// - A folder only replaces a value, or buries a newer deleted version, if the operator has chosen that secret, or a
//   script has `--overwrite`.
// - The exit code is 5 if a secret still differs, unless it was left on purpose.
// - Without a time, a folder or a secret that Vault serves only gets a list of choices.
// - A command can only fail for a reason that the model knows.
//
// There are two allowances, and users are told about both: a value that has left no trace, and a change whose time
// is not recorded. Nothing here comes from src/.

import { isDeepStrictEqual } from 'node:util';
import { type Goal, SECRET_NAMES } from './history.ts';
import {
  isDeleted,
  isIntactOn,
  isServed,
  type Model,
  type ModelEngine,
  type ModelSnapshot,
  type Moment,
  type Version,
} from './model.ts';
import { PathHistory } from './path-history.ts';

const EXIT_REFUSED = 5;

/** For each engine, the number of each secret's current version, and its value if Vault serves it. */
export type Served = Record<
  string,
  Record<string, { number: number; value: number | 'deleted' | 'destroyed' }>
>;

export interface Request {
  readonly goal: Goal;
  /** The secret or folder inside the engine. It is empty for all other goals. */
  readonly name: string;
  /** The moment in `--before`. */
  readonly moment?: Moment | undefined;
  readonly snapshot?: ModelSnapshot | undefined;
  /** The secrets of the entry that the operator has chosen in a terminal. */
  readonly named?: readonly string[] | undefined;
  /** The secrets that the operator has left out in a terminal. */
  readonly left?: readonly string[];
  /** Whether to replace values in a folder. It is undefined for a script without a flag. */
  readonly overwrite?: boolean | undefined;
  /** Whether an earlier command has printed this one. */
  readonly isPrinted: boolean;
}

export interface Observation {
  readonly code: number;
  /** What Vault serves after the command. The model still has the state before it. */
  readonly served: Served;
  /** The paths in the command's table. */
  readonly listedPaths: readonly string[];
  readonly hasPrintedCommand: boolean;
  /** Whether a fix has the command that lists the other versions of a secret. */
  readonly pointsToVersions: boolean;
}

/** What a secret should get back. Undefined means that Vault served nothing then. */
interface Target {
  readonly name: string;
  /** The version that the traces show. */
  readonly traced: Version | undefined;
  /** The version that Vault really served. It only differs because of the two allowances. */
  readonly actual: Version | undefined;
}

/** Returns what the command has done wrong. */
export function judge(model: Model, request: Request, observation: Observation): readonly string[] {
  if (request.goal === 'restore' || request.goal === 'bootstrap')
    return judgeRollback(model, request, observation);

  const { readings, isAmbiguous } = PathHistory.listReadings(model);
  const isPrintedSnapshot = request.isPrinted && request.snapshot !== undefined;
  const canFail = !isPrintedSnapshot && (isAmbiguous || hasObstacle(model));
  const judgeScript = needsChoice(model, request) ? judgeChoices : judgeRecovery;
  const judgeReading = request.named ? judgeEntry : judgeScript;
  const verdicts = readings.map((path) => judgeReading(model, path, request, observation, canFail));
  return verdicts.find((violations) => violations.length === 0) ?? verdicts[0]!;
}

export function toServed(engines: readonly ModelEngine[]): Served {
  const served: Served = {};
  for (const { mount, secrets } of engines) {
    served[mount] = {};
    for (const [name, versions] of secrets) {
      const { number, value, deletedAt, isDestroyed } = versions.at(-1)!;
      const state = isDestroyed ? 'destroyed' : 'deleted';
      served[mount][name] = { number, value: isDestroyed || deletedAt ? state : value };
    }
  }
  return served;
}

/**
 * Whether the host of the recovery might lack a snapshot. Any command can fail then, but never with wrong data. A
 * restore resets the leader's `active_time`, so on three nodes, it cannot be told from a failover.
 */
function hasObstacle({ hasFaults, formerLeader, snapshots, history: { threeNodes } }: Model): boolean {
  const hasLedThroughout = formerLeader === undefined && snapshots.every(({ restored }) => !restored);
  return hasFaults || (threeNodes !== undefined && !(threeNodes === 'leader' && hasLedThroughout));
}

/** Returns the descriptions whose condition is true. */
function listViolations(conditions: Readonly<Record<string, boolean>>): readonly string[] {
  return Object.keys(conditions).filter((description) => conditions[description]);
}

function judgeRollback(model: Model, request: Request, { code, served }: Observation): readonly string[] {
  const { index } = request.moment ?? model.moments.at(-1)!;
  const source = request.snapshot ?? model.snapshots.findLast((snapshot) => snapshot.index <= index);
  // The restore after a safety snapshot has no recorded time, so the moment can be on either side of it.
  const restored = request.snapshot ? undefined : source?.restored;
  const isRight = [source, restored].some(
    (state) => state && isDeepStrictEqual(served, toServed(state.engines)),
  );
  const canFail = !request.isPrinted && (!source || restored !== undefined || hasObstacle(model));
  return listViolations({
    'succeeded with another state than that of the last snapshot': code === 0 && !isRight,
    'failed, but changed something': code !== 0 && !isDeepStrictEqual(served, toServed(model.engines)),
    'failed without a reason': code !== 0 && !canFail,
  });
}

function needsChoice(model: Model, { goal, name, moment, snapshot }: Request): boolean {
  if (moment || snapshot) return false;
  return goal === 'folder' || (goal === 'secret' && isServed(liveVersion(model, name)));
}

function judgeChoices(
  model: Model,
  path: PathHistory,
  request: Request,
  { code, served, hasPrintedCommand }: Observation,
  canFail: boolean,
): readonly string[] {
  const differsFromNow = (snapshot: ModelSnapshot) =>
    listNames(request).some((name) => {
      const version = path.servedAt(snapshot, name);
      return version !== undefined && version.value !== served[model.mount]?.[name]?.value;
    });
  // If an older snapshot is out of reach, the command only has to say that its search was incomplete.
  const hasChange = model.snapshots
    .filter((snapshot) => isIntactOn(snapshot, model.recoveryHost) || snapshot === model.snapshots.at(-1))
    .some(differsFromNow);
  const offersChoice = code === EXIT_REFUSED && hasPrintedCommand;
  const isInVault = listNames(request).some((name) => isServed(liveVersion(model, name)));
  return listViolations({
    'wrote something without a choice': !isDeepStrictEqual(served, toServed(model.engines)),
    'succeeded, although something has changed': hasChange && code === 0,
    'offered no choice': hasChange && !offersChoice && !canFail,
    'failed without a reason': isInVault && code !== 0 && !offersChoice && !canFail,
  });
}

/**
 * The terminal does not show which time an entry stands for. So the result must be right for a single moment, at
 * which each named secret had a value that it then lost.
 */
function judgeEntry(
  model: Model,
  path: PathHistory,
  request: Request,
  observation: Observation,
  canFail: boolean,
): readonly string[] {
  const precedesLoss = (moment: Moment, name: string) => {
    const { traced } = findTarget(model, path, { ...request, moment }, name);
    // The list leaves out the snapshots that are out of reach.
    const traces = path.listTracesAfter(moment).slice(0, canFail ? undefined : 1);
    return traced && traces.some((trace) => path.servedAt(trace, name)?.value !== traced.value);
  };
  // An obstacle can keep a named secret away, but it is no excuse for those that were written.
  const isExcused = canFail && observation.code !== 0;
  const isWritten = (name: string) =>
    !isDeepStrictEqual(toServed(model.engines)[model.mount]?.[name], observation.served[model.mount]?.[name]);
  const names = isExcused ? request.named!.filter(isWritten) : request.named!;
  const verdicts = model.moments
    .filter((moment) => names.every((name) => precedesLoss(moment, name)))
    .map((moment) => judgeRecovery(model, path, { ...request, moment }, observation, canFail));
  return (
    verdicts.sort((a, b) => a.length - b.length)[0] ?? ['no single time undoes all that the entry names']
  );
}

function judgeRecovery(
  model: Model,
  path: PathHistory,
  request: Request,
  observation: Observation,
  canFail: boolean,
): readonly string[] {
  const { code, served, hasPrintedCommand, pointsToVersions } = observation;
  const targets = listNames(request).map((name) => findTarget(model, path, request, name));
  const omitTargets = (state: Served): Served => {
    const others = Object.entries(state[model.mount] ?? {}).filter(
      ([name]) => !listNames(request).includes(name),
    );
    return { ...state, [model.mount]: Object.fromEntries(others) };
  };
  const engineMoment = findEngineMoment(model, path, request);
  const hadEngine = engineMoment !== undefined && path.engineAt(engineMoment) !== undefined;
  const isEngineBack = request.goal === 'engine' && model.mount in served;

  const hasNoSnapshot = request.goal === 'folder' && engineMoment === undefined;
  const hasNothing = request.goal === 'engine' ? !hadEngine : targets.every(({ traced }) => !traced);
  const isBlocked = (target: Target) => hasReasonToDiffer(model, path, request, target);
  const hasReason =
    canFail || targets.some(isBlocked) || (!request.isPrinted && (hasNothing || hasNoSnapshot));
  // In a folder, a secret that cannot come back is no excuse for the others.
  const isFolderPlanned = request.goal === 'folder' && !canFail && !hasNoSnapshot && !hasNothing;
  const isDue = (target: Target) => code === 0 || (isFolderPlanned && !isBlocked(target));
  // The list of versions is the next step for a lost value. One that only lacks an answer needs its command.
  const lacksAnswer = (target: Target) =>
    isBlocked(target) &&
    target.traced?.value === target.actual?.value &&
    !path.isLost(target.name, target.traced!);
  const needsCommand = request.goal !== 'folder' || (isFolderPlanned && targets.some(lacksAnswer));
  const hasNextStep = hasPrintedCommand || (pointsToVersions && !needsCommand);
  return [
    ...targets.flatMap((target) => judgeSecret(model, request, target, observation, isDue(target))),
    ...listViolations({
      'failed with another exit code than 5': isFolderPlanned && code !== 0 && code !== EXIT_REFUSED,
      'changed something else': !isDeepStrictEqual(omitTargets(served), omitTargets(toServed(model.engines))),
      'enabled an engine that did not exist then': isEngineBack && !hadEngine,
      'succeeded without the engine': request.goal === 'engine' && code === 0 && !isEngineBack,
      'failed without a reason': code !== 0 && !hasReason,
      'refused without a command that continues': code === EXIT_REFUSED && !hasNextStep,
    }),
  ];
}

/** Whether this secret is a reason for the command to fail. */
function hasReasonToDiffer(model: Model, path: PathHistory, request: Request, target: Target): boolean {
  const { name, traced } = target;
  const { goal, left, overwrite } = request;
  if (!traced || left?.includes(name)) return false;
  const live = liveVersion(model, name);
  if (goal === 'folder' && isServed(live)) {
    if (live.value === traced.value || overwrite === false) return false;
    return overwrite === undefined || path.isLost(name, traced);
  }
  const isHeldBack = wouldBury(model, request, name, traced) && !overwrite;
  return isHeldBack || path.isLost(name, traced);
}

/** With `isDue`, the secret has to be back, unless the operator has chosen otherwise. */
function judgeSecret(
  model: Model,
  request: Request,
  { name, traced, actual }: Target,
  { served, listedPaths }: Observation,
  isDue: boolean,
): readonly string[] {
  const before = toServed(model.engines)[model.mount]?.[name];
  const after = served[model.mount]?.[name];
  const isChanged = !isDeepStrictEqual(before, after);
  const rightVersion = [traced, actual].find((version) => version && version.value === after?.value);
  const hasValue = request.goal === 'folder' && isServed(liveVersion(model, name));
  const isLeft = request.left?.includes(name) ?? false;
  const canReplace = request.overwrite === true;
  const isKept = isLeft || (hasValue && request.overwrite === false);
  const canStayAway = request.goal !== 'secret' && !request.named?.includes(name) && !(traced && actual);
  const isSettled = !isDue || rightVersion !== undefined || canStayAway;
  const right = [traced, actual].map((version) => version?.value ?? 'nothing').join(' or ');
  return listViolations({
    [`${name}: wrote something else than ${right}`]: isChanged && !rightVersion,
    [`${name}: wrote the value that it already had`]: isChanged && before?.value === after?.value,
    [`${name}: was written, although it was left out`]: isChanged && isLeft,
    [`${name}: replaced a value in a folder`]: isChanged && hasValue && !canReplace,
    [`${name}: buried a newer deleted version`]:
      isChanged && !canReplace && rightVersion !== undefined && wouldBury(model, request, name, rightVersion),
    [`${name}: did not get back ${right}`]: !isSettled && !isKept,
    [`${name}: is overwritten, but not listed`]:
      !isSettled && isKept && !listedPaths.includes(`${model.mount}${name}`),
  });
}

function findTarget(model: Model, path: PathHistory, request: Request, name: string): Target {
  const { goal, moment, snapshot } = request;
  const exactly = (version: Version | undefined) => ({ name, traced: version, actual: version });
  // Naming both a secret and a snapshot asks for the last value that the snapshot has, even a deleted one.
  if (goal === 'secret' && snapshot)
    return exactly(path.versionsAt(snapshot, name).findLast(({ isDestroyed }) => !isDestroyed));
  if (goal === 'secret' && !moment) return exactly(path.findLastVersion(name));

  const engineMoment = findEngineMoment(model, path, request);
  if (!moment) return exactly(engineMoment && path.servedAt(engineMoment, name));
  // Vault does not record when an engine was replaced.
  const isReplaced =
    goal === 'engine' && engineMoment && path.engineAt(engineMoment)?.id !== path.engineAt(moment)?.id;
  const dated = isReplaced ? engineMoment : path.findLastDated(moment, name);
  return { name, traced: path.servedAt(dated, name), actual: path.servedAt(moment, name) };
}

/** Returns the snapshot that shows whether the engine existed, because Vault records no time for that. */
function findEngineMoment(
  model: Model,
  path: PathHistory,
  { moment, snapshot }: Request,
): Moment | undefined {
  if (moment) return model.snapshots.findLast(({ index }) => index <= moment.index);
  return snapshot ?? path.findLastWithEngine();
}

function wouldBury(model: Model, { goal }: Request, name: string, { writtenAt }: Version): boolean {
  const live = liveVersion(model, name);
  return goal === 'folder' && isDeleted(live) && live!.writtenAt > writtenAt;
}

function listNames({ goal, name }: Request): readonly string[] {
  return goal === 'secret' ? [name] : SECRET_NAMES.filter((secretName) => secretName.startsWith(name));
}

function liveVersion({ engine }: Model, name: string): Version | undefined {
  return engine?.secrets.get(name)?.at(-1);
}
