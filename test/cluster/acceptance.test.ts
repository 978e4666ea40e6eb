import { describe, expect, it } from 'vitest';
import { keyPrefix } from '../../src/base/key.ts';
import { withUpload } from '../../src/cluster/record.ts';
import { planPrune } from '../../src/cluster/retention-job.ts';
import { KEEP_ALL } from '../../src/configuration/retention.ts';
import { findProblems } from '../../src/monitoring/problems.ts';
import { renderManifest } from '../../src/snapshot/manifest.ts';
import { drillRecordName } from '../../src/snapshot/name.ts';
import { Signatures } from '../../src/snapshot/signature.ts';
import { FakeClock } from '../fakes/fake-clock.ts';
import { LEADER, STANDBY } from '../fakes/fake-vault.ts';
import { MemoryStorage } from '../fakes/memory-storage.ts';
import { aKeyPair } from '../fakes/signing-keys.ts';
import { someDrill } from '../snapshot/some-manifest.ts';
import {
  addSnapshot,
  aScene,
  checkNow,
  destinationOf,
  HOUR_MS,
  MINUTE_MS,
  NEVER,
  runFor,
  type Scene,
  snapshotsIn,
  start,
} from './scene.ts';

const FINDINGS = 'snaps/manifests/findings.json';
const LOSSES = [{ mount: 'secret/', before: 900, after: 30 }];
const CANARY = { mount: 'secret', path: 'canary', required: false };

interface Shared {
  readonly aws: MemoryStorage;
  readonly signatures: Signatures | undefined;
}

type Sharing = 'signatures' | 'a canary' | 'neither';

/** Nodes with a shared bucket and one Vault. The first one leads. */
async function cluster(sharing: Sharing, retain = KEEP_ALL) {
  const clock = new FakeClock();
  const aws = new MemoryStorage({ name: 'aws', now: () => clock.now() });
  const { signingKey } = aKeyPair();
  const signatures = sharing === 'signatures' ? new Signatures({ cluster: 'prod', signingKey }) : undefined;
  const secrets = new Map();
  const addNode = async (node: string, storage = aws) => {
    const destination = destinationOf(storage, { signatures, retain });
    const canary = sharing === 'a canary' ? CANARY : undefined;
    const scene = await aScene([destination], { clock, node, canary });
    scene.vault.secrets = secrets;
    if (node !== 'vault-0') scene.vault.leaderships = [STANDBY];
    return scene;
  };
  const nodes = [await addNode('vault-0'), await addNode('vault-1')] as const;
  return { clock, aws, signatures, nodes, addNode };
}

/** Stores a file next to the manifests, as the daemon would. */
async function putSigned({ aws, signatures }: Shared, file: string, content: object): Promise<void> {
  const signed = (await signatures?.sign({ ...content })) ?? content;
  aws.objects.set(`snaps/manifests/${file}`, { bytes: renderManifest(signed), modifiedAt: new Date(0) });
}

async function addDrill(shared: Shared, at: Date): Promise<string> {
  const file = drillRecordName(at);
  await putSigned(shared, file, someDrill(at));
  return file;
}

async function addHold(shared: Shared, name: string): Promise<void> {
  await putSigned(shared, `${name}.hold.json`, { name, losses: LOSSES });
}

const findingsOf = ({ state, clock }: Scene) =>
  findProblems(state, clock.now())
    .map(({ topic }) => topic)
    .sort();

/** Snapshots and drill records are deleted, and Vault has lost secrets. */
async function damaged(sharing: Sharing) {
  const scene = await cluster(sharing);
  const { clock, aws, nodes } = scene;
  const drills = [3, 2, 1].map((hours) => new Date(clock.now().getTime() - hours * HOUR_MS));
  const files: string[] = [];
  for (const at of drills) files.push(await addDrill(scene, at));
  const loops = nodes.map((node) => start(node));
  await clock.advance(3.5 * HOUR_MS, 2);
  const [held = '', lost = ''] = snapshotsIn(aws);
  await addHold(scene, held);
  aws.objects.delete(`snaps/${lost}`);
  aws.objects.delete(`snaps/manifests/${files[1]}`);
  await clock.advance(20 * MINUTE_MS, 2);
  return { ...scene, loops, held, lost, files };
}

