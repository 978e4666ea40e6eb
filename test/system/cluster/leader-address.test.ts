// Tests how a daemon finds out whether its host is the leader, by comparing the host's IP addresses with the
// leader's. Loopback addresses belong to every host, so each of the two hosts is a network namespace with its
// own address and its own real node. The test plays the load balancer.

import { spawn } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { createProgramFixture } from '../../support/fixtures/program-fixture.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { PROGRAM, RunningProgram } from '../../support/program/program.ts';
import { passThrough } from '../../support/proxies/proxy.ts';
import { proxyForTest } from '../../support/proxies/proxy-for-test.ts';
import { serverBinary, TESTED_SERVER } from '../../support/servers/install/binaries.ts';
import { type AppRole, appRole } from '../../support/servers/vault/vault-data.ts';
import { VaultNode } from '../../support/servers/vault/vault-node.ts';
import { SiteNetwork } from '../second-site/site-network.ts';

interface Host {
  readonly network: SiteNetwork;
  readonly node: VaultNode;
}

it("takes a host for the leader only if it has the leader's IP address", async () => {
  const [leader, standby] = await startHosts();
  const role = await appRole(leader.node);
  const roleOn = (host: Host, addr: string) => checkRole(host, addr, role);
  const isLocalLeader = `leader: ${leader.node.address} runs on this host`;
  const isStandby = `standby: the leader is at ${leader.node.address}`;

  // If `addr` has an IP address of the host, the response of that node decides.
  expect(await roleOn(leader, leader.node.address)).toBe(isLocalLeader);
  expect(await roleOn(standby, standby.node.address)).toBe(isStandby);

  // This load balancer tells both hosts that their node is a standby.
  expect(await roleOn(leader, await startLoadBalancer(leader, standby.node))).toBe(isLocalLeader);
  expect(await roleOn(standby, await startLoadBalancer(standby, standby.node))).toBe(isStandby);

  // This one tells both that their node is the leader.
  expect(await roleOn(leader, await startLoadBalancer(leader, leader.node))).toBe(isLocalLeader);
  expect(await roleOn(standby, await startLoadBalancer(standby, leader.node))).toMatch(
    /is the leader, but does not run on this host$/,
  );
});

/** Starts a cluster on two hosts. The second node gets no vote for an hour, so the first one stays the leader. */
async function startHosts(): Promise<readonly [Host, Host]> {
  // Several checkouts can run this test at the same time.
  const subnet = randomInt(1, 255);
  const first = await startHost(`10.216.${subnet}`);
  const second = await startHost(`10.217.${subnet}`);
  await first.network.linkTo(second.network);
  await first.node.init(1, 1);
  await first.node.unseal();
  await first.node.write('sys/storage/raft/autopilot/configuration', { server_stabilization_time: '1h' });
  const joining = { leader_api_addr: first.node.address };
  expect((await second.node.request('PUT', 'sys/storage/raft/join', joining)).json.joined).toBe(true);
  second.node.adopt(first.node);
  await second.node.unseal();
  return [first, second];
}

async function startHost(prefix: string): Promise<Host> {
  const network = await SiteNetwork.create(prefix, [1]);
  const dir = await scratchDirectory();
  const binary = join(dir, 'server');
  const command = `nsenter --net=${network.namespacePath} '${await serverBinary(TESTED_SERVER)}'`;
  await writeFile(binary, `#!/bin/sh\nexec ${command} "$@"\n`, { mode: 0o755 });
  const node = new VaultNode({
    binary,
    dir,
    nodeId: prefix,
    ip: `${prefix}.1`,
    port: 8200,
    clusterPort: 8201,
  });
  onTestFinished(() => node.kill());
  await node.start();
  return { network, node };
}

/** Starts a load balancer outside the host that sends all requests to one node, and returns its URL. */
async function startLoadBalancer({ network }: Host, target: VaultNode): Promise<string> {
  const { address } = await proxyForTest(target.address, passThrough);
  await network.expose(address);
  return address.replace('127.0.0.1', network.outsideIp);
}

/** Runs `check` on the host, and returns the role that it reports, with the reason. */
async function checkRole({ network }: Host, addr: string, role: AppRole): Promise<string | undefined> {
  const { config } = await createProgramFixture(addr, role);
  const args = [`--net=${network.namespacePath}`, PROGRAM, 'check', '--json', '--config', config];
  const { stdout } = await new RunningProgram(spawn('nsenter', args)).ended;
  const rows: readonly { readonly check: string; readonly detail: string }[] = JSON.parse(stdout).rows;
  return rows.find(({ check }) => check === 'leadership')?.detail;
}
