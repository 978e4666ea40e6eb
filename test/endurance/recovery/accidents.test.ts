// Plays accidents in a folder, such as a bad `terraform apply`, and lets an operator undo each one in a terminal. The
// operator knows when the accident began, and which secrets were rotated afterwards. Only what Vault serves counts:
//
// - A damaged secret has its last recoverable value from before the accident, and all others stay as they are.
// - The plan marks a secret that was rotated and then damaged again, if a version or a snapshot shows the rotation.
//
// Each history has its own folder. Those in a batch share their snapshots. Nothing here comes from src/.

import { afterAll, beforeAll, expect, it } from 'vitest';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { SEED, SeededRandom } from '../../support/helpers/seeded-random.ts';
import { until } from '../../support/helpers/wait.ts';
import { VaultCluster } from '../../support/servers/vault/cluster.ts';
import { startVault } from '../../support/servers/vault/vault.ts';
import { MOUNTS } from './model.ts';
import { readEntries, readPlan } from './operator.ts';
import { RealCluster } from './real-cluster.ts';

const DEFAULT_COUNT = process.env.VAULT_SNAPSHOTD_TEST_FULL === '1' ? 300 : 18;
const HISTORY_COUNT = Number(process.env.VAULT_SNAPSHOTD_TEST_HISTORIES || DEFAULT_COUNT);
const BATCH_SIZE = 6;
const MOUNT = MOUNTS[0];
const NAMES = ['api', 'cache', 'db', 'ldap', 'mail', 'queue', 'sso', 'web'];
const DAMAGES = ['write', 'write', 'write', 'delete', 'destroy', 'purge', 'recreate'] as const;

type Action = (typeof DAMAGES)[number];

/** A secret in the real cluster, with everything that has happened to it. Each write stores the next integer. */
class PlayedSecret {
  /** The value that Vault serves. */
  value: number | undefined;
  /** Its values before the accident, oldest first. */
  readonly goodValues: number[] = [];
  isDamaged = false;
  rotatedTo: number | undefined;
  readonly name: string;
  readonly path: string;
  readonly #cluster: RealCluster;
  readonly #isVersioned: boolean;
  /** The values of the versions in Vault. That of a destroyed one is undefined. */
  #versions: (number | undefined)[] = [];
  readonly #valuesInSnapshots = new Set<number | undefined>();
  #writeCount = 0;

  constructor(cluster: RealCluster, isVersioned: boolean, folder: string, name: string) {
    this.#cluster = cluster;
    this.#isVersioned = isVersioned;
    this.name = name;
    this.path = `${folder}${name}`;
  }

  async apply(action: Action): Promise<void> {
    if (action !== 'write' && this.value !== undefined) await this.#remove(action);
    if (action === 'write' || action === 'recreate') {
      this.value = ++this.#writeCount;
      this.#versions = [...(this.#isVersioned ? this.#versions : []), this.value];
      await this.#cluster.write(MOUNT, this.path, this.value);
    }
    await this.#cluster.markTime();
  }

  recordSnapshot(): void {
    for (const value of this.#versions) this.#valuesInSnapshots.add(value);
  }

  isRecoverable(value: number): boolean {
    return this.#versions.includes(value) || this.#valuesInSnapshots.has(value);
  }

  /** Whether a snapshot or Vault's metadata shows that this value was written, even if it is destroyed. */
  hasTrace(value: number): boolean {
    return this.isRecoverable(value) || value > this.#writeCount - this.#versions.length;
  }

  async #remove(action: Exclude<Action, 'write'>): Promise<void> {
    this.value = undefined;
    if (!this.#isVersioned || action === 'purge' || action === 'recreate') {
      this.#versions = [];
      return await this.#cluster.purge(MOUNT, this.path);
    }
    if (action === 'destroy') this.#versions = this.#versions.with(-1, undefined);
    await this.#cluster.changeVersion(action, MOUNT, this.path, this.#versions.length);
  }
}

let servers: VaultCluster;
const tally = new Map<string, number>();
const count = (label: string) => tally.set(label, (tally.get(label) ?? 0) + 1);

beforeAll(async () => {
  servers = new VaultCluster([await startVault()]);
});

afterAll(async () => {
  const lines = [...tally].map(([label, number]) => `${String(number).padStart(5)}  ${label}\n`);
  process.stdout.write(`accidents with seed ${SEED}:\n${lines.join('')}`);
  await servers?.remove();
});

const BATCHES = Array.from({ length: Math.ceil(HISTORY_COUNT / BATCH_SIZE) }, (_, batch) => batch);

it.each(BATCHES)('undoes accidents, and keeps rotations: batch %i', async (batch) => {
  const kvVersion = batch % 3 === 2 ? 1 : 2;
  const cluster = new RealCluster(servers, await scratchDirectory(), { kvVersion, destinationCount: 1 });
  await cluster.prepare();
  await cluster.enable(MOUNT);
  const folders = Array.from({ length: BATCH_SIZE }, (_, index) => {
    const path = `app-${index}/`;
    return { path, secrets: NAMES.map((name) => new PlayedSecret(cluster, kvVersion === 2, path, name)) };
  });
  const allSecrets = folders.flatMap(({ secrets }) => secrets);
  const startMs = await playHistory(cluster, allSecrets, kvVersion, batch);

  for (const { path, secrets } of folders) {
    const rotated = secrets.filter(({ rotatedTo }) => rotatedTo !== undefined);
    const { code, stderr } = await undoAccident(
      cluster,
      path,
      startMs,
      rotated.map(({ name }) => name),
    );

    for (const secret of secrets) await judgeSecret(cluster, secret, stderr);
    expect(code, stderr).toBe(0);
    count(`histories in KV version ${kvVersion}`);
  }
});

