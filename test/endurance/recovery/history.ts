// A *history* is what happens to a cluster and its snapshots, followed by one recovery. It is plain data, and
// any sequence of steps is valid: a step that is impossible at its turn does nothing. So fast-check can shrink
// a history by leaving steps out.
//
// There are few names, and most steps concern the secret that is recovered, so that the steps interact.

import fc from 'fast-check';

export const FOLDER = 'team/';
/** The secret that the recovery of a single secret asks for. */
export const TARGET = 'team/db';
export const SIBLING = 'team/api';
export const THIRD = 'team/former';
/** This name begins like the folder's, but is outside of it. */
const OUTSIDER = 'teams';
export const SECRET_NAMES = [TARGET, SIBLING, THIRD, OUTSIDER];

const FILE_FAULTS = [
  'flipped byte',
  'truncated',
  'deleted',
  'deleted with manifest',
  'replaced by older',
  'manifest deleted',
  'manifest garbage',
] as const;
type FileFault = (typeof FILE_FAULTS)[number];

/** `back` counts versions or snapshots from the latest one, which is 0. It wraps around. */
export type Step =
  | { readonly kind: 'write' | 'soft delete' | 'undelete' | 'purge'; readonly name: string }
  | { readonly kind: 'destroy'; readonly name: string; readonly back: number }
  | { readonly kind: 'enable' | 'disable' | 'snapshot' | 'failover' }
  /** After `move`, later steps follow the engine. After `move aside`, they use a new one at the old path. */
  | { readonly kind: 'move' | 'move aside' }
  | { readonly kind: 'restore'; readonly back: number }
  | FaultStep
  | { readonly kind: 'garble catalog'; readonly destination: number };

export interface FaultStep {
  readonly kind: 'fault';
  readonly fault: FileFault;
  readonly back: number;
  readonly destinations: readonly number[];
  /** Where in the file a byte is flipped, or the rest is cut off. */
  readonly percent: number;
}

export type Goal = 'secret' | 'folder' | 'engine' | 'restore' | 'bootstrap';

/** What the operator does in a terminal. */
export interface Dialog {
  /** The index of the entry to choose from the list of changes. It wraps around. */
  readonly entry: number;
  /** Whether they first choose another entry, and decline its plan. */
  readonly slips?: boolean;
  readonly replaces: boolean;
}

export interface History {
  readonly kvVersion: 1 | 2;
  readonly destinationCount: 1 | 2;
  readonly steps: readonly Step[];
  readonly goal: Goal;
  /** Sets `--before` to a moment, counted from the present. Each change and each snapshot begins a moment. */
  readonly before?: number | undefined;
  /** If a command prints several others, this says which one is run. It wraps around. */
  readonly choice?: number;
  /** Adds `--overwrite` or `--no-overwrite` to the script that recovers a folder. */
  readonly overwrite?: boolean | undefined;
  /** With this, a secret or a folder without `before` is recovered in a terminal. */
  readonly dialog?: Dialog | undefined;
  /** With this, the cluster has three nodes with their own disks, and the recovery runs on this one. */
  readonly threeNodes?: 'leader' | 'former leader' | 'standby' | undefined;
}

function weighted<const Value>(...choices: readonly (readonly [number, Value | fc.Arbitrary<Value>])[]) {
  return fc.oneof(
    ...choices.map(([weight, choice]) => ({
      weight,
      arbitrary: choice instanceof fc.Arbitrary ? choice : fc.constant(choice),
    })),
  );
}

type Steps = readonly Step[];

const sequence = (...parts: readonly fc.Arbitrary<Step | Steps>[]): fc.Arbitrary<Steps> =>
  fc.tuple(...parts).map((steps) => steps.flat());

/** Returns the steps in one of `period` cases. */
const sometimes = (period: number, steps: fc.Arbitrary<Step | Steps>) =>
  fc.oneof(
    { withCrossShrink: true },
    { weight: period - 1, arbitrary: fc.constant<Steps>([]) },
    { weight: 1, arbitrary: steps },
  );

const name = weighted<string>([7, TARGET], [3, SIBLING], [1, THIRD], [1, OUTSIDER]);
const back = weighted<number>([6, 0], [3, 1], [1, fc.nat(9)]);
const write = fc.record({ kind: fc.constant('write'), name });
const restore = fc.record({ kind: fc.constant('restore'), back });

const change = weighted<Step>(
  [10, write],
  [3, fc.record({ kind: fc.constant('soft delete'), name })],
  [1, fc.record({ kind: fc.constant('undelete'), name })],
  [6, fc.record({ kind: fc.constant('purge'), name })],
  [5, fc.record({ kind: fc.constant('destroy'), name, back })],
  [2, { kind: 'move' }],
  [1, { kind: 'move aside' }],
  [1, { kind: 'disable' }],
);

const fault = fc.record({
  kind: fc.constant('fault'),
  fault: fc.constantFrom(...FILE_FAULTS),
  back: weighted<number>([2, 0], [4, 1], [3, fc.nat(9)]),
  destinations: fc.constantFrom([0], [1], [0, 1]),
  percent: fc.nat(99),
});
const garbleCatalog = fc.record({ kind: fc.constant('garble catalog'), destination: fc.nat(1) });

