// Asks the operator for confirmations and for a Vault token. Questions go to stderr, because stdout has the
// result.

import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { ignoreMissing } from '../base/file-system.ts';
import type { Host } from '../base/host.ts';
import { Secret } from '../base/secret.ts';
import type { ClusterFacts } from '../core/snapshot/manifest.ts';
import { SnapshotError } from '../errors.ts';
import type { Recovery } from '../recovery/recovery.ts';
import type { CommandContext } from './context.ts';
import { printQuestion } from './render/print.ts';

/** Asks a question, and returns the answer. Without a terminal, throws an error with this advice. */
export async function askOperator(
  question: string,
  advice: string,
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
  advice: string,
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

/**
 * Throws unless the operator types the name of the cluster, or has passed it with `--confirm`. This keeps a
 * wrong URL from changing another cluster. `effect` is a sentence that says what is about to happen.
 */
export async function confirmCluster(
  effect: string,
  cluster: ClusterFacts,
  { loaded }: Recovery,
  context: CommandContext,
): Promise<void> {
  // A listener can be configured to hide the cluster's name. Then the operator types the cluster's ID
  // instead.
  const names = [cluster.cluster_name || cluster.cluster_id];
  if (loaded.name) names.push(loaded.name);
  const choices = names.join(' or ');

  const question = `\n${effect} Type the cluster name to continue (${choices}): `;
  const answer = context.flags.confirm ?? (await askOperator(question, `add --confirm ${names[0]}`, context));
  if (!names.includes(answer))
    throw new SnapshotError('refused', `this cluster is ${choices}, not "${answer}"`, {
      advice: 'check that this is the right cluster, then type its name',
    });
}

const LOG_IN_ADVICE = 'log in with "vault login" or "bao login", or set VAULT_TOKEN';

/**
 * Returns the operator's own Vault token, with which commands change the running cluster. Without a saved
 * token, the operator types it.
 */
export async function readOperatorToken(context: CommandContext): Promise<Secret> {
  const { host } = context;
  let token = await readSavedToken(host);
  if (!token && host.isStdinTerminal) token = await askForToken(context);
  if (!token) throw new SnapshotError('vault_denied', 'no Vault token found', { advice: LOG_IN_ADVICE });
  return new Secret(token);
}

/** Returns the token from the environment, or else from the file in which `vault login` saves it. */
async function readSavedToken({ env, homeDirectory }: Host): Promise<string | undefined> {
  const token = env.BAO_TOKEN || env.VAULT_TOKEN;
  if (token) return token;
  return (await ignoreMissing(readFile(join(homeDirectory, '.vault-token'), 'utf8')))?.trim();
}

async function askForToken(context: CommandContext): Promise<string> {
  const askOnce = () => askOperator('Your Vault token: ', LOG_IN_ADVICE, context);
  return await withHiddenInput(context.host, LOG_IN_ADVICE, async () => {
    // Ask again after an empty line, because "kubectl run" can hide the first prompt and ask for Enter.
    const token = (await askOnce()) || (await askOnce());
    context.host.err('\n');
    return token;
  });
}
