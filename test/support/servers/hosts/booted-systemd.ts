// This folder boots whole systems in Linux namespaces, for tests that need root. This file and
// boot-systemd.sh boot a Debian with systemd, whose files come from systemd-root.ts. kubernetes.ts and
// boot-kubernetes.sh boot a Kubernetes with one node. The other files provide its images, its network
// policies, a registry and Helm.

import { execFile } from 'node:child_process';
import { mkdir, mkdtemp, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { promisify } from 'node:util';
import { findInitPid, ServerChild } from '../../helpers/child.ts';
import { systemdRoot } from './systemd-root.ts';

const run = promisify(execFile);

export interface ShellResult {
  readonly code: number;
  readonly stdout: string;
  readonly stderr: string;
}

interface BootOptions {
  /** Gives the system its own network, so that its servers can use their usual ports. */
  readonly hasOwnNetwork?: boolean;
  /** The path of a network namespace that the system uses instead of the network of this host. */
  readonly networkNamespace?: string;
}

/** A booted Debian with a real systemd as its first process. All changes to it are lost when it ends. */
export class BootedSystemd {
  readonly #child: ServerChild;
  readonly #directory: string;
  readonly #init: string;

  private constructor(child: ServerChild, directory: string, init: string) {
    this.#child = child;
    this.#directory = directory;
    this.#init = init;
  }

  /** Boots the system. The binary at the path `node` is available inside as /usr/bin/node. */
  static async boot(
    node: string,
    { hasOwnNetwork, networkNamespace }: BootOptions = {},
  ): Promise<BootedSystemd> {
    const directory = await mkdtemp(join(tmpdir(), 'booted-'));
    const mounts = await mkdtemp(join(directory, 'mounts-'));
    const log = join(directory, 'console.log');
    const script = join(import.meta.dirname, 'boot-systemd.sh');
    const args = [await systemdRoot(), mounts, node, ...(hasOwnNetwork ? ['--net'] : [])];
    const child = networkNamespace
      ? await ServerChild.start('nsenter', [`--net=${networkNamespace}`, script, ...args], log)
      : await ServerChild.start(script, args, log);
    const init = await child.untilReady('the first process of the system', async () => {
      const pid = await findInitPid(child);
      return pid !== undefined && (await readFile(`/proc/${pid}/comm`, 'utf8')) === 'systemd\n' && pid;
    });
    const booted = new BootedSystemd(child, directory, init);
    // The command has a timeout, because systemctl waits forever if it runs too early in the boot.
    const state = async () => (await booted.run('timeout', '2', 'systemctl', 'is-system-running')).stdout;
    await child.untilReady('the system to boot', async () => /running|degraded/.test(await state()));
    return booted;
  }

  /** Runs a command as root, and resolves even if it fails. */
  async run(...command: readonly string[]): Promise<ShellResult> {
    try {
      const { stdout, stderr } = await run('nsenter', this.nsenterArguments(command), {
        env: { PATH: '/usr/sbin:/usr/bin:/sbin:/bin' },
        maxBuffer: 16 * 1024 * 1024,
      });
      return { code: 0, stdout, stderr };
    } catch (thrown) {
      const { code, stdout, stderr } = thrown as ShellResult;
      if (typeof code !== 'number') throw thrown;
      return { code, stdout, stderr };
    }
  }

  /** Returns the arguments with which `nsenter` runs the command on this host. */
  nsenterArguments(command: readonly string[]): readonly string[] {
    const namespaces = ['--mount', '--uts', '--ipc', '--net', '--pid', '--cgroup'];
    return ['--target', this.#init, ...namespaces, '--root', '--wd', '--', ...command];
  }

  /** Runs a command as root, and rejects if it fails. */
  async must(...command: readonly string[]): Promise<string> {
    const { code, stdout, stderr } = await this.run(...command);
    if (code !== 0) throw new Error(`${command.join(' ')}: ${code} ${stderr}${stdout}`);
    return stdout;
  }

  /** Connects two systems that have their own networks. Each gets a device `eth0`. */
  async connectTo(other: BootedSystemd): Promise<void> {
    const peer = ['peer', 'name', 'eth0', 'netns', other.#init];
    await run('nsenter', [
      '--target',
      this.#init,
      '--net',
      'ip',
      'link',
      'add',
      'eth0',
      'type',
      'veth',
      ...peer,
    ]);
  }

  /** Runs this host's rpm on the files of the booted system, and returns its stderr. */
  async rpm(...args: readonly string[]): Promise<string> {
    // rpm needs its database directory both inside and outside the booted system. It writes to the one
    // outside.
    const database = join(this.#directory, 'rpm');
    for (const path of [database, this.path(database)]) await mkdir(path, { recursive: true });
    const options = ['--root', this.path(''), '--define', `_dbpath ${database}`, '--nodeps'];
    const command = ['rpm', ...options, ...args];
    return (await run('nsenter', ['--target', this.#init, '--pid', '--cgroup', '--', ...command])).stderr;
  }

  /** Returns the path under which this host can reach a file of the booted system. */
  path(absolute: string): string {
    return `/proc/${this.#init}/root${absolute}`;
  }

  async end(): Promise<void> {
    await this.#child.kill();
    // The kernel does not remove the empty control groups.
    const clean =
      'mount -t cgroup2 none "$1" && { find "$1/$2" -depth -type d -exec rmdir {} +; umount "$1"; }';
    const mounts = await mkdtemp(join(this.#directory, 'groups-'));
    await run('sh', ['-c', clean, 'sh', mounts, basename(this.#directory)]);
    await rm(this.#directory, { recursive: true, force: true });
  }
}
