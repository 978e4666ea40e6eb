import { appendFile, readFile, writeFile } from 'node:fs/promises';
import { expect } from 'vitest';
import { freePorts } from '../../support/helpers/ports.ts';
import { until } from '../../support/helpers/wait.ts';
import { Terminal } from '../../support/program/terminal.ts';
import type { BootedSystemd } from '../../support/servers/hosts/booted-systemd.ts';

const DIRECTORY = '/etc/vault-snapshotd';
/** The account on the nodes. Its sudo asks for a password, and it has no key to log in to another node. */
const LOGIN = 'deploy';
const PASSWORD = 'the-password-for-sudo';
const CTRL_C = '\x03';
const PROMPT = `[sudo] password for ${LOGIN}: `;

/** Whether these commands from a guide log in to another host. */
export function usesSsh(commands: string): boolean {
  return /^ *ssh /m.test(commands);
}

/** Root on a booted host plays the operator's workstation, and reaches each node through a real sshd. */
export class Workstation {
  readonly #system: BootedSystemd;
  readonly #nodes = new Set<BootedSystemd>();

  constructor(system: BootedSystemd) {
    this.#system = system;
  }

  /** Makes a host reachable under this name. By default, that is the workstation's own host. */
  async addNode(name: string, node = this.#system, address = '127.0.0.1'): Promise<void> {
    await this.#startSshd(name, node, address, []);
  }

  /** Adds a node without booting it. It differs from this host in /etc/vault-snapshotd, which is in /nodes/NAME. */
  async addViewOfHost(name: string): Promise<void> {
    await this.#system.must('install', '-d', '-m', '0700', `/nodes/${name}`);
    await this.#startSshd(name, this.#system, '127.0.0.1', [
      `--property=BindPaths=/nodes/${name}:${DIRECTORY}`,
    ]);
  }

  /** Makes this host `vault-1`, and adds views of it as the guides' other two nodes. */
  async addThreeNodes(): Promise<void> {
    await this.addNode('vault-1');
    for (const name of ['vault-2', 'vault-3']) await this.addViewOfHost(name);
  }

  /** Checks that both views have these files of this host, with the same owners and modes, and empties them. */
  async expectCopies(files = '*'): Promise<void> {
    const describe = (directory: string) =>
      this.#system.must('sh', '-ec', `cd ${directory}; stat -c '%n %U:%G %a' ${files}; sha256sum ${files}`);
    for (const name of ['vault-2', 'vault-3'])
      expect(await describe(`/nodes/${name}`)).toBe(await describe(DIRECTORY));
    await this.#system.must('sh', '-c', 'rm /nodes/*/*');
  }

  /**
   * Runs the commands in a terminal, answers each prompt of sudo, and returns the screen. No file on a node may be
   * readable by others meanwhile, or be left at the end. `canceledPrompt` is the number of a prompt that gets Ctrl-C.
   */
  async paste(commands: string, canceledPrompt?: number): Promise<string> {
    const shell = this.#system.nsenterArguments(['bash', '-c', commands]);
    const terminal = new Terminal(['nsenter', ...shell], { PATH: '/usr/sbin:/usr/bin' });
    const asksAgain = () =>
      terminal.until(PROMPT).then(
        () => true,
        () => false,
      );
    let prompts = 0;
    await terminal.until(PROMPT);
    do {
      await this.#expectNoFiles('-perm', '/077');
      prompts++;
      terminal.type(prompts === canceledPrompt ? CTRL_C : `${PASSWORD}\n`);
    } while (await asksAgain());
    expect(await terminal.ended, terminal.screen).toBe(0);
    await this.#expectNoFiles();
    for (const secret of [PASSWORD, 'PRIVATE KEY']) expect(terminal.screen).not.toContain(secret);
    return terminal.screen;
  }

  async #expectNoFiles(...conditions: readonly string[]): Promise<void> {
    const find = ['find', '/home', '/tmp', '-user', LOGIN, '-type', 'f', '!', '-name', '.*', ...conditions];
    for (const node of this.#nodes) expect((await node.run(...find)).stdout).toBe('');
  }

  async #startSshd(name: string, node: BootedSystemd, address: string, properties: readonly string[]) {
    if (!this.#nodes.has(node)) await this.#addLogin(node);
    const [port] = await freePorts('127.0.0.1', 1);
    const sshd = [
      '/usr/sbin/sshd',
      '-De',
      `-oListenAddress=${address}:${port}`,
      '-oAuthorizedKeysFile=/etc/ssh/%u.keys',
    ];
    const unit = `--unit=sshd-${name}`;
    await node.must('systemd-run', unit, ...properties, ...sshd, '-oPasswordAuthentication=no');
    await until('sshd to start', () => node.must('journalctl', unit, '--grep=^Server listening'));
    const entry = `Host ${name}\nHostName ${address}\nPort ${port}\nUser ${LOGIN}\nStrictHostKeyChecking accept-new\n`;
    await appendFile(this.#system.path('/root/.ssh/config'), entry);
  }

  async #addLogin(node: BootedSystemd): Promise<void> {
    const key = '/root/.ssh/id_ed25519';
    if (this.#nodes.size === 0)
      await this.#system.must('sh', '-ec', `mkdir -p /root/.ssh; ssh-keygen -q -t ed25519 -N '' -f ${key}`);
    this.#nodes.add(node);
    const commands = `useradd --create-home --shell /bin/bash --groups sudo ${LOGIN}
      echo ${LOGIN}:${PASSWORD} | chpasswd
      mkdir -p /run/sshd`;
    await node.must('sh', '-ec', commands);
    await writeFile(node.path(`/etc/ssh/${LOGIN}.keys`), await readFile(this.#system.path(`${key}.pub`)));
  }
}
