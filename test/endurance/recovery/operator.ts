// Plays the operator in the dialog of `recover`. It only knows what the terminal shows.

import { type Dialog, TARGET } from './history.ts';

export class Operator {
  /** The secrets that the last chosen entry names. It is undefined until the command shows a list. */
  named: readonly string[] | undefined;
  /** Whether to replace values. It is undefined if the command has not asked that for this entry. */
  overwrite: boolean | undefined;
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
    if (!/^(Also replace|Replace) th/.test(question)) return 'n';
    this.overwrite = isRightEntry && this.#dialog.replaces;
    return this.overwrite ? 'y' : 'n';
  }

  #choose(screen: string, question: string): string {
    if (this.#step === 'right entry') return 'q';
    const entries = screen.slice(screen.lastIndexOf('Changes of ')).match(/^ {1,2}\d+ {2}.+$/gm)!;
    const { entry, slips } = this.#dialog;
    if (entry >= entries.length && question.includes('o for older')) return 'o';

    this.#step = slips && this.#step === 'no choice yet' ? 'wrong entry' : 'right entry';
    const index = (this.#step === 'wrong entry' ? entry + 1 : entry) % entries.length;
    const names = /\((.+)\)/.exec(entries[index]!)?.[1]?.split(', ');
    this.named = this.#folder ? names!.map((name) => `${this.#folder}${name}`) : [TARGET];
    this.overwrite = undefined;
    return String(index + 1);
  }
}