/** A round ends with a snapshot, or with a restore, which takes two. */
const round = (failover: fc.Arbitrary<Step | Steps>) =>
  sequence(
    fc.array(change, { minLength: 1, maxLength: 2 }),
    sometimes(2, write),
    failover,
    weighted<Step>([6, { kind: 'snapshot' }], [1, restore]),
    sometimes(12, fault),
  );

const deletionOf = (secretName: string) =>
  fc.constantFrom<Step>(
    { kind: 'purge', name: secretName },
    { kind: 'soft delete', name: secretName },
    { kind: 'destroy', name: secretName, back: 0 },
  );

const deleteTarget: Step = { kind: 'purge', name: TARGET };
const secretLoss = weighted<Steps>(
  [7, [deleteTarget]],
  [4, [{ kind: 'destroy', name: TARGET, back: 0 }]],
  [2, [{ kind: 'soft delete', name: TARGET }]],
  [1, [{ kind: 'disable' }]],
  // A restore can also lose a secret: one that was created after the snapshot.
  [2, sequence(fc.constant([deleteTarget, { kind: 'snapshot' }]), write, restore)],
  [3, [{ kind: 'write', name: TARGET }]],
  [1, []],
);

const writeOf = (secretName: string) => fc.constant<Step>({ kind: 'write', name: secretName });
const someOfFolder = fc.shuffledSubarray([TARGET, SIBLING, THIRD], { minLength: 1 });
const forSomeOfFolder = (toSteps: (secretName: string) => fc.Arbitrary<Step | Steps>) =>
  someOfFolder.chain((names) => sequence(...names.map(toSteps)));

const folderAccident = weighted<Steps>(
  [3, forSomeOfFolder(writeOf)],
  [2, forSomeOfFolder(deletionOf)],
  // A client creates some of the deleted secrets again.
  [2, sequence(forSomeOfFolder(deletionOf), forSomeOfFolder(writeOf))],
);

/** The accident that makes the operator start each kind of recovery. A secret or folder needs an engine. */
const LOSSES: Readonly<Record<Goal, fc.Arbitrary<Steps>>> = {
  secret: sequence(secretLoss, fc.constant({ kind: 'enable' })),
  folder: sequence(
    weighted<Steps>(
      [3, sequence(deletionOf(TARGET), deletionOf(SIBLING), sometimes(2, deletionOf(THIRD)))],
      [1, secretLoss],
      [3, folderAccident],
      [4, sequence(folderAccident, folderAccident, sometimes(3, folderAccident))],
    ),
    fc.constant({ kind: 'enable' }),
  ),
  engine: fc.constant([{ kind: 'disable' }]),
  restore: secretLoss,
  bootstrap: fc.constant([]),
};

function historiesFor(goal: Goal, nodeCount: 1 | 3): fc.Arbitrary<History> {
  const failover = nodeCount === 3 ? sometimes(4, fc.constant({ kind: 'failover' })) : fc.constant([]);
  const writeFolder = fc.constant<Steps>([SIBLING, THIRD].map((name) => ({ kind: 'write', name })));
  return fc.record({
    kvVersion: weighted<1 | 2>([4, 2], [1, 1]),
    destinationCount: weighted<1 | 2>([4, 1], [1, 2]),
    steps: sequence(
      goal === 'folder' ? writeFolder : fc.constant([]),
      fc.array(write, { minLength: 1, maxLength: 4 }),
      fc.constant({ kind: 'snapshot' }),
      fc.array(round(failover), { minLength: 1, maxLength: 3 }).map((rounds) => rounds.flat()),
      sometimes(3, change),
      LOSSES[goal],
      failover,
      sometimes(2, fc.constant({ kind: 'snapshot' })),
      sometimes(4, fc.array(fault, { minLength: 1, maxLength: 2 })),
      sometimes(25, garbleCatalog),
    ),
    goal: fc.constant(goal),
    before: weighted<number | undefined>(
      [4, undefined],
      [3, fc.integer({ min: 1, max: 5 })],
      [1, fc.nat(20)],
    ),
    choice: fc.nat(3),
    overwrite: weighted<boolean | undefined>([2, undefined], [1, true], [1, false]),
    dialog: weighted<Dialog | undefined>(
      [goal === 'folder' ? 1 : 3, undefined],
      [3, fc.record({ entry: back, slips: fc.boolean(), replaces: weighted([3, true], [1, false]) })],
    ),
    threeNodes:
      nodeCount === 3
        ? weighted<History['threeNodes']>([4, 'leader'], [2, 'former leader'], [1, 'standby'])
        : fc.constant(undefined),
  });
}

export function historiesOn(nodeCount: 1 | 3): fc.Arbitrary<History> {
  return weighted<History>(
    [20, historiesFor('secret', nodeCount)],
    [26, historiesFor('folder', nodeCount)],
    [7, historiesFor('engine', nodeCount)],
    [4, historiesFor('restore', nodeCount)],
    // A server that is bootstrapped from three running nodes would forward its requests to them.
    [nodeCount === 1 ? 1 : 0, historiesFor('bootstrap', nodeCount)],
  );
}
