// Runs commands in the test's own process, which takes a tenth of the processor time of starting the program.
// They skip the launcher, the bundle and `main.ts`, and never count as root. To test any of those, a real
// terminal, or a signal that cannot be handled, start the program with program.ts.

import { EventEmitter } from 'node:events';
import { hostname as machineName } from 'node:os';
import { PassThrough } from 'node:stream';
import { finished } from 'node:stream/promises';
import type { Host } from '../../../src/base/host.ts';
import { type Clock, systemClock } from '../../../src/base/time/clock.ts';
import { run } from '../../../src/cli/run.ts';
import { FakeHost } from '../fakes/fake-host.ts';
import { isAlive } from '../helpers/is-alive.ts';
import { onTestFinished } from '../helpers/test-end.ts';
import {
  BUNDLE_COMMAND,
  CLEAN_ENVIRONMENT,
  type Environment,
  type ProgramChild,
  type ProgramResult,
  RunningProgram,
} from './program.ts';

export interface CommandOptions {
  readonly env?: Environment;
  readonly hostname?: string | undefined;
  readonly clock?: Clock;
  /** Gives the command a terminal. It is called with each prompt, and returns the line to type. */
  readonly answer?: (prompt: string) => string;
}

/** Runs a command until it returns. */
export async function runInProcess(
  args: readonly string[],
  options?: CommandOptions,
): Promise<ProgramResult> {
  return await new RunningProgram(new InProcessChild(args, options)).ended;
}

/** Starts a command, such as the daemon. It is stopped when the current test ends. */
export function startInProcess(args: readonly string[], options?: CommandOptions): RunningProgram {
  const program = new RunningProgram(new InProcessChild(args, options));
  onTestFinished(async () => {
    // The second signal cancels a snapshot in progress.
    program.signal('SIGTERM');
    program.signal('SIGTERM');
    await program.ended;
  });
  return program;
}

/** A command in this process that looks like a child process. */
class InProcessChild extends EventEmitter implements ProgramChild {
  /** The ID is real, so that a real daemon with the same state directory sees that this command is alive. */
  readonly pid = process.pid;
  readonly stdout = new PassThrough();
  readonly stderr = new PassThrough();
  readonly #signals = new EventEmitter();
  /** The signals that were sent before the command had handlers. They would otherwise be lost. */
  readonly #earlySignals: NodeJS.Signals[] = [];
  #lastOutput = '';

  constructor(args: readonly string[], options: CommandOptions = {}) {
    super();
    void this.#run(this.#createHost(args, options));
  }

  kill(signal: NodeJS.Signals): void {
    if (signal === 'SIGKILL' || signal === 'SIGSTOP') throw new Error(`${signal} needs a real process`);
    if (!this.#signals.emit(signal)) this.#earlySignals.push(signal);
  }

  async #run(host: Host): Promise<void> {
    const code = await run(host);
    await Promise.all([finished(this.stdout.end()), finished(this.stderr.end())]);
    this.emit('close', code, null);
  }

  #createHost(argv: readonly string[], options: CommandOptions): Host {
    const { env, hostname = machineName(), clock = systemClock, answer } = options;
    const writeTo = (stream: PassThrough) => (text: string) => {
      this.#lastOutput = text;
      // Work that a command has abandoned can still log something after the command has returned.
      if (stream.writable) stream.write(text);
    };
    return {
      ...new FakeHost({
        argv,
        env: { ...CLEAN_ENVIRONMENT, ...env },
        clock,
        isStdinTerminal: Boolean(answer),
      }),
      pid: this.pid,
      command: BUNDLE_COMMAND,
      hostname,
      out: writeTo(this.stdout),
      outBytes: async (chunk) => void this.stdout.write(Buffer.from(chunk)),
      err: writeTo(this.stderr),
      readLine: async () => answer?.(this.#lastOutput),
      isAlive,
      on: (signal, handler) => {
        this.#signals.on(signal, handler);
        for (const early of this.#earlySignals.splice(0)) queueMicrotask(() => this.kill(early));
      },
    };
  }
}