const ALL = ['drill_records', 'mass_deletion', 'missing'];

describe('an acceptance on one node', () => {
  it.each([
    { sharing: 'signatures', left: [] },
    { sharing: 'a canary', left: [] },
    // The file of the hold shows that it was accepted.
    { sharing: 'neither', left: ['drill_records', 'missing'] },
  ] as const)('ends the alerts of all nodes that can trust it: $sharing', async ({ sharing, left }) => {
    const { clock, nodes, loops, aws, held } = await damaged(sharing);
    const problems = () => nodes.map(findingsOf);
    expect(problems()).toEqual([ALL, ALL]);
    expect(await loops[1]!.loop.accept('aws')).toBe(sharing !== 'neither');
    await clock.advance(30 * MINUTE_MS, 2);
    expect(problems()).toEqual([left, []]);
    await clock.advance(2 * HOUR_MS, 2);
    for (const { stop } of loops) await stop();
    expect(problems()).toEqual([left, []]);
    const hold = JSON.parse(String(aws.objects.get(`snaps/manifests/${held}.hold.json`)?.bytes));
    expect(hold).toMatchObject({ losses: LOSSES, accepted_at: expect.any(String) });
  });
});

it('does not cover a snapshot that was stored after the acceptance on another node', async () => {
  const { clock, aws, nodes } = await cluster('a canary');
  const [node] = nodes;
  addSnapshot(aws, clock.now());
  await checkNow(node);
  clock.pass(MINUTE_MS);
  node.vault.secrets.set('canary-accepted', { aws: clock.now().toISOString() });
  clock.pass(MINUTE_MS);
  const time = clock.now().toISOString();
  const lost = { name: 'lost.snap', taken_at: time, stored_at: time, size: 10, state: 'verified' } as const;
  node.state = { ...node.state, destinations: node.state.destinations.map((one) => withUpload(one, lost)) };
  clock.pass(20 * MINUTE_MS);
  expect((await checkNow(node)).destinations).toMatchObject([{ missing: [{ name: 'lost.snap' }] }]);
});

it('refuses an acceptance before the first check, which would lose it', async () => {
  const [node] = (await cluster('neither')).nodes;
  const { loop, stop } = start(node);
  await expect(loop.accept('aws')).rejects.toThrow('aws was not checked yet');
  await stop();
});

