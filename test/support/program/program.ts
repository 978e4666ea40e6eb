// This folder runs the program as a user would, and inspects what it leaves behind. This file starts the built
// program as a child process, and terminal.ts does so in a terminal. in-process.ts runs a command without
// starting a process, which is what most tests should do. log-lines.ts and leaks.ts read the output.
// destinations.ts checks what it has stored, and storage-servers.ts provides remote destinations.
// run-requests.ts recognizes its requests, hosted-cluster.ts boots hosts for it, and smoke-tests.ts has the
// tests for every kind of package.

import { spawn, spawnSync } from 'node:child_process';
import { type EventEmitter, once } from 'node:events';
import { globSync, statSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { createInterface } from 'node:readline';
import type { Readable } from 'node:stream';
import { dyingWithParent } from '../helpers/child.ts';
import { onTestFinished } from '../helpers/test-end.ts';
import { type Check, untilWhileRunning, WAIT_TIMEOUT_MS, waitFor } from '../helpers/wait.ts';
import { ROOT } from '../repository/root.ts';

export const PROGRAM = join(ROOT, 'bin/vault-snapshotd');
/** The command that starts the built program without its launcher, so that it works with any PATH. */
export const BUNDLE_COMMAND = [process.execPath, join(ROOT, 'dist/start.cjs')] as const;

/**
 * Builds the program if `src` has changed since the last build, so that a single test file can run on its
 * own.
 */
function buildIfStale(): void {
  const builtAt = () => statSync(join(ROOT, 'dist/start.cjs'), { throwIfNoEntry: false })?.mtimeMs ?? 0;
  const changedAt = Math.max(
    ...globSync('src/**/*.ts', { cwd: ROOT }).map((path) => statSync(join(ROOT, path)).mtimeMs),
  );
  if (changedAt < builtAt()) return;
  const { status } = spawnSync(process.execPath, [join(ROOT, 'scripts/build.ts')], { stdio: 'inherit' });
  // Another test file may have built it at the same time.
  if (status !== 0 && changedAt >= builtAt()) throw new Error('the program could not be built');
}

buildIfStale();

export interface ProgramResult {
  readonly code: number | null;
  readonly signal: NodeJS.Signals | null;
  readonly stdout: string;
  readonly stderr: string;
}

export type Environment = Readonly<Record<string, string>>;

export const CLEAN_ENVIRONMENT: Environment = {
  PATH: `${dirname(process.execPath)}:/usr/bin:/bin`,
  HOME: '/nonexistent',
};

/** Starts the built program with a clean environment. It is killed when the current test ends. */
export function startProgram(
  args: readonly string[],
  env: Environment = {},
  program = PROGRAM,
): RunningProgram {
  const [command, wrappedArgs] = dyingWithParent(program, args);
  const child = spawn(command, [...wrappedArgs], {
    env: { ...CLEAN_ENVIRONMENT, ...env },
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  onTestFinished(() => void child.kill('SIGKILL'));
  return new RunningProgram(child);
}

/** Runs the program until it exits. */
export async function runProgram(args: readonly string[], env: Environment = {}): Promise<ProgramResult> {
  return await startProgram(args, env).ended;
}

/** The part of a `ChildProcess` that `RunningProgram` uses. It emits `close` with the exit code and the signal. */
export interface ProgramChild extends EventEmitter {
  readonly pid?: number | undefined;
  readonly stdout: Readable | null;
  readonly stderr: Readable | null;
  kill(signal: NodeJS.Signals): void;
}

/** A program whose output a test can wait for. */
export class RunningProgram {
  /** The lines of the log (stderr) so far. */
  readonly lines: string[] = [];
  readonly #child: ProgramChild;
  readonly #result: Promise<ProgramResult>;
  readonly #stdout: Uint8Array[] = [];
  readonly #watchers = new Set<() => void>();
  #nextLineIndex = 0;
  #hasEnded = false;

  constructor(child: ProgramChild) {
    this.#child = child;
    child.stdout?.on('data', (chunk: Uint8Array) => this.#stdout.push(chunk));
    createInterface({ input: child.stderr! }).on('line', (line) => {
      this.lines.push(line);
      this.#notify();
    });
    this.#result = this.#untilEnded();
  }

  get ended(): Promise<ProgramResult> {
    return waitFor(this.#result, () => new Error(`the program has not ended:\n${this.readLog()}`));
  }

  get pid(): number {
    return this.#child.pid ?? 0;
  }

  get isRunning(): boolean {
    return !this.#hasEnded;
  }

  readLog(): string {
    return this.lines.join('\n');
  }

  /** Waits until `check` succeeds. If the program ends before that, this fails at once and quotes its log. */
  async until<T>(what: string, check: Check<T>): Promise<T> {
    return await untilWhileRunning(this, what, check);
  }

  signal(name: NodeJS.Signals): void {
    this.#child.kill(name);
  }

  /** Closes the pipe for the log, so that further writes fail. */
  closeLog(): void {
    this.#child.stderr?.destroy();
  }

  /** Waits for a log line that matches, and returns it. The search begins after the previous match. */
  async line(pattern: RegExp): Promise<string> {
    const missingLine = (when: string) => new Error(`no line ${pattern} ${when}:\n${this.lines.join('\n')}`);
    const search = async () => {
      for (;;) {
        const matchIndex = this.lines.findIndex(
          (line, index) => index >= this.#nextLineIndex && pattern.test(line),
        );
        if (matchIndex >= 0) {
          this.#nextLineIndex = matchIndex + 1;
          return this.lines[matchIndex]!;
        }
        if (this.#hasEnded) throw missingLine('before the end');
        await new Promise<void>((wake) => this.#watchers.add(wake));
      }
    };
    return await waitFor(search(), () => missingLine('in time'), WAIT_TIMEOUT_MS);
  }

  async #untilEnded(): Promise<ProgramResult> {
    const [code, signal] = (await once(this.#child, 'close')) as [number | null, NodeJS.Signals | null];
    this.#hasEnded = true;
    this.#notify();
    return {
      code,
      signal,
      stdout: Buffer.concat(this.#stdout).toString(),
      stderr: this.lines.map((line) => `${line}\n`).join(''),
    };
  }

  #notify(): void {
    for (const wake of this.#watchers) wake();
    this.#watchers.clear();
  }
}
