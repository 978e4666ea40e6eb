import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { toShellWord } from '../../../src/base/text/shell-word.ts';
import { PROGRAM } from '../../support/program/program.ts';
import { Terminal } from '../../support/program/terminal.ts';
import type { Dialog, Operator } from './operator.ts';

/**
 * The host of "Use a host" in docs/recover-kubernetes.md. Its commands run on this machine, but see their own
 * /etc/vault-snapshotd, /var/lib and /media.
 */
export class RecoveryHost {
  readonly #operator: Operator;
  readonly #serverBinary: string;
  readonly #root: string;

  constructor(operator: Operator, serverBinary: string) {
    this.#operator = operator;
    this.#serverBinary = serverBinary;
    this.#root = join(operator.home, 'host');
  }

  /** Creates the files that the guide lists, and runs its first block, which downloads a snapshot. */
  async setUp(): Promise<void> {
    const operator = this.#operator;
    const { home, namespace, platform, servers } = operator;
    const ca = await operator.kubectl('get', 'secret/vault-ha-tls', '--output=jsonpath={.data.vault\\.ca}');
    const files = {
      'signing-key': await readFile(join(home, 'vault-snapshotd-keys/signing-key')),
      'ca.crt': Buffer.from(ca, 'base64'),
      'recovery.env': await readFile(join(home, 's3.env')),
      ...(servers.hasAutoUnseal && { 'seal.hcl': platform.seal }),
    };
    for (const path of ['etc/vault-snapshotd', 'var/lib', 'media/safe'])
      await mkdir(join(this.#root, path), { recursive: true });
    for (const [name, content] of Object.entries(files))
      await writeFile(join(this.#root, 'etc/vault-snapshotd', name), content, { mode: 0o600 });

    const [block] = operator.procedure('Use a host');
    const bucket = `"vault/${namespace}", "s3_endpoint": "${platform.store.endpoint}", "s3_force_path_style": true`;
    const commands = block!.replace('"raft_snapshots"', bucket);
    await this.run(servers.hasAutoUnseal ? commands : commands.replace(/.*"drill".*\n/, ''));
  }

  /** Recovers this path through a forwarded port. It takes a free port, because all tests share this machine. */
  async recover(path: string, dialog: Dialog): Promise<string> {
    const [, block] = this.#operator.procedure('Use a host');
    const [forward, recover] = block!.replace('8200', ':8200').replace('secret/team/db', path).split('\n');
    const terminal = new Terminal(
      forward!.split(' '),
      this.#operator.kubernetes.env as Record<string, string>,
    );
    await terminal.until('-> 8200');
    const [address] = /127\.0\.0\.1:\d+/.exec(terminal.screen) ?? [];
    await this.run(`sed -i 's/127.0.0.1:[0-9]*/${address}/' /etc/vault-snapshotd/recovery.json`);
    return await this.run(recover!, dialog);
  }

  /** Runs commands in a terminal, and resolves with their output. */
  async run(commands: string, dialog: Dialog = []): Promise<string> {
    const programs = [PROGRAM, process.execPath, this.#serverBinary].map((path) => dirname(path));
    const script = [
      `cd ${this.#root}`,
      'mount -t overlay -o lowerdir=etc:/etc overlay /etc',
      'for path in etc/vault-snapshotd var/lib media; do mount --bind $path /$path; done',
      `PATH=${programs.join(':')}:$PATH`,
      'sudo() { "$@"; }',
      commands,
    ];
    return await this.#operator.runInTerminal(
      `unshare --mount sh -ec ${toShellWord(script.join('\n'))}`,
      dialog,
    );
  }
}