describe('what is missing at a destination', () => {
  it.each([
    'signatures',
    'a canary',
    'neither',
  ] as const)('is still reported by new nodes and after a lost state directory: %s', async (sharing) => {
    const { loops, addNode } = await damaged(sharing);
    for (const { stop } of loops) await stop();
    for (const name of ['vault-0', 'vault-2']) {
      const node = await addNode(name);
      await checkNow(node);
      expect(findingsOf(node)).toEqual(ALL);
    }
  });

  it("is still reported after a lost state directory if it is on a standby's own disk", async () => {
    const clock = new FakeClock();
    const disk = new MemoryStorage({ name: 'disk', kind: 'local', now: () => clock.now() });
    const scene = await aScene([destinationOf(disk)], { clock });
    const { state: nothing, vault } = scene;
    const { stop } = start(scene);
    await clock.advance(2.5 * HOUR_MS);
    vault.leaderships = [STANDBY];
    await clock.advance(20 * MINUTE_MS);
    disk.objects.delete(`snaps/${snapshotsIn(disk)[1]}`);
    await clock.advance(40 * MINUTE_MS);
    await stop();
    scene.state = nothing;
    await checkNow(scene);
    expect(findingsOf(scene)).toEqual(['missing']);
  });

  it('is still reported after days without "retain", although a lifecycle rule deletes old snapshots', async () => {
    const { aws, clock, nodes } = await cluster('neither');
    const { stop } = start(nodes[0]);
    await clock.advance(3.5 * HOUR_MS);
    const [oldest = ''] = snapshotsIn(aws);
    aws.objects.delete(`snaps/${oldest}`);
    await clock.advance(HOUR_MS);
    expect(findingsOf(nodes[0])).toEqual(['missing']);
    await clock.advance(30 * HOUR_MS);
    await stop();
    expect(findingsOf(nodes[0])).toEqual(['missing']);
  });

  it('is still reported after the destination was renamed', async () => {
    const { aws, loops, addNode } = await damaged('signatures');
    for (const { stop } of loops) await stop();
    const node = await addNode('vault-0', new MemoryStorage({ name: 's3', objects: aws.objects }));
    await checkNow(node);
    expect(findingsOf(node)).toEqual(ALL);
  });

  it('is still reported after the findings were deleted or replaced, and stored again', async () => {
    const { clock, aws, nodes, loops } = await damaged('signatures');
    const stored = aws.objects.get(FINDINGS)!;
    const nothing = {
      missing: [],
      unexpected: [],
      missing_drills: [],
      accepted_at: clock.now().toISOString(),
    };
    for (const bytes of [undefined, Buffer.from(JSON.stringify(nothing)), Buffer.from('?')]) {
      if (bytes) aws.objects.set(FINDINGS, { ...stored, bytes });
      else aws.objects.delete(FINDINGS);
      await clock.advance(20 * MINUTE_MS, 2);
      expect(nodes.map(findingsOf)).toEqual([ALL, ALL]);
      expect(aws.objects.get(FINDINGS)?.bytes).toEqual(stored.bytes);
    }
    for (const { stop } of loops) await stop();
  });

  it('is still reported after an attacker has copied the acceptance of another destination', async () => {
    const { clock, aws, signatures, nodes, loops } = await damaged('signatures');
    const content = {
      missing: [],
      unexpected: [],
      missing_drills: [],
      accepted_at: clock.now().toISOString(),
    };
    await putSigned({ aws, signatures }, 'findings.json', { destination: 'gcp', ...content });
    await clock.advance(20 * MINUTE_MS, 2);
    expect(nodes.map(findingsOf)).toEqual([ALL, ALL]);
    for (const { stop } of loops) await stop();
  });

  it('is still reported by a standby that sees new snapshots before the leader finds them unexpected', async () => {
    const { aws, clock, nodes } = await cluster('neither', { ...KEEP_ALL, last: 3 });
    const loops = nodes.map((node) => start(node));
    await clock.advance(3.5 * HOUR_MS, 2);
    aws.objects.delete(`snaps/${snapshotsIn(aws).at(-2)}`);
    await clock.advance(20 * MINUTE_MS, 2);
    for (const { stop } of loops) await stop();
    for (const minutes of [2, 1]) addSnapshot(aws, new Date(clock.now().getTime() - minutes * MINUTE_MS));
    clock.finish(20 * MINUTE_MS);
    await checkNow(nodes[1]);
    expect(findingsOf(nodes[1])).toEqual(['missing']);
  });

  it.each([
    { last: 5, found: ['missing'] },
    // The leader decides, because the standby could have an outdated "retain".
    { last: 1, found: [] },
  ])('reaches a leader that has never seen the snapshot and keeps $last', async ({ last, found }) => {
    const { aws, clock, nodes } = await cluster('neither', { ...KEEP_ALL, last: 5 });
    const retain = { ...KEEP_ALL, last };
    const leader = await aScene([destinationOf(aws, { retain })], { clock, node: 'vault-0' });
    const [lost] = [2, 1].map((minutes) => addSnapshot(aws, new Date(+clock.now() - minutes * MINUTE_MS)));
    const loops = [start(nodes[1])];
    await clock.advance(MINUTE_MS);
    aws.objects.delete(`snaps/${lost}`);
    await clock.advance(20 * MINUTE_MS);
    loops.push(start(leader));
    await clock.advance(10 * MINUTE_MS, 2);
    const writes = aws.steps.filter((step) => step === `open ${FINDINGS}`);
    await clock.advance(HOUR_MS, 2);
    for (const { stop } of loops) await stop();
    expect(findingsOf(leader)).toEqual(found);
    expect(aws.steps.filter((step) => step === `open ${FINDINGS}`)).toEqual(writes);
  });

  it('is not passed on by a standby while "retain" changes', async () => {
    const { aws, clock, nodes } = await cluster('neither', { ...KEEP_ALL, last: 5 });
    const [lost] = [2, 1].map((minutes) => addSnapshot(aws, new Date(+clock.now() - minutes * MINUTE_MS)));
    const reloaded = await aScene([destinationOf(aws, { retain: { ...KEEP_ALL, last: 7 } })], { clock });
    reloaded.vault.leaderships = [STANDBY];
    reloaded.state = await checkNow(nodes[1]);
    aws.objects.delete(`snaps/${lost}`);
    await runFor(reloaded, 2 * HOUR_MS);
    expect(aws.objects.has(FINDINGS)).toBe(false);
  });

  it('is only shared with other nodes after another check, because retention could have interfered', async () => {
    const { clock, aws, nodes } = await cluster('neither');
    const { loop, stop } = start(nodes[0]);
    await clock.advance(2.5 * HOUR_MS);
    const key = `snaps/${snapshotsIn(aws)[0]}`;
    const object = aws.objects.get(key)!;
    aws.objects.delete(key);
    while (loop.state.destinations[0]?.missing.length === 0) await clock.advance(MINUTE_MS);
    aws.objects.set(key, object);
    await clock.advance(20 * MINUTE_MS);
    await stop();
    expect(findingsOf(nodes[0])).toEqual([]);
    expect(aws.steps).not.toContain(`open ${FINDINGS}`);
  });

  it('does not disturb snapshots if it cannot be stored, and nothing is stored while all is well', async () => {
    const { clock, aws, nodes } = await cluster('neither');
    const { stop } = start(nodes[0]);
    await clock.advance(2.5 * HOUR_MS);
    expect(aws.objects.has(FINDINGS)).toBe(false);
    const { step } = aws;
    aws.step = async (name, key, signal) => {
      if (name === 'open' && key === FINDINGS) throw new Error('denied');
      await step.call(aws, name, key, signal);
    };
    aws.objects.delete(`snaps/${snapshotsIn(aws)[0]}`);
    await clock.advance(2 * HOUR_MS);
    await stop();
    expect(snapshotsIn(aws)).toHaveLength(4);
    expect(findingsOf(nodes[0])).toEqual(['missing']);
  });
});

