import type { Host } from '../../../src/base/host.ts';
import type { TerminalControl } from '../../../src/base/terminal.ts';
import { type Clock, systemClock } from '../../../src/base/time/clock.ts';

type Signal = Parameters<Host['on']>[0];

/**
 * A host for commands that run in the test's process. It records all output, and a test can send it signals.
 */
export class FakeHost implements Host {
  readonly argv: readonly string[];
  readonly env: Readonly<Record<string, string | undefined>>;
  readonly pid = 4711;
  readonly uid = process.getuid!();
  readonly isRoot = false;
  readonly command: readonly string[] = [];
  readonly hostname = 'vault-0';
  readonly clock: Clock;
  readonly homeDirectory: string;
  readonly userName = 'ada';
  readonly operator = 'ada';
  readonly logger: string;
  readonly logSocket: string;
  readonly terminal: TerminalControl = {
    hideInput: () => this.isStdinTerminal,
    showInput: () => false,
    readBufferedInput: () => '',
  };
  readonly isStdinTerminal: boolean;
  readonly isStdoutTerminal: boolean;
  readonly isStderrTerminal: boolean;
  readonly columns: () => number;
  stdout = '';
  stderr = '';
  readonly stdoutChunks: Buffer[] = [];
  readonly #lines: string[];
  readonly #handlers = new Map<Signal, (() => void)[]>();

  constructor({
    argv = [],
    env = {},
    clock = systemClock,
    homeDirectory = '/nonexistent',
    logger = '/usr/bin/logger',
    isStdinTerminal = false,
    isStdoutTerminal = false,
    isStderrTerminal = false,
    columns = () => 100,
    lines = [],
  }: Partial<Omit<Host, 'pid' | 'hostname'>> & { readonly lines?: readonly string[] }) {
    this.argv = argv;
    this.env = env;
    this.clock = clock;
    this.homeDirectory = homeDirectory;
    this.logger = logger;
    this.logSocket = `${homeDirectory}/log.sock`;
    this.isStdinTerminal = isStdinTerminal;
    this.isStdoutTerminal = isStdoutTerminal;
    this.isStderrTerminal = isStderrTerminal;
    this.columns = columns;
    this.#lines = [...lines];
  }

  // These are properties instead of methods, as in main.ts, so that they also work in a copy of this object.
  readonly out = (text: string): void => {
    this.stdout += text;
  };
  readonly outBytes = async (chunk: Uint8Array): Promise<void> => {
    this.stdoutChunks.push(Buffer.from(chunk));
  };
  readonly err = (text: string): void => {
    this.stderr += text;
  };
  readonly readLine = async (): Promise<string | undefined> => this.#lines.shift();
  readonly isAlive = (): boolean => false;
  readonly optimizeForMemory = (): void => undefined;
  readonly on = (signal: Signal, handler: () => void): void => {
    this.#handlers.set(signal, [...(this.#handlers.get(signal) ?? []), handler]);
  };

  send(signal: Signal): void {
    for (const handler of this.#handlers.get(signal) ?? []) handler();
  }
}
