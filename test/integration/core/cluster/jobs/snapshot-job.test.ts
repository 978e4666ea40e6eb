// Tests one run of the snapshot job: what it stores and logs, and what happens if Vault or a destination
// fails. Vault is a fake, and most destinations are in memory.

import { readdir, readFile, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, it, vi } from 'vitest';
import { keyPrefix } from '../../../../../src/base/object-key.ts';
import { HOUR_MS, MINUTE_MS } from '../../../../../src/base/units.ts';
import type { RunResult } from '../../../../../src/core/cluster/jobs/snapshot-job.ts';
import { snapshotJob } from '../../../../../src/core/cluster/jobs/snapshot-job.ts';
import { ManifestSchema, renderManifest } from '../../../../../src/core/snapshot/manifest.ts';
import { parseFields, parseRecord } from '../../../../../src/core/snapshot/record-fields.ts';
import { Signatures } from '../../../../../src/core/snapshot/signature.ts';
import { SnapshotError } from '../../../../../src/errors.ts';
import { useFakeTimeouts } from '../../../../support/fakes/fake-timeouts.ts';
import { STANDBY } from '../../../../support/fakes/fake-vault.ts';
import {
  type FaultStep,
  MemoryStorage,
  type StorageFault,
} from '../../../../support/fakes/memory-storage.ts';
import { buildArchive } from '../../../../support/fixtures/archive.ts';
import {
  addSnapshot,
  CLUSTER_ID,
  type ClusterFixture,
  checkNow,
  createClusterFixture,
  destinationOf,
  runFor,
  snapshotNamesIn,
  startLoop,
  taskOf,
} from '../../../../support/fixtures/cluster-fixture.ts';
import { createKeyPair } from '../../../../support/fixtures/signing-keys.ts';
import { scratchDirectory } from '../../../../support/helpers/scratch.ts';
import { sha256Hex } from '../../../../support/helpers/sha256.ts';
import { until } from '../../../../support/helpers/wait.ts';
import { openStorage } from '../../../../support/storage/open-storage.ts';

const ARCHIVE = buildArchive({ padStateTo: 300_000, index: 42 });
/** The fake clock starts at noon. A name continues with six more digits for the nanoseconds. */
const NAME_PREFIX_AT_NOON = 'raft_snapshot-1772366400000';
/** This is shorter than all other timeouts, so that it expires first. */
const RUN_TIMEOUT_MS = 1_000;
const SMALL_DISK = { id: 'spool', freeBytes: 1_999_999, reserveBytes: 0 };
const DENIED = new SnapshotError('storage_denied', 'no such right');

/** Requests a snapshot, as `vault-snapshotd snapshot` does. */
async function requestSnapshot(fixture: ClusterFixture): Promise<RunResult> {
  const { snapshots, stop } = startLoop(fixture);
  try {
    return await snapshots.request();
  } finally {
    // The loop still has to save the result.
    await new Promise(setImmediate);
    await stop();
  }
}

/** Requests a snapshot, and returns the error. Returns undefined if the request succeeds. */
const errorOfRequest = (fixture: ClusterFixture) =>
  requestSnapshot(fixture).then(
    () => undefined,
    (error: unknown) => error,
  );

const createStorages = (...names: readonly string[]) => names.map((name) => new MemoryStorage({ name }));

async function createClusterWith(
  storages: readonly MemoryStorage[],
  changes: Parameters<typeof createClusterFixture>[1] = {},
): Promise<ClusterFixture> {
  const fixture = await createClusterFixture(
    storages.map((storage) => destinationOf(storage)),
    changes,
  );
  fixture.vault.archive = ARCHIVE;
  return fixture;
}

function manifestsIn({ objects }: MemoryStorage) {
  const files = [...objects].filter(([key]) => key.includes('/manifests/'));
  return files.map(([, { bytes }]) => parseRecord(ManifestSchema, parseFields(bytes)));
}

