import { expect } from 'vitest';
import { keyPrefix, objectKey } from '../../../src/base/object-key.ts';
import type { Storage } from '../../../src/core/storage/storage.ts';
import type { Settings } from '../fixtures/program-fixture.ts';
import { verifyArchiveBuffer } from '../fixtures/verify-archive-buffer.ts';
import { sha256Hex } from '../helpers/sha256.ts';
import { openStorage } from '../storage/open-storage.ts';
import { contentOf, keysOf } from '../storage/operations.ts';

/** A destination with its configuration, and direct access to its files. */
export interface TestDestination {
  readonly name: string;
  readonly block: 'local_storage' | 'aws_storage' | 'google_storage' | 'azure_storage' | 'sftp_storage';
  readonly settings: Settings;
  readonly prefix: string;
  readonly storage: Storage;
}

export function localDestination(name: string, path: string): TestDestination {
  const storage = openStorage({ kind: 'local', block: { path } });
  return { name, block: 'local_storage', settings: { name, path }, prefix: '', storage };
}

/** Returns the configuration of these destinations. `extraSettings` adds settings by destination name. */
export function configurationOf(
  destinations: readonly TestDestination[],
  extraSettings: Readonly<Record<string, Settings | undefined>> = {},
): Settings {
  const blocks = Map.groupBy(destinations, ({ block }) => block);
  return Object.fromEntries(
    [...blocks].map(([block, members]) => [
      block,
      members.map(({ name, settings }) => ({ ...settings, ...extraSettings[name] })),
    ]),
  );
}

/** Returns the names of all visible snapshots and manifests. Catalogs are left out. */
export async function namesAt({ storage, prefix }: TestDestination): Promise<{
  readonly snapshots: readonly string[];
  readonly manifests: readonly string[];
}> {
  const snapshotPrefix = keyPrefix(prefix);
  const namesIn = async (folder: string) =>
    (await keysOf(storage, folder)).map((key) => key.slice(folder.length));
  const snapshots = await namesIn(snapshotPrefix);
  const manifests = (await namesIn(`${snapshotPrefix}manifests/`)).filter(
    (name) => !name.startsWith('catalog-'),
  );
  return { snapshots, manifests };
}

export async function bytesAt({ storage, prefix }: TestDestination, name: string): Promise<Buffer> {
  return await contentOf(storage, objectKey(`${keyPrefix(prefix)}${name}`));
}

/** Checks that all visible snapshots are complete, and returns their checksums by name. */
export async function expectCompleteAt(destination: TestDestination): Promise<ReadonlyMap<string, string>> {
  const { snapshots, manifests } = await namesAt(destination);
  const checksums = new Map<string, string>();
  for (const name of snapshots) {
    const bytes = await bytesAt(destination, name);
    const hasManifest = manifests.includes(`${name}.json`);
    const expectedChecksum = hasManifest
      ? JSON.parse((await bytesAt(destination, `manifests/${name}.json`)).toString()).archive_sha256
      : (await verifyArchiveBuffer(bytes)).sha256;
    expect(sha256Hex(bytes), `${destination.name}: ${name}`).toBe(expectedChecksum);
    checksums.set(name, expectedChecksum);
  }
  return checksums;
}

/** Checks that there are only complete snapshots, each with its manifest. */
export async function expectOnlySnapshotsAt(
  destination: TestDestination,
): Promise<ReadonlyMap<string, string>> {
  const { snapshots, manifests } = await namesAt(destination);
  expect(manifests, destination.name).toEqual(snapshots.map((name) => `${name}.json`));
  return await expectCompleteAt(destination);
}
