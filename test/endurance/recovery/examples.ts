import type { Run } from './check-history.ts';
import { type FaultStep, type History, SIBLING, type Step, TARGET, THIRD } from './history.ts';

/** The expected results are written out, so that the examples also test the model. */
interface Example extends Partial<History> {
  readonly steps: readonly Step[];
  /** The recovery, and then each printed command. The first write of a history stores 1, the second 2. */
  readonly runs: readonly Run[];
}

const write: Step = { kind: 'write', name: TARGET };
const softDelete: Step = { kind: 'soft delete', name: TARGET };
const destroy: Step = { kind: 'destroy', name: TARGET, back: 0 };
const purge: Step = { kind: 'purge', name: TARGET };
const snapshot: Step = { kind: 'snapshot' };
const restore: Step = { kind: 'restore', back: 0 };
const failover: Step = { kind: 'failover' };
const damagePrevious: FaultStep = {
  kind: 'fault',
  fault: 'flipped byte',
  back: 1,
  destinations: [0],
  percent: 50,
};
const loseManifest = (back: number): Step => ({ ...damagePrevious, fault: 'manifest deleted', back });
/** A folder with three secrets, of which the third is then purged on purpose. */
const retireThird: readonly Step[] = [
  write,
  { ...write, name: SIBLING },
  { ...write, name: THIRD },
  snapshot,
  { ...purge, name: THIRD },
  snapshot,
];

const writeSibling: Step = { ...write, name: SIBLING };
const writeThird: Step = { ...write, name: THIRD };
const fillFolder: readonly Step[] = [write, writeSibling, writeThird, snapshot];
/** Two secrets are overwritten by mistake. After the next snapshot, the third is rotated. */
const overwriteTwo: readonly Step[] = [...fillFolder, write, writeSibling, snapshot, writeThird];

const refused: Run = { code: 5, written: {} };
const nothingToWrite: Run = { code: 0, written: {} };
const notFound: Run = { code: 1, written: {} };
const recovered = (value: number): Run => ({ code: 0, written: { [TARGET]: value } });
const twoRecovered: Run = { code: 0, written: { [TARGET]: 1, [SIBLING]: 2 } };
const allRecovered: Run = { code: 0, written: { [TARGET]: 1, [SIBLING]: 2, [THIRD]: 3 } };

