// The secrets that `init --ask` saves in `snapshot.env`. They are never arguments, because all users of the host
// can see those, and the shell and sudo record them.

import { parseEnv } from 'node:util';
import type { DestinationKind } from '../../configuration/keys/key-definition.ts';
import { SnapshotError } from '../../errors.ts';
import type { CommandContext } from '../context.ts';
import { requireHiddenInput } from '../prompts.ts';

interface Question {
  readonly label: string;
  /** The name of the variable in `snapshot.env`. */
  readonly variable: string;
  /** The configuration key for the same value. */
  readonly key: string;
  readonly isUrl?: boolean;
}

/** The questions for each value of `--ask`. */
const QUESTIONS = new Map<string, readonly Question[]>([
  ['webhook', [{ label: 'Webhook URL', variable: 'WEBHOOK_URL', key: 'notify.webhook', isUrl: true }]],
  [
    'heartbeat',
    [{ label: 'Heartbeat URL', variable: 'HEARTBEAT_URL', key: 'notify.heartbeat', isUrl: true }],
  ],
  [
    's3-keys',
    // With the names that AWS uses, a recovery would also log in to the KMS with these keys.
    [
      { label: 'S3 access key ID', variable: 'S3_ACCESS_KEY_ID', key: 'access_key_id' },
      { label: 'S3 secret access key', variable: 'S3_SECRET_ACCESS_KEY', key: 'secret_access_key' },
    ],
  ],
]);

export const EMPTY_ENV_FILE = '# Secrets and other variables for vault-snapshotd, one NAME=value per line.\n';

/** Throws if an argument contains one of these secrets. A reference such as `{file: /path}` is fine. */
export function refuseSecretArguments(settings: Readonly<Record<string, string>>): void {
  for (const [name, questions] of QUESTIONS) {
    for (const { key } of questions) {
      const value = settings[key];
      if (!value || (/^[[\s]*\{/.test(value) && !value.includes('://'))) continue;
      const message = `${key}: do not pass a secret as an argument, because other users can see it`;
      throw new SnapshotError('usage', message, { advice: `use --ask ${name}` });
    }
  }
}

/**
 * Asks for the secrets that `--ask` names, and returns the text of `snapshot.env` with the answers. All other
 * lines stay. In a terminal, an empty answer skips a secret. A script must give one line for each question, so
 * that an unset variable does not go unnoticed.
 */
export async function askForSecrets(envText: string, context: CommandContext): Promise<string> {
  const groups = (context.flags.ask?.split(',') ?? []).map(findQuestions);
  if (groups.length > 0 && context.host.isStdinTerminal)
    requireHiddenInput(context.host, 'pass the secrets on stdin, one per line');
  let text = envText;
  for (const questions of groups) {
    for (const [index, question] of questions.entries()) {
      const answer = await ask(question, context.host.isStdinTerminal && index === 0, context);
      if (answer === '') break;
      text = withVariable(text, question.variable, answer);
    }
  }
  return text;
}

/** Returns the settings that refer to the secrets in `snapshot.env`, for this kind of destination. */
export function referToSecrets(envText: string, { keys }: DestinationKind): Readonly<Record<string, string>> {
  const variables = parseEnv(envText);
  const questions = [...QUESTIONS.values()].flat().filter(({ isUrl, key }) => isUrl || key in keys);
  const saved = questions.filter(({ variable }) => variables[variable]);
  return Object.fromEntries(saved.map(({ key, variable }) => [key, JSON.stringify({ env: variable })]));
}

function findQuestions(name: string): readonly Question[] {
  const questions = QUESTIONS.get(name);
  if (questions) return questions;
  // The error does not repeat the value, because it might be the secret itself.
  throw new SnapshotError('usage', `--ask: must be one or more of ${[...QUESTIONS.keys()].join(',')}`);
}

async function ask({ label, isUrl }: Question, canSkip: boolean, { host, stop }: CommandContext) {
  if (host.isStdinTerminal) host.err(`${label}${canSkip ? ' (Enter to skip)' : ''}: `);
  const answer = (await host.readLine(stop))?.trim() ?? '';
  if (host.isStdinTerminal) host.err('\n');
  if (answer === '' && canSkip) return answer;

  const invalid = (reason: string) =>
    new SnapshotError('usage', `${label}: ${reason}`, {
      advice: 'type each secret in a terminal, or pass them on stdin, one per line in the order of --ask',
    });
  if (answer === '') throw invalid('no value given');
  if (isUrl && !/^https?:$/.test(URL.parse(answer)?.protocol ?? ''))
    throw invalid('must be an http or https URL');
  if (answer.includes("'")) throw invalid("cannot contain the character '");
  return answer;
}

/** The value is in single quotes, because Node and systemd both read everything between those as it is. */
function withVariable(envText: string, name: string, value: string): string {
  const assignment = new RegExp(`^\\s*(export\\s+)?${name}\\s*=`);
  const lines = envText.trimEnd().split('\n');
  return [...lines.filter((line) => !assignment.test(line)), `${name}='${value}'`, ''].join('\n');
}