/** Expects that no spool file, no download from Vault and no unfinished upload is left. */
async function expectNothingLeft(
  fixture: ClusterFixture,
  ...storages: readonly MemoryStorage[]
): Promise<void> {
  expect(await readdir(fixture.directory)).toEqual([]);
  expect(fixture.vault.openArchives).toBe(0);
  for (const { openUploads } of storages) expect([...openUploads]).toEqual([]);
}

const untilReached = (isReached: () => unknown) => until(String(isReached), async () => Boolean(isReached()));

describe('a run', () => {
  it('stores the same archive and manifest at every destination, and logs each location', async () => {
    const path = await scratchDirectory();
    const [aws, gcp] = createStorages('aws', 'gcp');
    const fixture = await createClusterFixture([
      {
        ...destinationOf(aws!),
        storage: openStorage({ kind: 'local', block: { path } }),
        prefix: keyPrefix(''),
      },
      destinationOf(aws!),
      destinationOf(gcp!),
    ]);
    fixture.vault.archive = ARCHIVE;

    const { snapshot, stored, errors } = await requestSnapshot(fixture);
    const { name } = snapshot!;
    expect(name).toMatch(new RegExp(`^${NAME_PREFIX_AT_NOON}\\d{6}\\.snap$`));
    expect({ stored, errors }).toEqual({
      stored: [
        { destination: 'store', location: join(path, name), size: ARCHIVE.length },
        { destination: 'aws', location: `memory://aws/snaps/${name}`, size: ARCHIVE.length },
        { destination: 'gcp', location: `memory://gcp/snaps/${name}`, size: ARCHIVE.length },
      ],
      errors: {},
    });
    expect(snapshot).toEqual({
      format: 1,
      name,
      reason: 'on request',
      taken_at: '2026-03-01T12:00:00.000Z',
      gaps: [],
      keep: null,
      node: 'vault-0',
      cluster_id: CLUSTER_ID,
      cluster_name: 'prod',
      product: 'vault',
      server_version: '1.21.0',
      // The seal fields are read from the archive, not from the running server.
      seal_type: 'shamir',
      seal_shares: 1,
      seal_threshold: 1,
      seal_fingerprint: sha256Hex(Buffer.from('the unseal keys, wrapped')),
      kms_fingerprint: null,
      raft_index: 42,
      raft_term: 3,
      raft_servers: [{ id: 'node1', voter: true, address: 'node1:8201' }],
      archive_bytes: ARCHIVE.length,
      archive_sha256: sha256Hex(ARCHIVE),
      stored_bytes: ARCHIVE.length,
      stored_sha256: sha256Hex(ARCHIVE),
      recipients: [],
      canary: null,
      records: expect.any(Object),
      engines: {},
      mounts: {},
      suspicious: [],
      notes: [],
    });

    expect(await readFile(join(path, name))).toEqual(ARCHIVE);
    expect((await stat(join(path, name))).mode & 0o777).toBe(0o600);
    for (const storage of [aws!, gcp!]) {
      expect(storage.objects.get(`snaps/${name}`)?.bytes).toEqual(ARCHIVE);
      expect(manifestsIn(storage)).toEqual([snapshot]);
      const commits = storage.steps.filter((step) => step.startsWith('commit '));
      expect(commits).toEqual([`commit snaps/${name}`, `commit snaps/manifests/${name}.json`]);
    }
    await expectNothingLeft(fixture, aws!, gcp!);

    expect(fixture.log.events()).toEqual([
      'info run_started',
      ...Array.from({ length: 3 }, () => 'info snapshot_delivered'),
      'info run_done',
    ]);
    expect(fixture.log.messages('info')).toContain(
      `Successfully created aws snapshot to memory://aws/snaps/${name}`,
    );
  });

  it('names the snapshot after the time of the request to Vault', async () => {
    const [aws] = createStorages('aws');
    const fixture = await createClusterWith([aws!]);
    fixture.vault.onCall = (call) => {
      if (call === 'openSnapshot') fixture.clock.pass(MINUTE_MS);
    };
    await requestSnapshot(fixture);
    expect(snapshotNamesIn(aws!)[0]).toMatch(/^raft_snapshot-1772366400000\d{6}\.snap$/);
  });

  it('stores an unsigned snapshot if the signing key is missing, then takes another one', async () => {
    const key = createKeyPair();
    let hasKey = false;
    const read = async () => {
      if (hasKey) return await key.signingKey.read();
      throw new SnapshotError('secret_unavailable', '/run/signing.key: ENOENT');
    };
    const signatures = new Signatures({ cluster: 'prod', signingKey: { origin: 'a file', read } });
    const [aws] = createStorages('aws');
    const fixture = await createClusterFixture([destinationOf(aws!, { signatures })]);
    const { stored, errors } = await requestSnapshot(fixture);
    expect(stored).toEqual([]);
    expect(errors.aws?.message).toBe('/run/signing.key: ENOENT: the snapshot is stored, but not signed');

    hasKey = true;
    await runFor(fixture, MINUTE_MS);
    expect(fixture.state.destinations[0]?.snapshots.map(({ state }) => state)).toEqual([
      'verified',
      'unverified',
    ]);
  });
});

