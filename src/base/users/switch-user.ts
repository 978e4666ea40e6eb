// Lets root start a process as another user, who might control its configuration. So the process must
// get nothing of root's: no terminal, no open files, no working directory and no secret variables.

import { type ChildProcess, type IOType, spawn } from 'node:child_process';
import { openSync, readdirSync, readFileSync } from 'node:fs';
import * as v from 'valibot';
import { tryOrUndefined } from '../../errors.ts';
import type { Host } from '../host.ts';
import { Count } from '../schema.ts';
import type { Environment } from '../secret.ts';
import { listGroups, type User } from './accounts.ts';

/**
 * If this variable is set, the program first switches to the user in its value. The process starts as root
 * and switches itself, because only then does it get the user's other groups, and only then does Linux keep
 * that user from reading its memory. It also works if only root can read the program's files.
 */
export const SWITCH_USER_VARIABLE = 'VAULT_SNAPSHOTD_SWITCH_USER';

/** The value of `SWITCH_USER_VARIABLE`, as JSON. */
export const SwitchUserSchema = v.object({
  uid: Count,
  gid: Count,
  groups: v.array(Count),
  /** The working directory. The process only enters it if its new user can. */
  directory: v.string(),
  /** The person who has started the command. */
  operator: v.string(),
});

interface StartOptions {
  readonly args: readonly string[];
  /** The complete environment of the process. */
  readonly env: Environment;
  readonly directory?: string;
  /** Whether the two processes exchange messages. */
  readonly hasChannel?: boolean;
}

/**
 * Starts this program as another user, with pipes for its output. The process gets SIGTERM when its stdin
 * closes, so it also ends if this process is killed.
 */
export async function startAsUser(
  { uid, gid }: User,
  { command, operator }: Pick<Host, 'command' | 'operator'>,
  { args, env, directory = '/', hasChannel = false }: StartOptions,
): Promise<ChildProcess> {
  const groups = (await listGroups(uid)).filter((group) => group !== 0);
  const switchTo: v.InferOutput<typeof SwitchUserSchema> = { uid, gid, groups, directory, operator };
  const [program = '', ...programArgs] = [...command, ...args];
  return spawn(program, programArgs, {
    env: { ...env, [SWITCH_USER_VARIABLE]: JSON.stringify(switchTo) },
    // A new session has no terminal, in which the other user could read what root types, and type commands.
    detached: true,
    cwd: '/',
    stdio: withoutInheritedFiles(['pipe', 'pipe', 'pipe', hasChannel ? 'ipc' : 'ignore']),
    serialization: 'advanced',
  });
}

type Stdio = IOType | 'ipc' | number;

const FIRST_EXTRA_DESCRIPTOR = 3;
/** The flag O_CLOEXEC, with which Node opens all of its own files. */
const CLOSE_ON_EXEC = 0o2000000;
let devNull: number | undefined;

/**
 * Extends the `stdio` of a child process, so that it gets /dev/null instead of each file that our own caller
 * has left open, as in `vault-snapshotd 200>/root/lock`. Node would pass these files on.
 */
export function withoutInheritedFiles(stdio: readonly Stdio[]): Stdio[] {
  const extended = [...stdio];
  for (const descriptor of (tryOrUndefined(() => readdirSync('/proc/self/fd')) ?? []).map(Number)) {
    const isAssigned = (extended[descriptor] ?? 'ignore') !== 'ignore';
    if (descriptor < FIRST_EXTRA_DESCRIPTOR || isAssigned || !isInheritable(descriptor)) continue;
    devNull ??= openSync('/dev/null', 'r');
    extended[descriptor] = devNull;
  }
  return Array.from(extended, (entry) => entry ?? 'ignore');
}

function isInheritable(descriptor: number): boolean {
  const info = tryOrUndefined(() => readFileSync(`/proc/self/fdinfo/${descriptor}`, 'utf8'));
  const flags = /^flags:\s*(\d+)/m.exec(info ?? '')?.[1];
  return flags !== undefined && (Number.parseInt(flags, 8) & CLOSE_ON_EXEC) === 0;
}
