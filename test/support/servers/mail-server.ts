import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { dirname, join } from 'node:path';
import { createInterface } from 'node:readline';
import { Authority } from '../helpers/certificates.ts';
import { dyingWithParent } from '../helpers/child.ts';
import { freePorts } from '../helpers/ports.ts';
import { scratchDirectory } from '../helpers/scratch.ts';
import { onTestFinished } from '../helpers/test-end.ts';
import { waitFor } from '../helpers/wait.ts';
import { AIOSMTPD, serverBinary } from './install/binaries.ts';

export interface ReceivedEmail {
  readonly from: string;
  readonly to: readonly string[];
  readonly subject: string;
  readonly text: string;
  readonly tls: boolean;
}

export const MAIL_USER = 'reports';
export const MAIL_PASSWORD = 'pass/word: with @ and ü';

/**
 * A real SMTP server that requires a login. It refuses emails to `unknown@…`, and the recipient `refused@…`.
 */
export class MailServer {
  readonly received: ReceivedEmail[] = [];
  /** The value for `email.server`: a URL that includes the user and the password. */
  readonly address: string;
  readonly caFile: string;
  #arrived = (): void => undefined;

  private constructor(address: string, caFile: string) {
    this.address = address;
    this.caFile = caFile;
  }

  /** In the mode `plain`, the server offers no encryption, and accepts the password anyway. */
  static async start(mode: 'tls' | 'starttls' | 'plain' = 'tls'): Promise<MailServer> {
    const authority = await Authority.create(await scratchDirectory());
    const { certFile, keyFile } = await authority.issue('mail', { usage: 'server', names: ['IP:127.0.0.1'] });
    const [port] = await freePorts('127.0.0.1', 1);
    const packages = dirname(dirname(await serverBinary(AIOSMTPD)));
    const program = join(import.meta.dirname, 'python/aiosmtpd/server.py');
    const [command, args] = dyingWithParent('python3', [
      '-W',
      'ignore',
      program,
      `${port}`,
      certFile,
      keyFile,
      mode,
      MAIL_USER,
      MAIL_PASSWORD,
    ]);
    const child = spawn(command, [...args], {
      env: { PATH: process.env.PATH, PYTHONPATH: packages, PYTHONUTF8: '1' },
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    onTestFinished(() => void child.kill('SIGKILL'));
    const login = `${MAIL_USER}:${encodeURIComponent(MAIL_PASSWORD)}`;
    const server = new MailServer(
      `${mode === 'tls' ? 'smtps' : 'smtp'}://${login}@127.0.0.1:${port}`,
      authority.caFile,
    );
    const lines = createInterface(child.stdout);
    await once(lines, 'line');
    lines.on('line', (line) => {
      server.received.push(JSON.parse(line) as ReceivedEmail);
      server.#arrived();
    });
    return server;
  }

  /** Waits for the email with this number, and returns it. The first email has the number 1. */
  async email(number: number): Promise<ReceivedEmail> {
    while (this.received.length < number) {
      const arrived = new Promise<void>((resolve) => {
        this.#arrived = resolve;
      });
      await waitFor(
        arrived,
        () => new Error(`only ${this.received.length} of ${number} emails have arrived`),
      );
    }
    return this.received[number - 1]!;
  }
}