describe('a run without a valid snapshot', () => {
  it.each([
    {
      what: 'Vault denies access',
      code: 'vault_denied',
      archive: new SnapshotError('vault_denied', 'vault: refused'),
    },
    { what: 'the archive is truncated', code: 'archive_corrupt', archive: ARCHIVE.subarray(0, 200_000) },
    {
      what: 'the response is an HTML page',
      code: 'archive_corrupt',
      archive: Buffer.from('<html>hello</html>'),
    },
    {
      what: 'the archive is older than the data on the leader',
      code: 'vault_no_leader',
      archive: buildArchive({ index: 39 }),
    },
    {
      what: 'the connection is lost',
      code: 'vault_error',
      by: new SnapshotError('vault_error', 'vault: cut'),
    },
    { what: 'Vault stops sending', code: 'run_timeout', by: 'hang' },
    { what: 'Vault does not respond', code: 'run_timeout', archive: 'hang' },
  ] as const)('stores nothing and logs the error if $what', async ({ code, ...fault }) => {
    const [aws, gcp] = createStorages('aws', 'gcp');
    const fixture = await createClusterWith([aws!, gcp!], { timeoutMs: RUN_TIMEOUT_MS });
    if ('archive' in fault) fixture.vault.archive = fault.archive as Buffer;
    if ('by' in fault) fixture.vault.archiveFailure = { afterBytes: 200_000, by: fault.by };

    useFakeTimeouts();
    const failing = errorOfRequest(fixture);
    if (code === 'run_timeout') {
      await untilReached(() => fixture.vault.isHanging);
      vi.advanceTimersByTime(RUN_TIMEOUT_MS);
    }

    const error = await failing;
    expect(error).toMatchObject({ code });
    expect([...aws!.objects.keys(), ...gcp!.objects.keys()]).toEqual([]);
    await expectNothingLeft(fixture, aws!, gcp!);
    expect(fixture.log.messages('error')).toEqual([
      `Unable to generate snapshot ${(error as Error).message}`,
    ]);
    expect(fixture.state.jobs.snapshot).toMatchObject({ failures: 1, failure: { code }, errors: {} });
  });

  it('does not start if the spool has no room for the archive and its encrypted copy', async () => {
    const [aws] = createStorages('aws');
    const fixture = await createClusterWith([aws!]);
    const spools = Object.assign(Object.create(fixture.cluster.spools), {
      measureDisk: async () => SMALL_DISK,
    });
    const recipients = { read: async () => [] };
    const withSmallSpool = { ...fixture, cluster: { ...fixture.cluster, spools, recipients } };
    expect(await errorOfRequest(withSmallSpool)).toMatchObject({ code: 'spool_failed' });
    expect(fixture.vault.calls).not.toContain('openSnapshot');
  });

  it.each([
    { sizes: [10, 2_000_000], result: { stored: [{}] } },
    { sizes: [10, 2_000_000, 2_000_000], result: { code: 'spool_failed' } },
  ])('estimates the disk space from earlier snapshots, except for a single huge one: $sizes', async ({
    sizes,
    result,
  }) => {
    const [aws] = createStorages('aws');
    const fixture = await createClusterWith([aws!]);
    for (const [index, size] of sizes.entries()) {
      const takenAt = new Date(fixture.clock.now().getTime() - (3 - index) * MINUTE_MS);
      const name = addSnapshot(aws!, takenAt, { stored_bytes: size });
      aws!.objects.set(`snaps/${name}`, { bytes: Buffer.alloc(size), modifiedAt: takenAt });
    }
    fixture.cluster.spools.measureDisk = async () => SMALL_DISK;
    expect(await requestSnapshot(fixture).catch((error: unknown) => error)).toMatchObject(result);
  });

  it('is refused on a standby unless the request allows that, without reporting a problem', async () => {
    const fixture = await createClusterWith(createStorages('aws'));
    fixture.vault.leaderships = [STANDBY];
    expect(await errorOfRequest(fixture)).toMatchObject({
      code: 'standby',
      message: 'this node does not take the snapshots: another node is the leader',
    });
    expect(fixture.state.jobs.snapshot).toBeUndefined();
  });
});

