// Runs docs/second-site.md on four hosts in two network namespaces, while a client keeps writing. The link
// breaks, the second site takes over, and the cluster moves back. Then the first site dies, the second one
// takes over again, and the first one returns. The test prints the numbers for "What a takeover costs".
//
// A fence is a measure that keeps the first site from acting as a second cluster: its nodes are stopped, its
// KMS access is revoked, and a firewall blocks it. sites.ts starts the hosts, site-network.ts connects them,
// and writer.ts is the client.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { until } from '../../support/helpers/wait.ts';
import { type Block, blocksOf, missingLines } from '../../support/repository/docs-blocks.ts';
import { ROOT } from '../../support/repository/root.ts';
import { type SiteHost, type Sites, startSites } from './sites.ts';
import { Writer } from './writer.ts';

const [, SECTION = ''] = readFileSync(join(ROOT, 'docs/second-site.md'), 'utf8').split(
  '## An OpenBao non-voter\n',
);
const [everyNodeHcl = '', nonVoterHcl = ''] = [...SECTION.matchAll(/```hcl\n(.*?)```/gs)].map(
  ([, hcl]) => hcl,
);

/** The names of the section's blocks, in their order. */
const STEP_NAMES = [
  'start the non-voter',
  'list the peers',
  'take a last snapshot',
  'stop the node',
  'revoke the KMS access',
  'block the first site',
  'become the only member',
  'promote',
  'check the snapshots',
  'recover the lost secrets',
  'empty the node',
  'grant the KMS access',
  'unblock the first site',
  'start the node',
  'hand over',
] as const;
type StepName = (typeof STEP_NAMES)[number];

interface LeaderStatus {
  readonly is_self?: boolean;
  readonly raft_applied_index: number;
}

interface RaftConfiguration {
  readonly data: {
    readonly config: { readonly servers: readonly { readonly node_id: string; readonly voter: boolean }[] };
  };
}

/** After this time, the node that has stepped down must have won the election again. */
const ELECTION_TIMEOUT_MS = 60_000;
const IS_ACTIVE = 'bao status | grep "HA Mode *active"';

it('takes over at the second site after a broken link and after a lost site, and keeps the first site fenced', async () => {
  expect(blocksOf(SECTION)).toHaveLength(STEP_NAMES.length);
  const sites = await startSites({ everyNode: everyNodeHcl, nonVoter: nonVoterHcl });
  const writer = new Writer(sites.voters[0].ip, sites.nonVoter.token, sites.ca);
  await prepare(sites);

  await takeOverAfterBrokenLink(sites, writer);
  await expectStoppedNodesToStayOff(sites);
  await moveBack(sites, writer);

  await takeOverAfterLostSite(sites, writer);
  await expectDeadNodesToStaySealed(sites);
  await expectLeaderToIgnoreOldCluster(sites, writer);
  await expectOnlyOutageAlerts(sites);
  await expectTroubleWithoutFence(sites);
});

async function prepare(sites: Sites): Promise<void> {
  const { nonVoter } = sites;
  await runStep(sites, nonVoter, 'start the non-voter');
  await nonVoter.must('systemctl enable --now vault-snapshotd');
  await waitForVoters(sites, ['bao-1', 'bao-2', 'bao-3']);
  const peers = await runStep(sites, nonVoter, 'list the peers');
  expect(missingLines(findStep('list the peers').shown, peers)).toEqual([]);
  await waitForDaemon(nonVoter, 'standby');
}

async function takeOverAfterBrokenLink(sites: Sites, writer: Writer): Promise<void> {
  const { firstNetwork, voters, nonVoter } = sites;
  const replicated = await waitForReplication(sites, writer);
  await firstNetwork.breakLink();
  const brokenAtMs = performance.now();
  // The write that is in progress might have crossed the link.
  const firstUnreplicated = writer.acknowledged.length + 1;
  await writer.waitForWrites(200);
  const lostSecret = writer.acknowledged.at(-1)!;
  const taken = await runStep(sites, await findLeader(voters), 'take a last snapshot');

  const fencedAtMs = performance.now();
  await Promise.all(voters.map((host) => runStep(sites, host, 'stop the node')));
  const acknowledged = [...writer.acknowledged];
  console.log(`the link was down for ${secondsSince(brokenAtMs)} s before the first site stopped`);
  const lost = await takeOver(sites, writer, acknowledged, fencedAtMs);
  expect(lost).toEqual(expect.arrayContaining(acknowledged.slice(firstUnreplicated)));
  expect(lost.length).toBeLessThanOrEqual(acknowledged.length - replicated);

  const [snapshotName = ''] = /raft_snapshot-\d+\.snap/.exec(taken) ?? [];
  const recover = findStep('recover the lost secrets')
    .commands.replace('app/db', `app/${lostSecret}`)
    .replace('NAME', snapshotName);
  // Without a terminal, nobody can answer the question.
  await nonVoter.must(`${recover} --yes`);
  expect(await findLost(nonVoter, [lostSecret])).toEqual([]);
  // The rest of the test only expects the writes that have survived.
  writer.acknowledged.splice(acknowledged.length - lost.length, lost.length);
}

