// Plays the operator in the dialog of `recover`. It only knows what the terminal shows.

import { type Dialog, TARGET } from './history.ts';

export class Operator {
  /** The secrets that the last chosen entry names. It is undefined until the command shows a list. */
  named: readonly string[] | undefined;
  /** The secrets that the operator has left out of the plan for a folder. */
  left: readonly string[] = [];
  readonly #dialog: Dialog;
  readonly #folder: string | undefined;
  #step: 'no choice yet' | 'wrong entry' | 'right entry' = 'no choice yet';

  constructor(dialog: Dialog, folder: string | undefined) {
    this.#dialog = dialog;
    this.#folder = folder;
  }

  /** Answers the question at the end of this screen. It never accepts outdated data. */
  answer(screen: string): string {
    const question = screen.split('\n').at(-1)!;
    if (question.includes('which change?')) return this.#choose(screen, question);
    const isRightEntry = this.#step !== 'wrong entry';
    if (question.startsWith('Write ')) return isRightEntry ? 'y' : 'n';
    if (!question.startsWith('Recover which?') || !isRightEntry) return 'n';
    const rows = readPlan(screen).map((row) => ({ ...row, name: `${this.#folder}${row.name}` }));
    // Secrets that are simply gone come back. Of the others, only those of the entry count as damaged.
    const left = rows.filter(({ name, state, isMarked }) => {
      const hasNewerValue = state === 'overwritten' || isMarked;
      return hasNewerValue && !(this.#dialog.replaces && this.named!.includes(name));
    });
    this.left = left.map(({ name }) => name);
    return left.length > 0 ? `all but ${left.map(({ number }) => number)}` : 'all';
  }

  #choose(screen: string, question: string): string {
    if (this.#step === 'right entry') return 'q';
    const entries = readEntries(screen);
    const { entry, slips } = this.#dialog;
    if (entry >= entries.length && question.includes('o for older')) return 'o';

    this.#step = slips && this.#step === 'no choice yet' ? 'wrong entry' : 'right entry';
    const index = (this.#step === 'wrong entry' ? entry + 1 : entry) % entries.length;
    const names = /\((.+)\)/.exec(entries[index]!.what)?.[1]?.split(', ');
    this.named = this.#folder ? names!.map((name) => `${this.#folder}${name}`) : [TARGET];
    return String(index + 1);
  }
}

/** Returns the entries of the last list of changes on this screen. */
export function readEntries(screen: string) {
  const list = screen.slice(screen.lastIndexOf('Changes of '));
  const entries = list.matchAll(/^ {1,2}\d+ {2}(.+)\n.* (\S+ \S+Z)$/gm);
  return [...entries].map(([, what, end]) => ({ what: what!, endMs: Date.parse(end!) }));
}

/** Returns the rows of the last plan for a folder on this screen. Only an exact time becomes `changedAtMs`. */
export function readPlan(screen: string) {
  const lines = screen.slice(screen.lastIndexOf('\n# ')).match(/^\d+ {2}.+$/gm) ?? [];
  return lines.map((line) => {
    const [number, name = '', state = '', time = ''] = line.split(/ {2,}/);
    const changedAtMs = /^\d/.test(time) ? Date.parse(time) : undefined;
    return { number, name, state, isMarked: state.endsWith('*'), changedAtMs };
  });
}