describe('a run with a new cluster ID', () => {
  const OTHER_CLUSTER = { cluster_id: 'id-2' };

  it.each([
    {
      what: 'fails if every destination belongs to another cluster',
      ownedByOther: ['aws', 'gcp'],
      code: 'refused',
      newSnapshotCounts: [0, 0],
    },
    {
      what: 'skips destinations that belong to another cluster',
      ownedByOther: ['aws'],
      ownedByThis: 'gcp',
      errors: ['aws'],
      newSnapshotCounts: [0, 1],
    },
    {
      what: 'fails if the only other destination is empty',
      ownedByOther: ['aws'],
      code: 'refused',
      newSnapshotCounts: [0, 0],
    },
    {
      what: 'succeeds if "cluster.id" matches',
      ownedByOther: ['aws', 'gcp'],
      id: CLUSTER_ID,
      newSnapshotCounts: [1, 1],
    },
    {
      what: 'fails if "cluster.id" does not match',
      ownedByOther: [],
      id: 'id-3',
      code: 'refused',
      newSnapshotCounts: [0, 0],
    },
  ])('$what', async ({ ownedByOther, ownedByThis, code, errors = [], id, newSnapshotCounts }) => {
    const storages = createStorages('aws', 'gcp');
    for (const storage of storages) {
      if ((ownedByOther as readonly string[]).includes(storage.name))
        addSnapshot(storage, new Date('2026-03-01T10:00:00Z'), OTHER_CLUSTER);
      if (storage.name === ownedByThis) addSnapshot(storage, new Date('2026-03-01T10:00:00Z'));
    }

    const countsBefore = storages.map((storage) => snapshotNamesIn(storage).length);
    const fixture = await createClusterWith(storages, { id });
    const result = await requestSnapshot(fixture).catch((error: SnapshotError) => error);
    if (code) expect(result).toMatchObject({ code });
    else expect(Object.keys((result as RunResult).errors)).toEqual(errors);
    expect(storages.map((storage, index) => snapshotNamesIn(storage).length - countsBefore[index]!)).toEqual(
      newSnapshotCounts,
    );
  });

  it.each([
    {
      what: 'fails if the snapshots are signed for another cluster',
      manifestChanges: OTHER_CLUSTER,
      newSnapshotCount: 0,
    },
    { what: 'succeeds if only "cluster.name" has changed', manifestChanges: {}, newSnapshotCount: 1 },
  ])('$what', async ({ manifestChanges, newSnapshotCount }) => {
    const { signingKey } = createKeyPair();
    const [aws] = createStorages('aws');
    const name = addSnapshot(aws!, new Date('2026-03-01T10:00:00Z'), manifestChanges);
    const manifest = aws!.objects.get(`snaps/manifests/${name}.json`)!;
    const signed = await new Signatures({ cluster: 'bank', signingKey }).sign(
      'manifest',
      parseFields(manifest.bytes),
    );
    aws!.objects.set(`snaps/manifests/${name}.json`, { ...manifest, bytes: renderManifest(signed) });

    const signatures = new Signatures({ cluster: 'prod', signingKey });
    const fixture = await createClusterFixture([destinationOf(aws!, { signatures })]);
    await requestSnapshot(fixture).catch((error: SnapshotError) => expect(error.code).toBe('refused'));
    expect(snapshotNamesIn(aws!)).toHaveLength(1 + newSnapshotCount);
  });
});

