import { type ChildProcess, spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
import { chown, open, readdir, readFile } from 'node:fs/promises';
import { type Check, untilWhileRunning } from './wait.ts';

const SETPRIV = ['/usr/bin/setpriv', '/bin/setpriv'].find((path) => existsSync(path));
const TERMINATE_TIMEOUT_MS = 10_000;

/**
 * Wraps a command so that it ends with its parent, even if the parent is killed. This works only on Linux.
 */
export function dyingWithParent(
  command: string,
  args: readonly string[],
): readonly [string, readonly string[]] {
  return SETPRIV === undefined ? [command, args] : [SETPRIV, ['--pdeathsig', 'KILL', '--', command, ...args]];
}

/** The user ID and group ID of the user nobody. */
export const NOBODY = 65534;

/**
 * Wraps a command so that it runs as the user nobody, and gives `files` to that user. Some servers refuse to
 * run as root, and root ignores file permissions. If this process is not root, nothing changes.
 */
export async function unprivileged(
  command: string,
  args: readonly string[],
  files: readonly string[],
): Promise<readonly [string, readonly string[]]> {
  if (process.getuid?.() !== 0) return [command, args];
  for (const file of files) await chown(file, NOBODY, NOBODY);
  // Changing the user clears the parent death signal that `dyingWithParent` has set, so set it again.
  return [
    'setpriv',
    [
      `--reuid=${NOBODY}`,
      `--regid=${NOBODY}`,
      '--clear-groups',
      '--pdeathsig',
      'KILL',
      '--',
      command,
      ...args,
    ],
  ];
}

/** A server process that ends with its parent, even if the parent is killed. */
export class ServerChild {
  readonly #child: ChildProcess;
  readonly #logFile: string;
  readonly #exited: Promise<number | null>;

  private constructor(child: ChildProcess, logFile: string) {
    this.#child = child;
    this.#logFile = logFile;
    this.#exited = new Promise((resolve) => child.once('exit', resolve));
  }

  /** Starts the process, and appends its stdout and stderr to the log file. */
  static async start(
    command: string,
    args: readonly string[],
    logFile: string,
    env: NodeJS.ProcessEnv = process.env,
  ): Promise<ServerChild> {
    const log = await open(logFile, 'a');
    try {
      const [file, wrappedArgs] = dyingWithParent(command, args);
      const child = spawn(file, [...wrappedArgs], { stdio: ['ignore', log.fd, log.fd], env });
      await new Promise((resolve, reject) => child.once('spawn', resolve).once('error', reject));
      return new ServerChild(child, logFile);
    } finally {
      await log.close();
    }
  }

  get pid(): number {
    return this.#child.pid ?? 0;
  }

  get isRunning(): boolean {
    return this.#child.exitCode === null && this.#child.signalCode === null;
  }

  get exited(): Promise<number | null> {
    return this.#exited;
  }

  async readLog(): Promise<string> {
    return await readFile(this.#logFile, 'utf8').catch(String);
  }

  /** Waits until `check` succeeds. If the server ends before that, this fails at once and quotes its log. */
  async until<T>(what: string, check: Check<T>): Promise<T> {
    return await untilWhileRunning(this, what, check);
  }

  /** Waits like `until`, and kills a server that does not become ready, because no test will stop it. */
  async untilReady<T>(what: string, check: Check<T>): Promise<T> {
    try {
      return await this.until(what, check);
    } catch (error) {
      await this.kill();
      throw error;
    }
  }

  signal(name: NodeJS.Signals): void {
    this.#child.kill(name);
  }

  async kill(): Promise<void> {
    this.signal('SIGKILL');
    await this.#exited;
  }

  /** Sends SIGTERM, and SIGKILL if the server does not end in time. */
  async terminate(): Promise<void> {
    this.signal('SIGCONT');
    this.signal('SIGTERM');
    const killTimer = setTimeout(() => this.signal('SIGKILL'), TERMINATE_TIMEOUT_MS);
    await this.#exited;
    clearTimeout(killTimer);
  }
}

/**
 * Returns the PID of the first process in the namespaces that `unshare` has created, or undefined if that
 * process has not started yet.
 */
export async function findInitPid({ pid }: ServerChild): Promise<string | undefined> {
  if ((await readFile(`/proc/${pid}/comm`, 'utf8')) !== 'unshare\n') return undefined;
  return /^\d+/.exec(await readFile(`/proc/${pid}/task/${pid}/children`, 'utf8'))?.[0];
}

/** Returns the command lines of all processes whose arguments contain this text. */
export async function commandsWith(text: string): Promise<readonly string[]> {
  const pids = (await readdir('/proc')).filter((name) => /^\d+$/.test(name));
  const read = (pid: string) => readFile(`/proc/${pid}/cmdline`, 'utf8').catch(() => '');
  return (await Promise.all(pids.map(read))).filter((command) => command.includes(text));
}
