// Backs up a real three-node OpenBao cluster through a failover, then recovers a deleted secret. Leaves
// nothing behind.

import { ChildProcess } from 'node:child_process';
import { subscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { styleText } from 'node:util';
import { until } from '../test/support/helpers/wait.ts';
import { OPENBAO } from '../test/support/servers/install/binaries.ts';
import { installServer } from '../test/support/servers/install/install.ts';
import { startCluster, type VaultCluster } from '../test/support/servers/vault/cluster.ts';
import { appRole } from '../test/support/servers/vault/vault-data.ts';
import { Daemon } from './demo/daemon.ts';

const PASSWORD = 'correct horse battery staple';
const INTERVAL_SECONDS = 4;
const RETAIN = 3;
const COLORS = ['cyan', 'magenta', 'yellow'] as const;
/** A longer path, as on macOS, leaves no room for the daemons' sockets, whose paths end at about 100 bytes. */
const MAX_TMPDIR_LENGTH = 30;

/** The demo waits for these log messages. */
const STORED_MESSAGE = 'run done';
const SKIPPED_MESSAGE = 'Not running on leader node';
const DELETED_MESSAGE = 'deleted an old snapshot';
const RELOADED_MESSAGE = 'new configuration loaded';

interface Demo {
  readonly directory: string;
  readonly cluster: VaultCluster;
  readonly daemons: readonly Daemon[];
}

async function runDemo(binary: string, directory: string): Promise<void> {
  printStep('1. Three OpenBao nodes form a raft cluster.');
  const cluster = await startCluster(3, { binary, ip: '127.0.0.1' });
  const leader = await cluster.leader();
  await leader.write('sys/mounts/secret', { type: 'kv', options: { version: '2' } });
  await leader.write('secret/data/team/db', { data: { user: 'app', password: PASSWORD } });
  for (const node of cluster.nodes)
    console.log(`${node.settings.nodeId} ${node.address} ${node === leader ? 'leader' : 'standby'}`);

  printStep('2. A daemon starts on each node. The leader stores snapshots, the others skip.');
  const demo = { directory, cluster, daemons: await startDaemons(cluster, directory) };
  await untilLogged(demo, 'two snapshots', () => countLogLines(demo, STORED_MESSAGE) >= 2);
  await untilLogged(
    demo,
    'the standbys',
    () => demo.daemons.filter((daemon) => daemon.count(SKIPPED_MESSAGE)).length >= 2,
  );

  await failOver(demo);
  await switchToHourlySnapshots(demo);
  await recoverSecret(demo);
  await showStatus(demo);
}

async function startDaemons(cluster: VaultCluster, directory: string): Promise<readonly Daemon[]> {
  const { roleId, secretId } = await appRole(await cluster.leader());
  const settings = {
    role_id: roleId,
    secret_id: secretId,
    frequency: `${INTERVAL_SECONDS}s`,
    retain: RETAIN,
    local_storage: { path: join(directory, 'snapshots') },
  };
  console.log(
    `They take a snapshot every ${INTERVAL_SECONDS} seconds, and share a directory instead of a bucket.\n`,
  );
  return await Promise.all(
    cluster.nodes.map((node, index) => Daemon.start(node, directory, settings, COLORS[index]!)),
  );
}

async function failOver(demo: Demo): Promise<void> {
  const oldLeader = await leaderOf(demo);
  printStep(`3. ${oldLeader.name} steps down. The daemon on the new leader continues.`);
  const otherDaemons = demo.daemons.filter((daemon) => daemon !== oldLeader);
  const storedByOthers = () => countLogLines({ ...demo, daemons: otherDaemons }, STORED_MESSAGE);
  const storedBefore = storedByOthers();
  await demo.cluster.stepDown();
  await untilLogged(demo, 'a snapshot from the new leader', () => storedByOthers() > storedBefore);

  printStep(`4. Retention keeps ${RETAIN} snapshots, so the next one replaces the oldest.`);
  const deletedBefore = countLogLines(demo, DELETED_MESSAGE);
  await untilLogged(demo, 'retention', () => countLogLines(demo, DELETED_MESSAGE) > deletedBefore);
}

/** Without this step, retention would soon delete all snapshots that have the secret. */
async function switchToHourlySnapshots(demo: Demo): Promise<void> {
  for (const daemon of demo.daemons) daemon.isLogShown = false;
  for (const daemon of demo.daemons) await daemon.reload({ frequency: '1h' });
  await untilLogged(demo, 'the reload', () =>
    demo.daemons.every((daemon) => daemon.count(RELOADED_MESSAGE) > 0),
  );
  console.log('\nFrom here on, the daemons take hourly snapshots, and their logs are hidden.\n');
  await (await leaderOf(demo)).runCommand(['list']);
}

async function recoverSecret(demo: Demo): Promise<void> {
  printStep('5. secret/team/db is deleted with all its versions. One command recovers it.');
  const leader = await leaderOf(demo);
  const { node } = leader;
  await node.request('DELETE', 'secret/metadata/team/db', undefined, node.rootToken);

  const keyFile = join(demo.directory, 'unseal-key');
  const configFile = join(demo.directory, 'recovery.json');
  const settings = { base: leader.configFile, recovery: { shares: [{ file: keyFile }] } };
  await writeFile(keyFile, node.keys.join('\n'), { mode: 0o600 });
  await writeFile(configFile, JSON.stringify(settings), { mode: 0o600 });
  await leader.runCommand(['recover', 'secret/team/db', '--yes'], configFile);

  const { text } = await node.request('GET', 'secret/data/team/db', undefined, node.rootToken);
  if (!text.includes(PASSWORD)) throw new Error('the password was not recovered');
  console.log('\nRecovered the password.');
}

/** Runs `status`. In a terminal, this then keeps the status page available until Enter is pressed. */
async function showStatus(demo: Demo): Promise<void> {
  printStep('6. Each daemon reports its status, also on a web page.');
  const leader = await leaderOf(demo);
  await leader.runCommand(['status']);
  if (!process.stdin.isTTY || !process.stdout.isTTY) return;
  console.log(`\nThe status page is open until you press Enter: ${leader.statusPage}`);
  for await (const _ of createInterface({ input: process.stdin })) break;
}

function printStep(title: string): void {
  console.log(`\n${styleText('bold', title)}\n`);
}

async function leaderOf({ cluster, daemons }: Demo): Promise<Daemon> {
  const leader = await cluster.leader();
  return daemons.find(({ node }) => node === leader)!;
}

/** Returns how many log lines of all daemons contain this text. */
function countLogLines({ daemons }: Demo, text: string): number {
  return daemons.reduce((sum, daemon) => sum + daemon.count(text), 0);
}

/** Waits until the condition is true. Fails as soon as a daemon has exited. */
async function untilLogged({ daemons }: Demo, description: string, condition: () => boolean): Promise<void> {
  const findExited = () => daemons.find((daemon) => !daemon.isRunning);
  await until(description, async () => condition() || findExited() !== undefined);
  const exited = findExited();
  if (exited) throw new Error(`the daemon on ${exited.name} has exited: ${exited.lines.at(-1)}`);
}

/** Returns a function that kills all processes that were started from now on, and waits for them. */
function trackChildren(): () => Promise<void> {
  const children: ChildProcess[] = [];
  subscribe('child_process', (message) => {
    const child: unknown = Object(message).process;
    if (child instanceof ChildProcess) children.push(child);
  });
  return async () => {
    // This loop also visits children that start while it runs.
    for (const child of children) if (child.kill('SIGKILL')) await once(child, 'exit');
  };
}

async function main(signal: AbortSignal): Promise<void> {
  const binary = await installServer(OPENBAO, (line) => console.log(`${line}: 75 MB`), signal);
  signal.throwIfAborted();
  const directory = mkdtempSync(join(tmpdir().length > MAX_TMPDIR_LENGTH ? '/tmp' : tmpdir(), 'demo-'));
  // With this variable, the nodes also create their directories inside ours, so that they are removed with
  // it.
  process.env.TMPDIR = directory;
  const killChildren = trackChildren();
  try {
    await Promise.race([runDemo(binary, directory), once(signal, 'abort')]);
  } finally {
    await killChildren();
    rmSync(directory, { recursive: true, maxRetries: 5 });
  }
}

const stop = new AbortController();
for (const name of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.on(name, () => stop.abort());
// Without a reader, as in `npm run demo | head`, the demo stops and cleans up.
process.stdout.on('error', () => stop.abort());
try {
  await main(stop.signal);
} catch (error) {
  if (!stop.signal.aborted) console.error(error instanceof Error ? error.message : error);
  process.exitCode = 1;
}
// Exit explicitly, because after an interruption the current step might still be waiting for a server.
process.exit(stop.signal.aborted ? 130 : process.exitCode);