describe('a failing destination', () => {
  it.each<StorageFault>([
    { step: 'open' },
    { step: 'write', nth: 2 },
    { step: 'commit-answer' },
    // The second commit is that of the manifest.
    { step: 'commit', nth: 2 },
  ])('is reported right away, then gets the snapshot from the spool: $step', async (fault) => {
    const [good, bad] = createStorages('good', 'bad');
    bad!.inject(fault);
    const fixture = await createClusterWith([good!, bad!]);

    const { loop, snapshots, stop } = startLoop(fixture);
    const taken = snapshots.request();
    await untilReached(() => loop.state.jobs.snapshot?.errors.bad);
    expect(loop.state.jobs.snapshot).toMatchObject({ errors: { bad: { code: 'storage_unavailable' } } });
    expect(await taken).toMatchObject({
      stored: [{ destination: 'good' }, { destination: 'bad' }],
      errors: {},
    });

    await stop();
    expect(fixture.state.jobs.snapshot?.errors).toEqual({});
    expect(bad!.objects.get(`snaps/${snapshotNamesIn(good!)[0]}`)?.bytes).toEqual(ARCHIVE);
    expect(snapshotNamesIn(bad!)).toHaveLength(1);
    expect(fixture.log.of('upload_retry')).toHaveLength(1);
  });

  it.each<StorageFault>([
    { step: 'open' },
    { step: 'write', nth: 2 },
    { step: 'commit' },
  ])('stores nothing after a permanent error and does not affect the others: $step', async (fault) => {
    const [good, bad] = createStorages('good', 'bad');
    bad!.inject({ ...fault, error: DENIED });
    const fixture = await createClusterWith([good!, bad!]);
    const { stored, errors, snapshot } = await requestSnapshot(fixture);
    const message = `bad: snaps/${snapshot?.name}: no such right`;
    expect(stored.map(({ destination }) => destination)).toEqual(['good']);
    expect(errors.bad).toMatchObject({ code: 'storage_denied', message });
    expect([...bad!.objects.keys()]).toEqual([]);
    expect(fixture.log.messages('error')).toEqual([
      `Failed to generate aws snapshot to memory://bad/snaps/${snapshot?.name}: no such right`,
    ]);
    await expectNothingLeft(fixture, bad!);
  });

  it('gets no upload if it is full', async () => {
    const [good, full] = createStorages('good', 'full');
    full!.freeBytes = 16_384;
    const fixture = await createClusterWith([good!, full!]);
    const { errors } = await requestSnapshot(fixture);
    expect(errors.full?.message).toBe('full: 16.4 kB free, about 1.00 MB needed');
    expect(fixture.log.messages('error')).toEqual([
      'Failed to generate aws snapshot to memory://full/snaps: 16.4 kB free, about 1.00 MB needed',
    ]);
    expect(full!.steps.filter((step) => step.startsWith('open'))).toEqual([]);
  });

  it('ends the run early if there is no other destination', async () => {
    const [aws] = createStorages('aws');
    aws!.inject({ step: 'open', error: DENIED });
    const fixture = await createClusterWith([aws!]);
    fixture.vault.archiveFailure = { afterBytes: 200_000, by: 'hang' };
    expect(await requestSnapshot(fixture)).toMatchObject({
      stored: [],
      errors: { aws: { code: 'storage_denied' } },
    });
    expect(fixture.log.messages('error').at(-1)).toBe('no destination received the snapshot');
    await expectNothingLeft(fixture);
  });

  it('times out at the end of the run if it hangs', async () => {
    const [fast, slow] = createStorages('fast', 'slow');
    slow!.inject({ step: 'commit', error: 'hang' });
    const fixture = await createClusterWith([fast!, slow!], { timeoutMs: RUN_TIMEOUT_MS });
    useFakeTimeouts();
    const running = requestSnapshot(fixture);
    await untilReached(() => fixture.log.of('snapshot_delivered').length > 0);
    await untilReached(() => slow!.isHanging);
    vi.advanceTimersByTime(RUN_TIMEOUT_MS);

    const { stored, errors } = await running;
    expect(stored).toMatchObject([{ destination: 'fast' }]);
    expect(errors).toMatchObject({ slow: { code: 'run_timeout' } });
    await expectNothingLeft(fixture, slow!);
  });
});

