// Runs restic or rustic as a child process, and translates its output into errors. The differences between
// the two programs are in a `Dialect`. This file has the dialect of restic, and `rustic.ts` has the dialect
// of rustic.

import { type ChildProcess, spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
import { basename } from 'node:path';
import type { Writable } from 'node:stream';
import { text } from 'node:stream/consumers';
import * as v from 'valibot';
import {
  IdleTimeout,
  NEVER_ABORTED,
  timedOut,
  unlessAborted,
  withTimeout,
} from '../../base/async/timeout.ts';
import { fieldOf } from '../../base/fields.ts';
import { parseJson, tryParse } from '../../base/schema.ts';
import type { Environment } from '../../base/secret.ts';
import { withoutInheritedFiles } from '../../base/users/switch-user.ts';
import { SnapshotError, throwIfAborted } from '../../errors.ts';

export interface ResticProgram {
  readonly binary: string;
  /** These arguments come before the command. */
  readonly args: readonly string[];
  /**
   * The program's complete environment. Passwords are only passed here, because other users can see
   * arguments.
   */
  readonly env: Environment;
  /** These strings are masked in error messages. */
  readonly secrets: readonly string[];
  readonly user?: { readonly uid: number; readonly gid: number } | undefined;
  /** How the program reports errors. The default is the format of restic. */
  readonly errors?: ErrorFormat;
  /** A file descriptor that the program can open as `EXTRA_FILE`. */
  readonly extraFile?: number | undefined;
  /** How long a command can run without any output. This does not apply to uploads. */
  readonly idleTimeoutMs?: number | undefined;
}

export interface ErrorFormat {
  /** Matches the output of a command that has failed, although its exit code is 0. */
  readonly hiddenFailure: RegExp;
  /** The error name for a program that is not installed. `errors.ts` translates such names. */
  readonly notInstalledCode: string;
  /**
   * Returns the relevant part of the output, and an error name for `errors.ts` if the output matches
   * a known error.
   */
  parse(stderr: string): { readonly name: string | undefined; readonly text: string };
}

/**
 * What differs between restic and rustic. Both programs use the same repositories, and list snapshots in the
 * same format.
 */
export interface Dialect {
  readonly name: 'restic' | 'rustic';
  readonly listArgs: readonly string[];
  /** A command that shows whether the repository can be opened. It needs no write permission. */
  readonly openArgs: readonly string[];
  backupArgs(fileName: string): readonly string[];
  /**
   * The flag that adds a *note* to a backup: a string that the listing shows. The flag takes either the
   * string itself, or a file that contains it.
   */
  readonly note: { readonly flag: string } | { readonly fileFlag: string };
  dumpArgs(id: string, fileName: string): readonly string[];
  /** How long `prune` can run without any output, if that differs from other commands. */
  readonly pruneIdleTimeoutMs?: number;
  readonly errors: ErrorFormat;
  globalArgs(options: readonly string[], cacheDirectory: string | undefined): readonly string[];
  /**
   * Returns the environment variables that select the repository and open it. `env` is the rest of the
   * program's environment, from which a dialect can read settings such as the AWS region.
   */
  variables(access: RepositoryAccess, env: Environment): Environment;
}

interface RepositoryAccess {
  readonly repository: string;
  readonly hotRepository: string | undefined;
  readonly password: string;
  readonly options: readonly string[];
}

export const EXTRA_FILE = '/proc/self/fd/4';

/**
 * A silent command needs a timeout, because old versions of restic wait forever for an unreachable server.
 */
const DEFAULT_IDLE_TIMEOUT_MS = 5 * 60_000;
/** After SIGINT, restic has this long to remove its lock and exit. Then it is killed. */
const INTERRUPT_TIMEOUT_MS = 5_000;
/** This much of stderr is kept, which is enough to contain the reason for a failure. */
const MAX_STDERR_LENGTH = 16_384;

/**
 * Maps output to the error names in `errors.ts`, because most versions of restic exit with 1 after
 * any error. The first match wins. A name such as `restic 11` is the exit code that newer versions of restic
 * use for that error.
 */
const ERROR_NAMES: readonly (readonly [RegExp, string])[] = [
  [/InvalidObjectState/, 'InvalidObjectState'],
  [/append-only|403 Forbidden\) for url \S+\/snapshots\//i, 'ObjectLocked'],
  [/(Remove\(<|unable to remove )<?snapshot.*(403|denied|not permitted)/i, 'ObjectLocked'],
  [/already locked/i, 'restic 11'],
  [/wrong password|password .*incorrect/i, 'restic 12'],
  [/no space left|disk quota exceeded|insufficient storage/i, 'ENOSPC'],
  [/read-only file system/i, 'EROFS'],
  [/\(401\)|status: 401|unauthorized|InvalidAccessKey|SignatureDoesNot/i, '401'],
  [/\(403\)|status: 403|permission ?denied|access ?denied|not permitted|credential/i, 'EACCES'],
  [/unknown authority/, 'SELF_SIGNED_CERT_IN_CHAIN'],
  [/no matching ID|not found in snapshot/i, 'ENOENT'],
  [
    /(does(n't| not) exist|no such file|not ?found).*is there a repository at|no repository config|NoSuchBucket/is,
    'restic 10',
  ],
];
const REPOSITORY_LOCKED = 'restic 11';

/**
 * Matches restic's messages about retries that are not worth waiting for. If such a message appears, we stop
 * restic. It would otherwise retry requests that the server has rejected for good, and keep trying to open
 * the repository, although our callers retry that anyway.
 */
const USELESS_RETRIES = [
  /\(<config.*returned error, retrying/i,
  /returned error, retrying after .*(\(40[13]\)|denied|not permitted|read-only file|no space left)/i,
];

export const RESTIC: Dialect = {
  name: 'restic',
  listArgs: ['snapshots', '--json', '--no-lock'],
  openArgs: ['cat', 'config', '--no-lock'],
  backupArgs: (fileName) => ['backup', '--json', '--stdin', '--stdin-filename', fileName],
  // restic has no field for a description, but it lists the exclude patterns of each snapshot. So the note is
  // passed as such a pattern.
  note: { flag: '--exclude' },
  dumpArgs: (id, fileName) => ['dump', '--no-lock', id, fileName],
  errors: {
    // restic exits with 0 after a rejected deletion.
    hiddenFailure: /^unable to remove /m,
    notInstalledCode: 'restic 127',
    parse: (stderr) => ({
      name: ERROR_NAMES.find(([pattern]) => pattern.test(stderr))?.[1],
      // Newer versions of restic print errors as JSON. Keep only the message of such a line.
      text: stderr.replace(
        /^\{.*"message":("(?:[^"\\]|\\.)*").*\}$/gm,
        (line, json) => tryParse(v.string(), parseJson(json)) ?? line,
      ),
    }),
  },
  globalArgs: (options, cacheDirectory) => [
    ...options.flatMap((option) => ['-o', option]),
    ...(cacheDirectory ? [] : ['--no-cache']),
  ],
  variables: ({ repository, password }) => ({
    RESTIC_REPOSITORY: repository,
    RESTIC_PASSWORD: password,
    RESTIC_PROGRESS_FPS: '1',
  }),
};

/**
 * This shell script runs the program, and kills it if the daemon is killed. A background subshell waits for a
 * line on file descriptor 3, the *lifeline*. The daemon sends that line when the program exits, so if the
 * lifeline closes without a line, the daemon has died. If there is no shell, the program is started without
 * this script. That only happens in a container, where no process outlives the daemon.
 */
const KILL_WITH_PARENT = '(read -r _ <&3 || kill -9 $$) >/dev/null 2>&1 & exec "$0" "$@" 3<&-';
const SHELL = '/bin/sh';
const EXIT_NOT_FOUND = 127;

type ExitStatus = number | NodeJS.Signals;

/**
 * Runs a command and yields its output. Throws at the end if the command has failed. `stdin` is either the
 * input itself, or the file descriptor of a file to upload.
 */
export async function* readRestic(
  program: ResticProgram,
  args: readonly string[],
  signal: AbortSignal,
  stdin: number | string = '',
): AsyncGenerator<Uint8Array, void, undefined> {
  throwIfAborted(signal);
  const { binary, secrets, errors = RESTIC.errors, idleTimeoutMs = DEFAULT_IDLE_TIMEOUT_MS } = program;
  const { child, exited } = startProgram(program, args, stdin);

  let stderr = '';
  child.stderr?.setEncoding('utf8').on('data', (text: string) => {
    if (!child.killed) stderr = truncateMiddle(stderr + text);
    if (USELESS_RETRIES.some((pattern) => pattern.test(stderr))) stopProgram(child, exited);
  });

  // An upload has no timeout, because its progress is not visible. Both programs limit their own retries.
  const isUpload = typeof stdin === 'number';
  const timeoutError = () => new SnapshotError('storage_unavailable', `${basename(binary)} does not respond`);
  const idle = new IdleTimeout(signal, isUpload ? Infinity : idleTimeoutMs, timeoutError);
  try {
    yield* idle.each(child.stdout as AsyncIterable<Uint8Array>);
    const exitStatus = await exited;
    if (exitStatus !== 0 || errors.hiddenFailure.test(stderr))
      throw toProgramError(stderr, exitStatus, errors, secrets);
  } finally {
    stopProgram(child, exited);
    // This wait needs a timeout, because even a killed process cannot exit while it waits for a hung disk.
    await waitForExit(exited, 2 * INTERRUPT_TIMEOUT_MS).catch(() => undefined);
  }
}

export async function runRestic(...call: Parameters<typeof readRestic>): Promise<string> {
  return await text(readRestic(...call));
}

/**
 * Runs a command that locks the repository. If the repository is already locked, this runs `restic unlock`
 * and retries once. That only removes stale locks, such as the lock of a killed process. If a running process
 * holds the lock, the retry fails, and our callers retry later.
 */
export async function changeRestic(...call: Parameters<typeof readRestic>): Promise<string> {
  try {
    return await runRestic(...call);
  } catch (error) {
    if (fieldOf(error, 'code') !== REPOSITORY_LOCKED) throw error;
  }
  const [program, , signal] = call;
  await runRestic(program, ['unlock'], signal);
  return await runRestic(...call);
}

function startProgram(program: ResticProgram, args: readonly string[], stdin: number | string) {
  const { binary, args: globalArgs, env, user, extraFile } = program;
  const shell = existsSync(SHELL) ? [SHELL, '-c', KILL_WITH_PARENT] : [];
  const [command = '', ...commandArgs] = [...shell, binary, ...globalArgs, ...args];
  const input = typeof stdin === 'string' ? 'pipe' : stdin;
  const child = spawn(command, commandArgs, {
    ...(user && { ...user, cwd: '/' }),
    env,
    // The program gets its own process group, so that Ctrl-C only reaches our process, and not the program.
    detached: true,
    stdio: withoutInheritedFiles([input, 'pipe', 'pipe', 'pipe', extraFile ?? 'ignore']),
  });
  const exited = new Promise<ExitStatus>((resolve) => {
    child.once('error', () => resolve(EXIT_NOT_FOUND));
    child.once('close', (exitCode, exitSignal) => resolve(exitCode ?? exitSignal ?? 1));
  });

  // The script `KILL_WITH_PARENT` kills the program if this pipe closes without a line. So send a line when
  // the program has exited, and there is nothing left to kill.
  const lifeline = child.stdio[3] as Writable;
  lifeline.on('error', () => undefined);
  child.once('exit', () => lifeline.end('\n'));

  // Ignore write errors, because the program might exit before it has read all its input.
  if (typeof stdin === 'string') child.stdin?.on('error', () => undefined).end(stdin);
  return { child, exited };
}

function stopProgram(child: ChildProcess, exited: Promise<ExitStatus>): void {
  if (child.exitCode !== null || child.signalCode !== null || child.killed) return;
  child.kill('SIGINT');
  waitForExit(exited, INTERRUPT_TIMEOUT_MS).catch(() => child.kill('SIGKILL'));
}

async function waitForExit(exited: Promise<ExitStatus>, timeoutMs: number): Promise<void> {
  const timeoutError = () => timedOut('the program has not exited');
  await withTimeout(NEVER_ABORTED, timeoutMs, timeoutError, (signal) => unlessAborted(exited, signal));
}

/** Keeps both ends of a long output, because an error can follow many warnings about retries. */
function truncateMiddle(stderr: string): string {
  if (stderr.length <= MAX_STDERR_LENGTH) return stderr;
  return stderr.slice(0, MAX_STDERR_LENGTH / 2) + stderr.slice(-MAX_STDERR_LENGTH / 2);
}

function toProgramError(
  stderr: string,
  exitStatus: ExitStatus,
  errors: ErrorFormat,
  secrets: readonly string[],
): Error {
  const parsed = errors.parse(stderr);
  const code = exitStatus === EXIT_NOT_FOUND ? errors.notInstalledCode : parsed.name;
  let { text } = parsed;
  for (const secret of secrets.flatMap((secret) => [secret, encodeURIComponent(secret)]))
    if (secret.length > 3) text = text.replaceAll(secret, '[secret]');
  return Object.assign(new Error(text.trim() || `exited with ${exitStatus}`), code && { code });
}