async function takeOverAfterLostSite(sites: Sites, writer: Writer): Promise<void> {
  const { firstNetwork, voters } = sites;
  const replicated = await waitForReplication(sites, writer);
  await firstNetwork.blackOut();
  const units = 'openbao vault-snapshotd';
  await Promise.all(
    voters.map((host) => host.must(`systemctl kill --signal=KILL ${units}; systemctl stop ${units}`)),
  );
  const acknowledged = [...writer.acknowledged];
  console.log('the first site has died');
  const lost = await takeOver(sites, writer, acknowledged, performance.now());
  expect(lost.length).toBeLessThanOrEqual(acknowledged.length - replicated);
}

/**
 * Continues after the nodes of the first site have stopped. Returns which of their acknowledged writes are
 * lost.
 */
async function takeOver(
  sites: Sites,
  writer: Writer,
  acknowledged: readonly string[],
  startedAtMs: number,
): Promise<readonly string[]> {
  const { nonVoter } = sites;
  await sites.runOnKms(findStep('revoke the KMS access').commands);
  await runStep(sites, nonVoter, 'block the first site');
  const fenceSeconds = secondsSince(startedAtMs);
  const fencedAtMs = performance.now();
  await runStep(sites, nonVoter, 'become the only member');
  writer.ip = nonVoter.ip;
  await writer.waitForWrites(1);
  const takeoverSeconds = secondsSince(fencedAtMs);
  const lost = await findLost(nonVoter, acknowledged);
  console.log(
    `fence: ${fenceSeconds} s, takeover: ${takeoverSeconds} s, lost: ${lost.length} of ${acknowledged.length} writes`,
  );
  expect(lost, 'only the last writes are lost').toEqual(
    acknowledged.slice(acknowledged.length - lost.length),
  );

  // This fails unless autopilot has the node on its list of non-voters.
  await runStep(sites, nonVoter, 'promote');
  // The daemon continues before anybody runs a command of vault-snapshotd.
  await waitForScheduledSnapshot(nonVoter);
  await runStep(sites, nonVoter, 'check the snapshots');
  await waitForDaemon(nonVoter, 'leader');
  return lost;
}

async function expectStoppedNodesToStayOff({ firstNetwork, voters }: Sites): Promise<void> {
  await firstNetwork.repair();
  for (const host of voters) {
    await startEnabledUnits(host);
    expect((await host.sh('systemctl is-active openbao vault-snapshotd')).stdout).not.toMatch(/^activ/m);
    expect((await host.sh('systemctl start openbao')).stderr).toContain('is masked');
  }
}

async function moveBack(sites: Sites, writer: Writer): Promise<void> {
  const { voters, nonVoter } = sites;
  await Promise.all(voters.map((host) => runStep(sites, host, 'empty the node')));
  await sites.runOnKms(findStep('grant the KMS access').commands);
  await runStep(sites, nonVoter, 'unblock the first site');
  await Promise.all(voters.map((host) => runStep(sites, host, 'start the node')));
  await waitForVoters(sites, ['bao-1', 'bao-2', 'bao-3', 'bao-4']);
  await runStep(sites, nonVoter, 'hand over');
  const leader = await findLeader(voters, ELECTION_TIMEOUT_MS).catch(async () => {
    await nonVoter.must('bao operator step-down');
    return await findLeader(voters);
  });
  writer.ip = leader.ip;
  await waitForVoters(sites, ['bao-1', 'bao-2', 'bao-3']);
  expect(await findLost(leader, [...writer.acknowledged])).toEqual([]);
  await waitForScheduledSnapshot(leader);
  await waitForDaemon(leader, 'leader');
  await waitForDaemon(nonVoter, 'standby');
}

/** Nobody could log in to these hosts, so they boot with their old data and start OpenBao. */
async function expectDeadNodesToStaySealed({ firstNetwork, voters, nonVoter }: Sites): Promise<void> {
  await firstNetwork.repair();
  const expectSealed = async (host: SiteHost) => {
    await startEnabledUnits(host);
    await host.waitFor('journalctl --unit=openbao | grep "Error configuring seal"');
    expect((await host.sh('bao status')).code).not.toBe(0);
  };
  await Promise.all(voters.map(expectSealed));
  await nonVoter.must(IS_ACTIVE);
}

/**
 * Lifts the fence at the KMS too early. That shows what it has prevented, and that the last fence protects
 * the new leader.
 */