describe('a stopped run', () => {
  it.each(['describe', 'openSnapshot', 'chunk'])('leaves nothing behind: during %s', async (step) => {
    const [aws] = createStorages('aws');
    const fixture = await createClusterWith([aws!]);
    const { stop } = startLoop(fixture);
    // The check before the run also calls `describe`, so wait for the second call. With `chunk`, the
    // second call means that the download has begun.
    const nthCall = step === 'openSnapshot' ? 1 : 2;
    const reached = new Promise<void>((resolve) => {
      let callCount = 0;
      fixture.vault.onCall = (call) => {
        if (call === step && ++callCount === nthCall) resolve();
      };
    });
    await reached;
    await stop();
    expect([...aws!.objects.keys()]).toEqual([]);
    await expectNothingLeft(fixture, aws!);
    expect(fixture.state.jobs.snapshot?.failure).toBeUndefined();
  });

  it.each<StorageFault & { readonly step: FaultStep }>([
    { step: 'write', nth: 2 },
    { step: 'commit' },
    { step: 'commit', nth: 2 },
  ])('leaves no manifest at a hanging destination, and the next process takes a new snapshot: $step #$nth', async (fault) => {
    const [aws] = createStorages('aws');
    const fixture = await createClusterWith([aws!]);
    aws!.inject({ ...fault, error: 'hang' });
    const { stop } = startLoop(fixture);
    const isHanging = () =>
      aws!.steps.filter((step) => step.startsWith(`${fault.step} `)).length >= (fault.nth ?? 1);
    await untilReached(isHanging);
    await stop();
    expect(manifestsIn(aws!)).toEqual([]);
    await expectNothingLeft(fixture, aws!);

    fixture.clock.pass(1);
    await runFor(fixture, MINUTE_MS);
    expect(fixture.state.destinations[0]?.snapshots[0]).toMatchObject({ state: 'verified' });
  });
});

