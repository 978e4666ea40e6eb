// Asks the operator questions. They go to stderr, because stdout has the result.

import type { Host } from '../base/host.ts';
import { type Advice, SnapshotError } from '../errors.ts';
import type { CommandContext } from './context.ts';
import { printQuestion } from './render/print.ts';

/** Asks a question, and returns the answer. Without a terminal, throws an error with this advice. */
export async function askOperator(
  question: string,
  advice: Advice,
  { host, stop }: CommandContext,
): Promise<string> {
  if (!host.isStdinTerminal) throw new SnapshotError('refused', 'cannot ask without a terminal', { advice });
  printQuestion(question, host);
  return (await host.readLine(stop))?.trim() ?? '';
}

/**
 * Turns off the terminal's echo while `read` runs. Throws an error with this advice if that is impossible.
 */
export async function withHiddenInput<Result>(
  { terminal }: Host,
  advice: Advice,
  read: () => Promise<Result>,
): Promise<Result> {
  if (!terminal.setEcho(false))
    throw new SnapshotError('refused', 'cannot hide your input without a terminal and "stty"', { advice });
  try {
    return await read();
  } finally {
    terminal.setEcho(true);
  }
}

/** Asks a yes-or-no question. Every answer except "y" and "yes" means no. */
export async function confirm(question: string, context: CommandContext): Promise<boolean> {
  return /^y(es)?$/i.test(await askOperator(`${question} [y/N] `, 'add --yes', context));
}
