// `receive` downloads a snapshot into a temporary file, the *spool*, and verifies it on the way. Destinations
// read from the spool during the download, but only get the last byte after the verification.

import { type FileHandle, open, readdir, readFile, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { Decrypter, generateX25519Identity, identityToRecipient } from 'age-encryption';
import { expect, it, onTestFinished } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { FORMATS } from '../../../../src/configuration/keys/formats.ts';
import { type IncomingSnapshot, receive } from '../../../../src/core/snapshot/receive.ts';
import { Spool, SpoolDirectory } from '../../../../src/core/snapshot/spool.ts';
import { SnapshotError } from '../../../../src/errors.ts';
import { openSecret } from '../../../support/configuration/open-secret.ts';
import { buildArchive } from '../../../support/fixtures/archive.ts';
import { isAlive } from '../../../support/helpers/is-alive.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';
import { until } from '../../../support/helpers/wait.ts';

const ARCHIVE = buildArchive({ padStateTo: 3_000_000 });
const owner = { host: 'vault-0', pid: process.pid, startedMs: performance.timeOrigin };
const IDENTITIES = [await generateX25519Identity(), await generateX25519Identity()];
const RECIPIENTS = FORMATS.recipients.read(
  await Promise.all(IDENTITIES.map(identityToRecipient)),
  openSecret,
);
const INCOMING: IncomingSnapshot = {
  name: 'one.snap',
  open: async () => inChunks(ARCHIVE),
  describe: async ({ entries }) => ({ manifest: { entries } as never, bytes: Buffer.from(`${entries}`) }),
};

/** Yields the archive in chunks. Then it awaits `end`, with which a test makes the stream fail or hang. */
async function* inChunks(archive: Buffer, end = async (): Promise<void> => undefined) {
  for (let offset = 0; offset < archive.length; offset += 100_000)
    yield archive.subarray(offset, offset + 100_000);
  await end();
}

/** Starts to receive `ARCHIVE`. By default, the spool is in a new directory. */
async function startReceiving(
  changes: Partial<IncomingSnapshot> = {},
  signal = NEVER_ABORTED,
  spoolPath?: string,
) {
  const directory = spoolPath ?? (await scratchDirectory());
  const spools = new SpoolDirectory(async () => directory, { owner, isAlive, now: () => new Date() });
  const snapshot = await receive({ ...INCOMING, ...changes }, spools, signal);
  return { directory, snapshot };
}

/** Returns spools in a new directory. `addFault` changes the file that the destinations read. */
async function spoolsWithFault(addFault: (file: FileHandle) => void): Promise<Pick<SpoolDirectory, 'open'>> {
  const directory = await scratchDirectory();
  return {
    async open(kind = 'unnamed') {
      const path = join(directory, kind);
      const file = await open(path, 'wx+');
      if (kind === 'named') addFault(file);
      return new Spool(file, path);
    },
  };
}

/**
 * Reads like a destination that pauses for `pauseTicks` iterations of the event loop after each chunk.
 * Returns the bytes that arrived, and the error if there was one.
 */
async function store(chunks: AsyncIterable<Uint8Array>, pauseTicks = 0) {
  const received: Buffer[] = [];
  const readAll = async () => {
    for await (const chunk of chunks) {
      received.push(Buffer.from(chunk));
      for (let tick = 0; tick < pauseTicks; tick += 1) await new Promise(setImmediate);
    }
  };
  const error: unknown = await readAll().catch((thrown: unknown) => thrown);
  return { bytes: Buffer.concat(received), error };
}

it('sends identical bytes and manifests to every destination', async () => {
  const { snapshot } = await startReceiving();
  const stored = await Promise.all(
    [0, 1, 30].map((pauseTicks) => store(snapshot.read(NEVER_ABORTED), pauseTicks)),
  );
  for (const { bytes, error } of [...stored, await store(snapshot.read(NEVER_ABORTED))]) {
    expect(error).toBeUndefined();
    expect(bytes.equals(ARCHIVE)).toBe(true);
  }
  expect((await snapshot.manifest()).bytes).toBe((await snapshot.manifest()).bytes);
  await snapshot.close();
});

it('encrypts the archive once for all destinations, so that each of the keys opens it', async () => {
  const { directory, snapshot } = await startReceiving({
    recipients: RECIPIENTS,
    describe: async (_, stored) => ({ manifest: stored as never, bytes: Buffer.alloc(0) }),
  });
  const [first, second] = await Promise.all([
    store(snapshot.read(NEVER_ABORTED)),
    store(snapshot.read(NEVER_ABORTED)),
  ]);
  expect(first.bytes.equals(second.bytes)).toBe(true);
  for (const identity of IDENTITIES) {
    const decrypter = new Decrypter();
    decrypter.addIdentity(identity);
    expect(Buffer.from(await decrypter.decrypt(first.bytes)).equals(ARCHIVE)).toBe(true);
  }
  expect(snapshot.name).toBe('one.snap.age');
  expect((await snapshot.manifest()).manifest).toMatchObject({ stored_bytes: first.bytes.length });
  // Only the encrypted file has a name in the spool directory.
  const files = await Promise.all((await readdir(directory)).map((name) => readFile(join(directory, name))));
  expect(files.map((file) => file.equals(first.bytes))).toEqual([true]);
  await snapshot.close();
});

it('downloads the whole archive while the encryption is stuck', async () => {
  const diskResponds = Promise.withResolvers<void>();
  const spools = await spoolsWithFault((file) => {
    const write = file.write.bind(file);
    file.write = (async (...args: Parameters<typeof write>) => {
      await diskResponds.promise;
      return await write(...args);
    }) as typeof write;
  });
  // The archive is much larger than what the encryption reads ahead.
  const archive = buildArchive({ entries: [{ key: 'zeros', value: Buffer.alloc(10_000_000) }], level: 0 });
  let isDownloaded = false;
  const open = async () =>
    inChunks(archive, async () => {
      isDownloaded = true;
    });
  const snapshot = await receive({ ...INCOMING, recipients: RECIPIENTS, open }, spools, NEVER_ABORTED);
  onTestFinished(() => snapshot.close());

  await until('the end of the download', async () => isDownloaded, 30_000);

  diskResponds.resolve();
  await expect(snapshot.verified).resolves.toMatchObject({ bytes: archive.length });
});

it.each([
  ['an unencrypted', undefined],
  ['an encrypted', RECIPIENTS],
])('does not complete %s file that cannot be synced to the disk', async (_what, recipients) => {
  const spools = await spoolsWithFault((file) => {
    file.sync = () => Promise.reject(Object.assign(new Error('I/O error'), { code: 'EIO', errno: -5 }));
  });
  const snapshot = await receive({ ...INCOMING, recipients }, spools, NEVER_ABORTED);
  await expect(snapshot.file?.complete(NEVER_ABORTED)).rejects.toMatchObject({ code: 'spool_failed' });
  await snapshot.close();
});

const KMS_FAILURE = 'Vault cannot use its KMS key (awskms)';
const NOT_KMS = expect.stringMatching(/^archive: /);
const KMS_ENTRIES = [
  { key: 'core/seal-config', value: '{"type":"awskms","secret_shares":1,"secret_threshold":1}' },
];
const LARGE = buildArchive({ entries: KMS_ENTRIES, padStateTo: 1_000_000, level: 0 });

it.each([
  ['only has its gzip header, as in a small cluster', 'awskms', LARGE.subarray(0, 10), KMS_FAILURE],
  ['ends shortly before its checksums', 'awskms', LARGE.subarray(0, -20_000), KMS_FAILURE],
  ['only has its gzip header', 'shamir', LARGE.subarray(0, 10), NOT_KMS],
  ['is empty', 'awskms', Buffer.alloc(0), NOT_KMS],
  ['ends in the middle', 'awskms', LARGE.subarray(0, 500_000), NOT_KMS],
  ['ends after its encrypted checksums', 'awskms', LARGE.subarray(0, -1), NOT_KMS],
  ['has wrong checksums', 'awskms', buildArchive({ entries: KMS_ENTRIES, sumsText: 'wrong' }), NOT_KMS],
])('only blames the KMS with evidence: an archive that %s (%s)', async (_what, sealType, archive, message) => {
  const { snapshot } = await startReceiving({ sealType, open: async () => inChunks(archive) });
  await expect(snapshot.verified).rejects.toMatchObject({ code: 'archive_corrupt', message });
  await snapshot.close();
});

const CONNECTION_LOST = new SnapshotError('vault_error', 'vault: gone');
const damaged = Buffer.from(ARCHIVE);
damaged[ARCHIVE.length - 1]! ^= 1;

it.each<[string, Partial<IncomingSnapshot>, string]>([
  ['is damaged in its last byte', { open: async () => inChunks(damaged) }, 'archive_corrupt'],
  ['lacks its last byte', { open: async () => inChunks(ARCHIVE.subarray(0, -1)) }, 'archive_corrupt'],
  [
    'is cut off',
    { open: async () => inChunks(ARCHIVE, () => Promise.reject(CONNECTION_LOST)) },
    'vault_error',
  ],
  ['is too old', { leastIndex: 43 }, 'vault_no_leader'],
])('never sends the last byte of an archive that %s', async (_what, changes, code) => {
  const { directory, snapshot } = await startReceiving(changes);
  const { file } = snapshot;
  expect(await file?.link(join(directory, 'linked'))).toBe(true);
  const results = await Promise.all([
    store(snapshot.read(NEVER_ABORTED)),
    store(snapshot.read(NEVER_ABORTED), 30),
  ]);
  for (const { bytes, error } of results) {
    expect(error).toMatchObject({ code });
    expect(bytes.length).toBeLessThan(ARCHIVE.length);
  }
  await expect(file?.complete(NEVER_ABORTED)).rejects.toMatchObject({ code });
  await expect(snapshot.manifest()).rejects.toMatchObject({ code });
  await expect(snapshot.verified).rejects.toMatchObject({ code });
  await snapshot.close();
});

it('never ends the stream of a damaged archive that is encrypted before it is verified', async () => {
  // Zeros compress so well that the encryption has a thousandth of the verifier's work.
  const entries = [{ key: 'zeros', value: Buffer.alloc(20_000_000) }];
  const archive = buildArchive({ entries, sumsText: 'wrong' });
  const { snapshot } = await startReceiving({ recipients: RECIPIENTS, open: async () => inChunks(archive) });
  const { error } = await store(snapshot.read(NEVER_ABORTED));
  expect(error).toMatchObject({ code: 'archive_corrupt' });
  await snapshot.close();
});

it.each([
  ['the archive is damaged', Buffer.from('no archive'), 'archive_corrupt'],
  ['it is stopped', ARCHIVE, 'stopped'],
])('closes the request to Vault immediately if %s', async (_what, archive, code) => {
  const stop = new AbortController();
  const stall = Promise.withResolvers<void>();
  const open = async (signal: AbortSignal) => {
    signal.addEventListener('abort', () => stall.reject(signal.reason));
    return inChunks(archive, () => stall.promise);
  };
  const { snapshot } = await startReceiving({ open }, stop.signal);
  if (code === 'stopped') stop.abort(new SnapshotError('stopped', 'stopped'));
  await expect(stall.promise).rejects.toMatchObject({ code });
  await expect(snapshot.verified).rejects.toMatchObject({ code });
  await snapshot.close();
});

it('leaves nothing behind if Vault rejects the request', async () => {
  const directory = await scratchDirectory();
  const open = () => Promise.reject(new SnapshotError('vault_denied', 'vault: no'));
  await expect(startReceiving({ open }, NEVER_ABORTED, directory)).rejects.toMatchObject({
    code: 'vault_denied',
  });
  expect(await readdir(directory)).toEqual([]);
});

it('links the spool file to one destination instead of copying it', async () => {
  const { directory, snapshot } = await startReceiving();
  const [firstPath, secondPath] = [join(directory, 'one'), join(directory, 'other')];
  expect(await Promise.all([snapshot.file?.link(firstPath), snapshot.file?.link(secondPath)])).toEqual([
    true,
    false,
  ]);
  await snapshot.file?.complete(NEVER_ABORTED);
  expect(await readdir(directory)).toEqual(['one']);
  await snapshot.close();
  expect((await readFile(firstPath)).equals(ARCHIVE)).toBe(true);
  expect(await stat(firstPath)).toMatchObject({ nlink: 1, mode: 0o100600 });
});

it('fails for a destination if the disk returns different data', async () => {
  const { directory, snapshot } = await startReceiving();
  const path = join(directory, 'linked');
  await snapshot.file?.link(path);
  await snapshot.verified;
  const file = await open(path, 'r+');
  await file.write(Buffer.from([ARCHIVE[7]! ^ 1]), 0, 1, 7);
  await file.close();
  const { error } = await store(snapshot.read(NEVER_ABORTED));
  expect(error).toMatchObject({ code: 'spool_failed', message: expect.stringContaining('different data') });
  await snapshot.close();
});

it('lets another program read the spool file', async () => {
  const { snapshot } = await startReceiving();
  const opened = await snapshot.file!.open();
  await snapshot.file?.complete(NEVER_ABORTED);
  expect((await opened.readFile()).equals(ARCHIVE)).toBe(true);
  await opened.close();
  await snapshot.close();
});