describe('a requested snapshot', () => {
  it('is taken after the current run, without waiting for the login backoff', async () => {
    const [aws] = createStorages('aws');
    const fixture = await createClusterWith([aws!]);
    const { snapshots, stop } = startLoop(fixture);
    await untilReached(() => fixture.log.of('run_started').length > 0);
    expect(await snapshots.request()).toMatchObject({ stored: [{ destination: 'aws' }] });
    await stop();
    expect(snapshotNamesIn(aws!)).toHaveLength(2);
    expect(fixture.vault.calls).toContain('resetLoginBackoff');
  });

  it('is retried after a destination has failed', async () => {
    const [aws] = createStorages('aws');
    const fixture = await createClusterWith([aws!]);
    await requestSnapshot(fixture);
    aws!.inject({ step: 'open', error: DENIED });
    expect(await requestSnapshot(fixture)).toMatchObject({ stored: [], errors: { aws: {} } });
    await runFor(fixture, HOUR_MS);
    expect(snapshotNamesIn(aws!)).toHaveLength(2);
    expect(fixture.state.jobs.snapshot?.errors).toEqual({});
  });

  it('waits at most a minute for a destination that is down', async () => {
    const [good, down] = createStorages('good', 'down');
    for (let nth = 1; nth < 9; nth++) down!.inject({ step: 'open', nth });
    const fixture = await createClusterWith([good!, down!]);
    // Each reading of the clock makes 15 seconds pass.
    let passedMs = 0;
    fixture.clock.monotonicMs = () => (passedMs += MINUTE_MS / 4);
    expect(await requestSnapshot(fixture)).toMatchObject({
      stored: [{ destination: 'good' }],
      errors: { down: {} },
    });
  });
});

describe('the canary', () => {
  const canary = { mount: 'secret', path: 'check_timestamp' };
  const REFUSED = new SnapshotError('vault_denied', 'vault: no', { advice: 'grant it' });

  it('is written right before the snapshot and recorded in the manifest', async () => {
    const fixture = await createClusterWith(createStorages('aws'), { canary });
    const { snapshot } = await requestSnapshot(fixture);
    const { calls } = fixture.vault;
    expect(calls.slice(calls.indexOf('writeCanary'))[1]).toBe('openSnapshot');
    const fields = { value: '1772366400', round_id: '20260301T120000000Z' };
    // The second write shows other nodes that the snapshot is stored.
    const latest = {
      name: snapshot?.name,
      node: 'vault-0',
      taken_at: '2026-03-01T12:00:00.000Z',
      stored_at: '2026-03-01T12:00:00.000Z',
    };
    expect(fixture.vault.canaries).toEqual([
      { place: canary, fields },
      { place: { mount: 'secret', path: 'check_timestamp-latest' }, fields: latest },
    ]);
    const written_at = '2026-03-01T12:00:00.000Z';
    const otherFields = { namespace: null, kv_version: 2, written_at };
    expect(snapshot?.canary).toEqual({ ...canary, ...fields, ...otherFields });
  });

  it('is omitted if it cannot be written, unless it is required', async () => {
    const fixture = await createClusterWith(createStorages('aws'), { canary });
    fixture.vault.canary = REFUSED;
    expect((await requestSnapshot(fixture)).snapshot).toMatchObject({
      canary: null,
      notes: ['no canary: vault: no'],
    });
    expect(fixture.log.of('canary_failed')).toMatchObject([
      { level: 'warn', fields: { advice: 'grant it' } },
    ]);

    const requiringFixture = await createClusterWith(createStorages('aws'), {
      canary: { ...canary, required: true },
    });
    requiringFixture.vault.canary = REFUSED;
    expect(await errorOfRequest(requiringFixture)).toMatchObject({
      message: 'canary: vault: no',
      advice: 'grant it',
    });
    expect(requiringFixture.vault.calls).not.toContain('openSnapshot');
  });
});

it.each([1, 2])('stores the manifest with "write_only" if the response to commit %i is lost', async (nth) => {
  const stat = () => Promise.reject(new SnapshotError('storage_denied', 'cannot read'));
  const storage = new MemoryStorage({ wrap: (driver) => ({ ...driver, stat }) });
  storage.inject({ step: 'commit-answer', nth });
  const fixture = await createClusterFixture([destinationOf(storage, { isWriteOnly: true })]);
  const { errors } = await snapshotJob(fixture.cluster).run(taskOf(await checkNow(fixture)));
  expect(errors).toEqual({});
  expect([...storage.objects.values()].map(({ role }) => role)).toEqual(['snapshot', 'manifest']);
});
