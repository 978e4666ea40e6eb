import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import type { Host } from '../base/host.ts';
import type { Log } from '../base/log.ts';
import { reasonOf } from '../errors.ts';

// A timeout is needed, because systemd-notify waits until systemd has read the message, which might never
// happen.
const SEND_TIMEOUT_MS = 5_000;

const runProgram = promisify(execFile);

/**
 * Reports to systemd through `systemd-notify`, because Node has no Unix datagram sockets. Never fails or
 * blocks, and does nothing outside systemd.
 */
export class Systemd {
  readonly #env: Host['env'];
  readonly #log: Log;
  #sendQueue: Promise<void> = Promise.resolve();
  #status = '';

  constructor({ env }: Pick<Host, 'env'>, log: Log) {
    this.#env = env;
    this.#log = log;
  }

  /** Sets the line that `systemctl status` shows. `describe` is only called under systemd. */
  status(describe: () => string): void {
    if (this.#env.NOTIFY_SOCKET === undefined) return;
    const line = describe().replace(/\p{Cc}+/gu, ' ');
    if (line !== this.#status) this.notify(`STATUS=${line}`);
    this.#status = line;
  }

  /** Starts to ping systemd's watchdog regularly, if the watchdog is enabled for the unit. */
  keepAlive(): void {
    const watchdogMs = Number(this.#env.WATCHDOG_USEC) / 1000;
    if (watchdogMs > 0) setInterval(() => this.notify('WATCHDOG=1'), watchdogMs / 2).unref();
  }

  /**
   * Notifications are sent one after the other. If READY overtook RELOADING, that would leave the unit in the
   * state "reloading".
   */
  notify(state: `${'READY' | 'RELOADING' | 'STOPPING' | 'WATCHDOG'}=1` | `STATUS=${string}`): void {
    const { PATH, NOTIFY_SOCKET } = this.#env;
    if (NOTIFY_SOCKET === undefined) return;
    const limits = { timeout: SEND_TIMEOUT_MS, killSignal: 'SIGKILL' } as const;
    this.#sendQueue = this.#sendQueue
      .then(() => runProgram('systemd-notify', ['--', state], { env: { PATH, NOTIFY_SOCKET }, ...limits }))
      .then(() => undefined, this.#warn);
  }

  // This warning cannot flood the log, because systemd soon stops a service that does not notify it.
  readonly #warn = (error: unknown): void =>
    this.#log.warn({ event: 'systemd_failed', error: reasonOf(error) }, 'cannot notify systemd');
}