export const EXAMPLES: Readonly<Record<string, Example>> = {
  'finds a destroyed version in an earlier snapshot': {
    steps: [write, write, snapshot, destroy, snapshot],
    runs: [recovered(2)],
  },
  'refuses if no snapshot has the destroyed version': {
    steps: [write, snapshot, write, destroy],
    runs: [refused, recovered(1)],
  },
  'refuses to skip a damaged snapshot': {
    steps: [write, snapshot, write, snapshot, purge, snapshot, damagePrevious],
    runs: [refused, recovered(1)],
  },
  'uses the intact copy of a damaged snapshot': {
    destinationCount: 2,
    steps: [write, snapshot, write, snapshot, purge, snapshot, damagePrevious],
    runs: [recovered(2)],
  },
  'finds a value that only the safety snapshot has': {
    steps: [write, snapshot, purge, snapshot, write, restore],
    runs: [recovered(2)],
  },
  'fails for a folder if there is no snapshot before the chosen time': {
    goal: 'folder',
    before: 1,
    steps: [write, snapshot],
    runs: [notFound],
  },
  'follows a moved engine': {
    steps: [write, snapshot, { kind: 'move' }, purge],
    runs: [recovered(1)],
  },
  'refuses to recover an engine from before a damaged snapshot': {
    goal: 'engine',
    steps: [write, snapshot, write, snapshot, { kind: 'disable' }, snapshot, damagePrevious],
    runs: [refused, recovered(1)],
  },
  'prints a command that works for an engine that was moved and then disabled': {
    goal: 'engine',
    steps: [
      write,
      snapshot,
      { kind: 'move' },
      snapshot,
      snapshot,
      { kind: 'disable' },
      snapshot,
      damagePrevious,
    ],
    runs: [refused, recovered(1)],
  },
  'offers the latest loss of a folder first, and leaves out a secret that was purged before': {
    goal: 'folder',
    steps: [...retireThird, destroy, { ...destroy, name: SIBLING }],
    runs: [refused, { code: 0, written: { [TARGET]: 1, [SIBLING]: 2 } }],
  },
  'recovers the deleted and destroyed secrets of a folder at a time, but not one that was purged before': {
    goal: 'folder',
    before: 2,
    steps: [...retireThird, softDelete, { ...destroy, name: SIBLING }],
    runs: [{ code: 0, written: { [TARGET]: 1, [SIBLING]: 2 } }],
  },
  'uses the version that was current between two snapshots': {
    before: 2,
    steps: [write, snapshot, write, write, snapshot],
    runs: [recovered(2)],
  },
  'uses the version that was current between two snapshots if only the later one has it': {
    before: 3,
    steps: [write, snapshot, write, write, snapshot, purge],
    runs: [recovered(2)],
  },
  'refuses on a former leader whose latest snapshot is outdated': {
    threeNodes: 'former leader',
    steps: [write, snapshot, write, failover, snapshot, purge],
    runs: [refused, recovered(1)],
  },
  'treats a restore on three nodes like a failover': {
    threeNodes: 'leader',
    steps: [snapshot, write, restore, { kind: 'enable' }],
    runs: [refused, recovered(1)],
  },
  'offers the later snapshot despite a gap if only that has the secret': {
    before: 3,
    steps: [{ ...write, name: SIBLING }, snapshot, write, snapshot, snapshot, purge, damagePrevious],
    runs: [refused, recovered(2)],
  },
  'undoes a restore that has rolled back a secret': {
    steps: [write, snapshot, write, restore],
    runs: [refused, recovered(2)],
  },
  'does not trust the versions in Vault if a missing snapshot might show a restore': {
    before: 2,
    steps: [write, snapshot, write, restore, loseManifest(0), loseManifest(1)],
    runs: [refused, nothingToWrite],
  },
  'does not trust the versions in Vault if another node might have restored the cluster': {
    threeNodes: 'standby',
    before: 2,
    steps: [write, snapshot, write, restore],
    runs: [notFound],
  },
  'offers a choice that works for a secret that was deleted and written again': {
    steps: [write, snapshot, softDelete, write],
    runs: [refused, recovered(1)],
  },
  'offers a choice that works for a secret that was destroyed and written again': {
    steps: [write, snapshot, destroy, snapshot, write],
    runs: [refused, recovered(1)],
  },
  'replaces the values that the operator chooses, and leaves a rotated one': {
    goal: 'folder',
    dialog: { entry: 1, replaces: true },
    steps: overwriteTwo,
    runs: [twoRecovered],
  },
  'replaces the values of an entry in KV version 1, after a declined plan': {
    kvVersion: 1,
    goal: 'folder',
    dialog: { entry: 1, slips: true, replaces: true },
    steps: overwriteTwo,
    runs: [twoRecovered],
  },
  'succeeds if the operator leaves all values': {
    goal: 'folder',
    dialog: { entry: 1, replaces: false },
    steps: overwriteTwo,
    runs: [nothingToWrite],
  },
  'fails for an overwritten folder with --yes alone, and prints one command for all of it': {
    goal: 'folder',
    before: 4,
    steps: overwriteTwo,
    runs: [refused, allRecovered],
  },
  'succeeds for an overwritten folder with --no-overwrite': {
    goal: 'folder',
    before: 4,
    overwrite: false,
    steps: overwriteTwo,
    runs: [nothingToWrite, allRecovered],
  },
  'does not offer a snapshot from before the folder existed instead of a damaged one': {
    goal: 'folder',
    before: 1,
    steps: [{ kind: 'enable' }, snapshot, write, snapshot, { ...damagePrevious, back: 0 }],
    runs: [refused],
  },
  'has separate entries for deletions that no single time undoes': {
    goal: 'folder',
    dialog: { entry: 0, replaces: true },
    steps: [
      write,
      writeThird,
      snapshot,
      { ...softDelete, name: THIRD },
      writeSibling,
      softDelete,
      { ...softDelete, name: SIBLING },
    ],
    runs: [{ code: 0, written: { [TARGET]: 1, [SIBLING]: 3 } }],
  },
  'has separate entries for a folder that was overwritten twice': {
    goal: 'folder',
    dialog: { entry: 0, replaces: true },
    steps: [write, writeSibling, snapshot, write, writeSibling, write, writeSibling],
    runs: [{ code: 0, written: { [TARGET]: 3, [SIBLING]: 4 } }],
  },
  'counts a secret that was created again as part of the entry for its purge': {
    goal: 'folder',
    dialog: { entry: 0, replaces: true },
    steps: [...fillFolder, purge, { ...purge, name: SIBLING }, { ...purge, name: THIRD }, write],
    runs: [allRecovered],
  },
  'keeps a value that was written after the purge that the entry names': {
    goal: 'folder',
    dialog: { entry: 0, replaces: true },
    steps: [...fillFolder, purge, writeSibling],
    runs: [recovered(1)],
  },
  'undoes the entry for an overwrite although the secret was deleted since': {
    goal: 'folder',
    dialog: { entry: 1, replaces: true },
    steps: [...fillFolder, write, writeSibling, softDelete],
    runs: [twoRecovered],
  },
};
