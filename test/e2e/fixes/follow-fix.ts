import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { expect } from 'vitest';
import type { ProgramHost } from '../../support/catalog/program-host.ts';
import type { Fixture } from './fixture.ts';

/**
 * What an operator knows and decides while following a fix. Every command that is not mentioned here runs as
 * it is written.
 */
export interface Operator {
  /**
   * The manual steps. Each key is a phrase of the fix, and its function does what that phrase says. A key can
   * also be the command of another program, which the function then replaces.
   */
  readonly steps?: Readonly<Record<string, () => unknown>>;
  /**
   * The beginnings of the commands whose condition does not apply, such as "if they were deleted on purpose".
   */
  readonly skips?: readonly string[];
  /** The beginnings of the commands that are meant to show the problem, and therefore fail. */
  readonly failing?: readonly string[];
  /** The values that replace placeholders in the commands, such as `PATH`. */
  readonly placeholders?: Readonly<Record<string, string>>;
  /**
   * Whether a step changes the configuration. Only then does the command after "If you change the
   * configuration" run.
   */
  readonly changesConfiguration?: true;
  /** Where the commands run, if the fix names another host than the one that has sent the alert. */
  readonly host?: ProgramHost;
  /** The keys that the operator types when a command asks for them. */
  readonly unsealKeys?: readonly string[];
}

/** Matches each quoted command in the text of a fix. */
const COMMAND = /(?<=")(?:vault-snapshotd|systemctl|timedatectl|aws|az|vault|bao|restic|rustic) [^"]+(?=")/g;
const ONLY_AFTER_A_CHANGE = 'If you change the configuration, run "';

/** Runs the commands of a fix and performs its other steps, in the order of the text. */
export async function followFix(fix: string, operator: Operator, fixture: Fixture): Promise<void> {
  const { steps = {}, skips = [], changesConfiguration } = operator;
  const actions: { readonly position: number; perform(): unknown }[] = [];
  for (const words of [...Object.keys(steps), ...skips]) expect(fix).toContain(words);
  for (const [words, perform] of Object.entries(steps))
    actions.push({ position: fix.indexOf(words), perform });

  for (const { 0: command, index: position } of fix.matchAll(COMMAND)) {
    if (command in steps || skips.some((start) => command.startsWith(start))) continue;
    if (fix.slice(0, position).endsWith(ONLY_AFTER_A_CHANGE) && !changesConfiguration) continue;
    actions.push({ position, perform: () => runCommand(command, operator, fixture) });
  }

  expect(actions, `nothing to do in: ${fix}`).not.toEqual([]);
  for (const { perform } of actions.toSorted((a, b) => a.position - b.position)) await perform();
}

/** Runs a command of a fix, answers its prompts, and checks whether it has failed. */
async function runCommand(command: string, operator: Operator, fixture: Fixture): Promise<void> {
  const { kind, host: alertingHost } = fixture.service;
  const { host = alertingHost, failing = [], placeholders = {}, unsealKeys = [] } = operator;
  const unit = kind === 'daemon' ? 'vault-snapshotd' : 'vault-snapshotd-watch';
  if (command === `systemctl reload ${unit}`) return await fixture.reload();
  // Programs such as timedatectl would change the machine that runs the tests.
  expect(command).toMatch(/^vault-snapshotd /);

  const args = await splitArguments(command.replace(/\b[A-Z]{2,}\b/g, (word) => placeholders[word] ?? word));
  const keys = [...unsealKeys];
  const unexpectedPrompts: string[] = [];
  const answer = (prompt: string) => {
    if (prompt.endsWith('[y/N] ')) return 'y';
    if (prompt.startsWith('Recover which?')) return 'all';
    if (/recovery key \d/.test(prompt)) return keys.shift() ?? '';
    unexpectedPrompts.push(prompt);
    return '';
  };
  const { code, stdout, stderr } = await host.runInteractively(args, answer);
  expect(unexpectedPrompts, command).toEqual([]);
  const shouldFail = failing.some((start) => command.startsWith(start));
  expect(code !== 0, `${command}\n${stdout}${stderr}`).toBe(shouldFail);
}

/** Returns the arguments that the program gets if an operator pastes this command into a shell. */
async function splitArguments(command: string): Promise<readonly string[]> {
  const script = `vault-snapshotd() { printf '%s\\0' "$@"; }; ${command}`;
  const { stdout } = await promisify(execFile)('/bin/bash', ['--norc', '-c', script]);
  return stdout.split('\0').slice(0, -1);
}
