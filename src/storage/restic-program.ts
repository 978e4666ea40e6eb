import { spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
import type { Writable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { IdleTimeout, unlessAborted } from '../base/deadline.ts';
import { fieldOf } from '../base/fields.ts';
import type { Environment } from '../base/secret.ts';
import { SnapshotError, throwIfAborted } from '../errors.ts';

/** restic, with its repository. */
export interface ResticProgram {
  readonly binary: string;
  /** Global arguments, before the command. */
  readonly args: readonly string[];
  /** The complete environment. Passwords are only here, because other users can see arguments. */
  readonly env: Environment;
  /** Strings that must not appear in messages. */
  readonly secrets: readonly string[];
  /** Default: the user of this process. */
  readonly user?: { readonly uid: number; readonly gid: number } | undefined;
}

/** Old versions wait forever for an unreachable server. */
const IDLE_LIMIT_MS = 5 * 60_000;
/** After SIGINT, restic removes its lock and exits. After this time, it is killed. */
const INTERRUPT_LIMIT_MS = 5_000;
/** Enough to contain the reason for a failure. */
const MAX_STDERR_LENGTH = 16_384;

/**
 * Maps output to the error names in `errors.ts`, because most versions exit with 1 after any error. The first match
 * wins.
 */
const ERROR_NAMES: readonly (readonly [RegExp, string])[] = [
  [/InvalidObjectState/, 'InvalidObjectState'],
  [
    /append-only|(Remove\(<|unable to remove )<?snapshot.*(403|denied|not permitted)|403 Forbidden\) for url \S+\/snapshots\//i,
    'ObjectLocked',
  ],
  [/already locked/i, 'restic 11'],
  [/wrong password|password .*incorrect/i, 'restic 12'],
  [/no space left|disk quota exceeded|insufficient storage/i, 'ENOSPC'],
  [/read-only file system/i, 'EROFS'],
  [
    /\(40[13]\)|status: 40[13]|unauthorized|permission ?denied|access ?denied|not permitted|credential|InvalidAccessKey|SignatureDoesNot/i,
    'EACCES',
  ],
  [/unknown authority/, 'SELF_SIGNED_CERT_IN_CHAIN'],
  [/no matching ID|not found in snapshot/i, 'ENOENT'],
  [
    /(does(n't| not) exist|no such file|not ?found).*is there a repository at|no repository config|NoSuchBucket/is,
    'restic 10',
  ],
];
const LOCKED = 'restic 11';

/**
 * restic retries a request even if the server rejects it. Stop it then. Also stop it if it cannot open the repository,
 * because our callers retry later.
 */
const USELESS_RETRY =
  /\(<config.*returned error, retrying|returned error, retrying after .*(\(40[13]\)|denied|not permitted|read-only file|no space left)/i;

/** Errors that do not change the exit code: a rejected deletion, an incomplete listing and a signal. */
const INCOMPLETE = /^unable to remove |Ctrl-C received/m;

/**
 * Kills the program if we are killed: then file descriptor 3 closes without a line. A container might have no shell,
 * but there, no process outlives us.
 */
const SHELL = '/bin/sh';
const KILL_WITH_PARENT = '(read -r _ <&3 || kill -9 $$) >/dev/null 2>&1 & exec "$0" "$@" 3<&-';
/** The shell's exit code if the program does not exist. */
const NOT_FOUND = 127;

/** Yields the output of the program. Throws at the end if it has failed. `stdin`: a file descriptor or a string. */
export async function* readRestic(
  { binary, args: globalArgs, env, secrets, user }: ResticProgram,
  args: readonly string[],
  signal: AbortSignal,
  stdin: number | string = '',
): AsyncGenerator<Uint8Array, void, undefined> {
  throwIfAborted(signal);
  const shell = existsSync(SHELL) ? [SHELL, '-c', KILL_WITH_PARENT] : [];
  const [program = '', ...all] = [...shell, binary, ...globalArgs, ...args];
  const child = spawn(program, all, {
    ...(user && { ...user, cwd: '/' }),
    env,
    // In its own process group, so that Ctrl-C only reaches us.
    detached: true,
    stdio: [typeof stdin === 'string' ? 'pipe' : stdin, 'pipe', 'pipe', 'pipe'],
  });
  const exited = new Promise<number | NodeJS.Signals>((resolve) => {
    child.once('error', () => resolve(NOT_FOUND)).once('close', (code, by) => resolve(code ?? by ?? 1));
  });
  const lifeline = child.stdio[3] as Writable;
  lifeline.on('error', () => undefined);
  child.once('exit', () => lifeline.end('\n'));
  // The program might exit before it has read everything.
  if (typeof stdin === 'string') child.stdin?.on('error', () => undefined).end(stdin);
  const stop = () => {
    if (child.exitCode !== null || child.signalCode !== null || child.killed) return;
    child.kill('SIGINT');
    const timer = setTimeout(() => child.kill('SIGKILL'), INTERRUPT_LIMIT_MS);
    child.once('close', () => clearTimeout(timer));
  };
  let stderr = '';
  child.stderr?.setEncoding('utf8').on('data', (text: string) => {
    if (!child.killed) stderr = (stderr + text).slice(0, MAX_STDERR_LENGTH);
    if (USELESS_RETRY.test(stderr)) stop();
  });
  const timeout = () => new SnapshotError('storage_unavailable', 'restic does not respond');
  // No timeout for uploads, because their progress is not visible. restic has a limit for their retries.
  const idle = new IdleTimeout(signal, typeof stdin === 'string' ? IDLE_LIMIT_MS : Infinity, timeout);
  try {
    yield* idle.each(child.stdout as AsyncIterable<Uint8Array>);
    const result = await exited;
    if (result !== 0 || INCOMPLETE.test(stderr)) throw failureOf(stderr, result, secrets);
  } finally {
    stop();
    // With a time limit, because a hung disk blocks even a killed process.
    await unlessAborted(exited, AbortSignal.timeout(2 * INTERRUPT_LIMIT_MS)).catch(() => undefined);
  }
}

/** Resolves with the output of the program. */
export async function runRestic(...call: Parameters<typeof readRestic>): Promise<string> {
  return await text(readRestic(...call));
}

/**
 * Runs a command that needs a lock. Removes the stale lock of a killed process with `unlock`, which checks whether that
 * process still exists. While another process has the lock, our callers retry later.
 */
export async function changeRestic(...call: Parameters<typeof readRestic>): Promise<string> {
  try {
    return await runRestic(...call);
  } catch (error) {
    if (fieldOf(error, 'code') !== LOCKED) throw error;
  }
  const [program, , signal] = call;
  await runRestic(program, ['unlock'], signal);
  return await runRestic(...call);
}

/** In the format that `errors.ts` expects. */
function failureOf(stderr: string, result: number | NodeJS.Signals, secrets: readonly string[]): Error {
  const code =
    result === NOT_FOUND ? 'restic 127' : ERROR_NAMES.find(([pattern]) => pattern.test(stderr))?.[1];
  // Newer versions print JSON.
  let text = stderr.replace(/^\{.*"message":("(?:[^"\\]|\\.)*").*\}$/gm, (_, json) => JSON.parse(json));
  for (const secret of secrets.flatMap((secret) => [secret, encodeURIComponent(secret)]))
    if (secret.length > 3) text = text.replaceAll(secret, '[secret]');
  return Object.assign(new Error(text.trim() || `exited with ${result}`), code && { code });
}
