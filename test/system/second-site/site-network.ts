// The network of a site is a network namespace with two devices. `link` leads to the other site. `uplink`
// leads to the test, which plays everything outside the sites: the clients, the KMS, the bucket and the
// receiver of alerts.

import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { connect, createServer, type Socket } from 'node:net';
import { pipeline } from 'node:stream';
import { promisify } from 'node:util';
import { onTestFinished } from 'vitest';
import { ServerChild } from '../../support/helpers/child.ts';

const run = promisify(execFile);

export class SiteNetwork {
  /** The first three numbers of its IP addresses. */
  readonly prefix: string;
  /** The IP address at which the site reaches the test. */
  readonly outsideIp: string;
  readonly namespacePath: string;
  /** The namespace and its devices exist as long as this process does. */
  readonly #pid: number;

  private constructor(prefix: string, pid: number) {
    this.prefix = prefix;
    this.outsideIp = `${prefix}.254`;
    this.namespacePath = `/proc/${pid}/ns/net`;
    this.#pid = pid;
  }

  /** Creates a network with one IP address for each host number. It ends with the test. */
  static async create(prefix: string, hostNumbers: readonly number[]): Promise<SiteNetwork> {
    const holder = await ServerChild.start('unshare', ['--net', 'sleep', 'infinity'], '/dev/null');
    onTestFinished(() => holder.kill());
    const readProgram = () => readFile(`/proc/${holder.pid}/comm`, 'utf8');
    await holder.until('a network namespace', async () => (await readProgram()) === 'sleep\n');
    const network = new SiteNetwork(prefix, holder.pid);
    const device = `site-${holder.pid}`;
    await run('sh', [
      '-euc',
      `ip link add name ${device} type veth peer name uplink netns ${holder.pid}
      ip address add ${network.outsideIp}/24 dev ${device}
      ip link set dev ${device} up`,
    ]);
    await network.#sh('ip link set dev lo up; ip link set dev uplink up');
    for (const number of hostNumbers) await network.#sh(`ip address add ${prefix}.${number}/24 dev uplink`);
    return network;
  }

  async linkTo(otherSite: SiteNetwork): Promise<void> {
    await this.#sh(`ip link add name link type veth peer name link netns ${otherSite.#pid}`);
    for (const [from, to] of [
      [this, otherSite],
      [otherSite, this],
    ] as const)
      await from.#sh(`ip link set dev link up; ip route add ${to.prefix}.0/24 dev link`);
  }

  /** Lets the site reach a server on the test's loopback device, at the same port of `outsideIp`. */
  async expose(url: string): Promise<void> {
    const port = Number(new URL(url).port);
    const sockets = new Set<Socket>();
    const relay = createServer((socket) => {
      sockets.add(socket);
      pipeline(socket, connect(port, '127.0.0.1'), socket, () => sockets.delete(socket));
    });
    await once(relay.listen(port, this.outsideIp), 'listening');
    onTestFinished(() => {
      relay.close();
      for (const socket of sockets) socket.destroy();
    });
  }

  /** Drops all packets between the sites. */
  async breakLink(): Promise<void> {
    await this.#dropPackets('iifname "link"', 'oifname "link"');
  }

  /** Drops all packets at the same instant, even those between the hosts of the site. */
  async blackOut(): Promise<void> {
    await this.#dropPackets('', '');
  }

  async repair(): Promise<void> {
    await this.#sh('nft delete table inet outage');
  }

  async #dropPackets(incoming: string, outgoing: string): Promise<void> {
    await this.#sh(`nft --file - <<'END'
table inet outage {
  chain incoming { type filter hook input priority 0; ${incoming} drop; }
  chain outgoing { type filter hook output priority 0; ${outgoing} drop; }
}
END`);
  }

  async #sh(commands: string): Promise<void> {
    await run('nsenter', [`--net=${this.namespacePath}`, 'sh', '-euc', commands]);
  }
}