/** Returns the second in which the accident has begun. Every other batch has a snapshot in the middle of it. */
async function playHistory(
  cluster: RealCluster,
  secrets: readonly PlayedSecret[],
  kvVersion: 1 | 2,
  batch: number,
): Promise<number> {
  const random = new SeededRandom(SEED * 1000 + batch);
  const some = (share: number) => random.shuffled(secrets).filter(() => random.chance(share));
  const takeSnapshot = async () => {
    await cluster.takeSnapshot();
    for (const secret of secrets) secret.recordSnapshot();
  };
  const writeGoodValues = async (chosen: readonly PlayedSecret[]) => {
    for (const secret of chosen) {
      await secret.apply('write');
      secret.goodValues.push(secret.value!);
    }
  };
  const damage = async (chosen: readonly PlayedSecret[]) => {
    for (const secret of chosen) {
      await secret.apply(random.pick(DAMAGES));
      secret.isDamaged = true;
    }
  };

  await writeGoodValues(secrets);
  await takeSnapshot();
  await writeGoodValues(some(0.25));
  // In KV version 1, only a snapshot can tell an earlier rotation from the accident.
  if (kvVersion === 1 || random.chance(0.5)) await takeSnapshot();

  // The terminal shows whole seconds, and Vault takes its times from the real clock.
  const startMs = Math.ceil(((await cluster.markTime()) + 1) / 1000) * 1000;
  await until('the next second', async () => (await cluster.markTime()) > startMs);
  await damage(random.shuffled(secrets).filter(({ name }) => name === 'db' || random.chance(0.4)));
  if (batch % 2 === 0) await takeSnapshot();
  await damage(some(0.35));
  if (random.chance(0.4)) await takeSnapshot();

  for (const secret of some(0.25)) {
    await secret.apply('write');
    secret.rotatedTo = secret.value;
  }
  if (random.chance(0.4)) await takeSnapshot();
  await damage(some(0.4).filter(({ rotatedTo }) => rotatedTo !== undefined));
  if (random.chance(0.3)) await takeSnapshot();
  return startMs;
}

/**
 * Plays the operator, who takes the oldest entry that does not end before the accident, and leaves out what was
 * rotated. Here, earlier rotations come within a minute, so they can be in that entry. If the plan then has a marked
 * secret, the operator names the time instead.
 */
async function undoAccident(
  cluster: RealCluster,
  folder: string,
  startMs: number,
  rotated: readonly string[],
) {
  let needsTime = false;
  const answer = (screen: string) => {
    const question = screen.split('\n').at(-1)!;
    if (question.includes('anyway?')) return 'y';
    if (question.includes('o for older')) return 'o';
    if (question.includes('which change?')) {
      const number = readEntries(screen).findLastIndex(({ endMs }) => endMs >= startMs) + 1;
      return needsTime ? 'q' : String(number);
    }
    const rows = readPlan(screen);
    const isTooEarly = Date.parse(/from the state before (.+Z)/.exec(screen)?.[1] ?? '') < startMs;
    needsTime = isTooEarly && rows.some(({ name, isMarked }) => isMarked && !rotated.includes(name));
    if (needsTime) return 'n';
    const kept = rows.filter(
      ({ name, changedAtMs = startMs }) => rotated.includes(name) || changedAtMs < startMs,
    );
    return kept.length > 0 ? `all but ${kept.map(({ name }) => name).join(' ')}` : 'all';
  };

  const args = ['recover', `${MOUNT}${folder}`, ...cluster.flagsFor(0)];
  const output = await cluster.call(0, args, answer);
  if (!needsTime) return output;
  count('histories that needed --before');
  return await cluster.call(0, [...args, '--before', new Date(startMs).toISOString()], answer);
}

async function judgeSecret(cluster: RealCluster, secret: PlayedSecret, screen: string): Promise<void> {
  const { name, path, value, isDamaged, rotatedTo, goodValues } = secret;
  const context = `${JSON.stringify(secret)}\n${screen}`;
  const shouldBeBack = isDamaged && rotatedTo === undefined;
  const served = (await cluster.describeSecret(MOUNT, path))?.value;
  const expected = shouldBeBack ? goodValues.findLast((good) => secret.isRecoverable(good)) : value;
  expect(typeof served === 'number' ? served : undefined, context).toBe(expected);
  count(shouldBeBack ? 'secrets that are back' : 'secrets that have stayed');

  if (rotatedTo === undefined || rotatedTo === value) return;
  const isMarked = readPlan(screen).some((row) => row.name === name && row.isMarked);
  if (secret.hasTrace(rotatedTo)) expect(isMarked, context).toBe(true);
  count(isMarked ? 'damaged rotations that were marked' : 'damaged rotations that have left no trace');
}
