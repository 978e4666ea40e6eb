// Uploads or downloads one snapshot as a running daemon does, with all checks, and prints the seconds that it
// took. An upload includes the spool, the verification and the manifest. A download includes the manifest,
// the verification and the spool.
//
// Usage: transfer.ts upload|download DESTINATION_AS_JSON NAME ARCHIVE

import { open } from 'node:fs/promises';
import { dirname } from 'node:path';
import { ONE_ATTEMPT } from '../../../../src/base/async/retry.ts';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { joinKey, keyPrefix } from '../../../../src/base/object-key.ts';
import { manifestFieldsOf, renderManifest } from '../../../../src/core/snapshot/manifest.ts';
import { manifestKey } from '../../../../src/core/snapshot/name.ts';
import { type IncomingSnapshot, receive } from '../../../../src/core/snapshot/receive.ts';
import { SpoolDirectory } from '../../../../src/core/snapshot/spool.ts';
import { verifySnapshot } from '../../../../src/core/snapshot/verify.ts';
import { readBytes, store, storeBytes } from '../../../../src/core/storage/store.ts';
import { EXAMPLE_MANIFEST } from '../../../support/fixtures/manifest.ts';
import { type DestinationOptions, depsOf, openStorage } from '../../../support/storage/open-storage.ts';

const [direction, destinationJson = '', name = '', archivePath = ''] = process.argv.slice(2);
const destination: DestinationOptions = JSON.parse(destinationJson);
const spools = new SpoolDirectory(async () => dirname(archivePath), depsOf(destination).processes);
const storage = openStorage(destination);
const key = joinKey(keyPrefix('transfers'), name);

async function* readArchive(): AsyncGenerator<Buffer> {
  await using file = await open(archivePath);
  const buffer = Buffer.alloc(512 * 1024);
  for (;;) {
    const { bytesRead } = await file.read(buffer);
    if (bytesRead === 0) return;
    yield buffer.subarray(0, bytesRead);
  }
}

async function upload(): Promise<void> {
  const describe: IncomingSnapshot['describe'] = async (summary, stored) => {
    const manifest = { ...EXAMPLE_MANIFEST, ...manifestFieldsOf(summary), ...stored };
    return { manifest, bytes: renderManifest(manifest) };
  };
  const snapshot = await receive({ name, open: async () => readArchive(), describe }, spools, NEVER_ABORTED);
  const { read, file } = snapshot;
  await store(storage, { key, role: 'snapshot', read, file }, ONE_ATTEMPT, NEVER_ABORTED);
  const { bytes } = await snapshot.manifest();
  await storeBytes(storage, { key: manifestKey(key), role: 'manifest', bytes }, ONE_ATTEMPT, NEVER_ABORTED);
  await snapshot.close();
}

async function download(): Promise<void> {
  const spool = await spools.open();
  const manifest = JSON.parse(String(await readBytes(storage, manifestKey(key), 1_000_000, NEVER_ABORTED)));
  const chunks = storage.read(key, NEVER_ABORTED);
  await verifySnapshot(chunks, { manifest, identity: undefined, keep: (chunk) => spool.append(chunk) });
  await spool.remove();
}

// This loads the SDK, but does not connect yet.
await storage.checksum(NEVER_ABORTED);
const startedMs = performance.now();
await (direction === 'upload' ? upload() : download());
console.log((performance.now() - startedMs) / 1000);
storage.close();
