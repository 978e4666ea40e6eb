// Asks the operator questions. They go to stderr, because stdout has the result.

import type { Host } from '../base/host.ts';
import { type Advice, SnapshotError } from '../errors.ts';
import type { CommandContext } from './context.ts';
import { printQuestion } from './render/print.ts';

/** Asks a question, and returns the visible answer. Without a terminal, throws an error with this advice. */
export async function askOperator(
  question: string,
  advice: Advice,
  { host, stop }: CommandContext,
): Promise<string> {
  if (!host.isStdinTerminal) throw new SnapshotError('refused', 'cannot ask without a terminal', { advice });
  const wasHidden = host.terminal.showInput();
  printQuestion(question, host);
  const answer = await host.readLine(stop);
  if (wasHidden) host.terminal.hideInput();
  return answer?.trim() ?? '';
}

/**
 * Turns off the terminal's echo for the rest of the command, except for visible questions and shells. Throws an
 * error with this advice if that is impossible.
 */
export function requireHiddenInput({ terminal }: Host, advice: Advice): void {
  if (!terminal.hideInput())
    throw new SnapshotError('refused', 'cannot hide your input without a terminal and "stty"', { advice });
}

/** Asks a yes-or-no question. Every answer except "y" and "yes" means no. */
export async function confirm(question: string, context: CommandContext): Promise<boolean> {
  return /^y(es)?$/i.test(await askOperator(`${question} [y/N] `, 'add --yes', context));
}