it('reports unexpected snapshots even if the leader loses its state a minute later', async () => {
  const { clock, aws, nodes } = await cluster('neither');
  const [node] = nodes;
  const { state: nothing } = node;
  const { loop, stop } = start(node);
  await clock.advance(1.1 * HOUR_MS);
  for (const minutes of [2, 1]) addSnapshot(aws, new Date(clock.now().getTime() - minutes * MINUTE_MS));
  while (loop.state.destinations[0]?.unexpected.length === 0) await clock.advance(MINUTE_MS);
  await clock.advance(MINUTE_MS);
  await stop();
  node.state = nothing;
  await checkNow(node);
  expect(findingsOf(node)).toEqual(['unexpected']);
});

it.each([
  { what: 'another node has become the leader', hasAccepted: false },
  { what: 'a node has become the leader that had accepted earlier ones on its own', hasAccepted: true },
])('reports unexpected snapshots even after $what', async ({ hasAccepted }) => {
  const { clock, aws, nodes } = await cluster('neither');
  const loops = nodes.map((node) => start(node));
  await clock.advance(10 * MINUTE_MS, 2);
  if (hasAccepted) await loops[1]!.loop.accept('aws');
  for (let hour = 0; hour < 3; hour++) {
    await clock.advance(55 * MINUTE_MS, 2);
    addSnapshot(aws, clock.now());
    await clock.advance(5 * MINUTE_MS, 2);
  }
  nodes[0].vault.leaderships = [STANDBY];
  nodes[1].vault.leaderships = [LEADER];
  await clock.advance(HOUR_MS, 2);
  for (const { stop } of loops) await stop();
  expect(nodes.map(findingsOf)).toEqual([['unexpected'], ['unexpected']]);
});