async function expectLeaderToIgnoreOldCluster(sites: Sites, writer: Writer): Promise<void> {
  const { voters, nonVoter } = sites;
  await Promise.all(
    voters.map((host) => host.must('systemctl stop vault-snapshotd openbao; systemctl reset-failed')),
  );
  await sites.runOnKms(findStep('grant the KMS access').commands);
  await Promise.all(voters.map((host) => host.must('systemctl start openbao')));
  const oldLeader = await findLeader(voters);
  await oldLeader.waitFor('bao write app/second-cluster active=true');
  await oldLeader.waitFor(
    'journalctl --unit=openbao | grep -E "failed to (heartbeat|appendEntries) to.*bao-4"',
  );
  await writer.waitForWrites(50);
  await nonVoter.must(IS_ACTIVE);
  expect(await findLost(nonVoter, ['second-cluster'])).toEqual(['second-cluster']);
  await waitForDaemon(nonVoter, 'leader');
}

/** With a snapshot every ten seconds, an outage or an election is long enough for a true alert about it. */
async function expectOnlyOutageAlerts({ alerts, nonVoter }: Sites): Promise<void> {
  const firing = alerts.received.flatMap(
    ({ body }): readonly { readonly topic: string }[] => JSON.parse(body).firing,
  );
  expect(firing.filter(({ topic }) => !['snapshots', 'vault'].includes(topic))).toEqual([]);
  // A test alert proves that other alerts would have arrived.
  const count = alerts.received.length;
  await nonVoter.must('vault-snapshotd check --send-alert');
  expect(alerts.received.length).toBeGreaterThan(count);
}

/** Lifts the last fence, too. The old cluster then makes the new leader step down. */
async function expectTroubleWithoutFence(sites: Sites): Promise<void> {
  const { nonVoter } = sites;
  const countStepDowns = () => countInJournal(nonVoter, 'openbao', 'entering follower state');
  const before = await countStepDowns();
  await runStep(sites, nonVoter, 'unblock the first site');
  await until('the new leader to step down', async () => (await countStepDowns()) > before);
}

function findStep(name: StepName): Block {
  return blocksOf(SECTION)[STEP_NAMES.indexOf(name)]!;
}

/** Runs a block of the page. It fills in the network of the first site. */
async function runStep({ firstNetwork }: Sites, host: SiteHost, name: StepName): Promise<string> {
  const { commands, when } = findStep(name);
  if (when !== undefined) await host.waitFor(when);
  return await host.must(commands.replace('10.1.0.0/24', `${firstNetwork.prefix}.0/24`));
}

/** Waits until the cluster has four nodes, and only these can vote. */
async function waitForVoters({ nonVoter }: Sites, names: readonly string[]): Promise<void> {
  await until(`the voters ${names.join(', ')}`, async () => {
    const { servers } = (await nonVoter.read<RaftConfiguration>('sys/storage/raft/configuration')).data
      .config;
    const voters = servers.filter(({ voter }) => voter).map(({ node_id }) => node_id);
    expect(voters.sort()).toEqual(names);
    return servers.length === 4;
  });
}

/** Waits until `status` shows this role and no problem. */
async function waitForDaemon(host: SiteHost, role: 'leader' | 'standby'): Promise<void> {
  await until(`the daemon on ${host.name} to be a healthy ${role}`, async () => {
    const status = await host.must('vault-snapshotd status');
    expect(status).toContain(`${host.name}: ${role}: `);
    expect(status).toContain(': all good: ');
    return true;
  });
}

async function waitForScheduledSnapshot(host: SiteHost): Promise<void> {
  const countSnapshots = () => countInJournal(host, 'vault-snapshotd', 'Successfully created');
  const before = await countSnapshots();
  await until(`a snapshot by ${host.name}`, async () => (await countSnapshots()) > before);
}

async function countInJournal(host: SiteHost, unit: string, text: string): Promise<number> {
  return (await host.must(`journalctl --unit=${unit}`)).split(text).length - 1;
}

/** Waits until the second site has the writes so far, and returns their number. */
async function waitForReplication({ voters, nonVoter }: Sites, writer: Writer): Promise<number> {
  const readIndex = async (host: SiteHost) =>
    (await host.read<LeaderStatus>('sys/leader')).raft_applied_index;
  await writer.waitForWrites(50);
  const count = writer.acknowledged.length;
  const index = await readIndex(await findLeader(voters));
  await until('the replication', async () => (await readIndex(nonVoter)) >= index);
  return count;
}

async function findLeader(hosts: readonly SiteHost[], timeoutMs?: number): Promise<SiteHost> {
  return await until(
    'a leader at the first site',
    async () => {
      for (const host of hosts) if ((await host.read<LeaderStatus>('sys/leader')).is_self) return host;
      return undefined;
    },
    timeoutMs,
  );
}

/** Returns the names that are not in `app/`. */
async function findLost(leader: SiteHost, names: readonly string[]): Promise<readonly string[]> {
  const stored = new Set(JSON.parse(await leader.must('bao list -format=json app')));
  return names.filter((name) => !stored.has(name));
}

/** Starts what a boot would start. */
async function startEnabledUnits(host: SiteHost): Promise<void> {
  await host.must('systemctl start multi-user.target');
}

function secondsSince(startMs: number): string {
  return ((performance.now() - startMs) / 1000).toFixed(1);
}