describe('a hold', () => {
  it.each([
    { what: 'deleted', change: () => undefined },
    { what: 'replaced', change: (name: string) => ({ name, until: null, losses: [] }) },
  ])('still keeps the snapshot after an attacker has $what it', async ({ change }) => {
    const scene = await cluster('signatures', { ...KEEP_ALL, last: 1 });
    const { clock, aws, nodes } = scene;
    const [node] = nodes;
    const { loop, stop } = start(node);
    await clock.advance(HOUR_MS / 2);
    const [name = ''] = snapshotsIn(aws);
    await addHold(scene, name);
    await clock.advance(2 * HOUR_MS);
    const key = `snaps/manifests/${name}.hold.json`;
    const forged = change(name);
    if (forged)
      aws.objects.set(key, { ...aws.objects.get(key)!, bytes: Buffer.from(JSON.stringify(forged)) });
    else aws.objects.delete(key);
    const plan = async () =>
      (await planPrune(node.cluster, node.cluster.destinations[0]!, loop.state, NEVER)).plan.remove;
    expect(await plan()).not.toContain(name);
    await clock.advance(20 * MINUTE_MS);
    expect(findingsOf(node)).toEqual(['mass_deletion']);
    expect(await plan()).not.toContain(name);
    expect(await loop.accept('aws')).toBe(true);
    await clock.advance(MINUTE_MS);
    expect(findingsOf(node)).toEqual([]);
    expect(await plan()).toContain(name);
    await stop();
  });
});

it('keeps a snapshot from before a mass deletion that was found during an acceptance', async () => {
  const scene = await cluster('neither', { ...KEEP_ALL, last: 1 });
  const { clock, aws, nodes } = scene;
  const [node] = nodes;
  const { loop, stop } = start(node);
  await clock.advance(HOUR_MS / 2);
  const [name = ''] = snapshotsIn(aws);
  await loop.accept('aws');
  const found_at = clock.now().toISOString();
  await putSigned(scene, `${name}.hold.json`, { name, losses: LOSSES, found_at });
  await clock.advance(2 * HOUR_MS);
  const { plan } = await planPrune(node.cluster, node.cluster.destinations[0]!, loop.state, NEVER);
  await stop();
  expect(findingsOf(node)).toEqual(['mass_deletion']);
  expect(plan.remove).not.toContain(name);
});

describe('the records of restore drills', () => {
  it('stay missing after the next drill, until someone accepts that', async () => {
    const scene = await cluster('signatures');
    const { clock, aws, nodes } = scene;
    const [node] = nodes;
    for (const hours of [3, 2, 1]) await addDrill(scene, new Date(clock.now().getTime() - hours * HOUR_MS));
    const { loop, stop } = start(node);
    await clock.advance(20 * MINUTE_MS);
    const files = [...aws.objects.keys()].filter((key) => key.includes('/drill-'));
    for (const key of files) aws.objects.delete(key);
    await clock.advance(20 * MINUTE_MS);
    await addDrill(scene, clock.now());
    await clock.advance(20 * MINUTE_MS);
    expect(loop.state.destinations[0]?.missing_drills).toHaveLength(3);
    await loop.accept('aws');
    await clock.advance(MINUTE_MS);
    await stop();
    expect(findingsOf(node)).toEqual([]);
  });

  it('cannot be hidden by files from the future', async () => {
    const scene = await cluster('signatures');
    const { clock, aws, nodes } = scene;
    await addDrill(scene, clock.now());
    for (let nth = 0; nth < 20; nth++)
      aws.objects.set(`${keyPrefix('snaps')}manifests/drill-99991231T2359${nth + 10}Z-000000.json`, {
        bytes: Buffer.from('{}'),
        modifiedAt: clock.now(),
      });
    const { destinations } = await checkNow(nodes[0]);
    expect(destinations[0]?.last_drill?.at).toBe(clock.now().toISOString());
  });
});
