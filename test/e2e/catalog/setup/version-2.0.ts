// Writes the files that version 2.0.0 has left at a destination and in a state directory. `version-2.0.json`
// has its real output, so never adapt that file to a new format. It is from these steps: `snapshot --keep 90d`,
// a snapshot that was deleted later, a manual restore, a snapshot, the deletion of the engine `app/`, and two
// more snapshots.

import { createPrivateKey, hash, sign } from 'node:crypto';
import { mkdir, readFile, utimes, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { isRecord } from '../../../../src/base/fields.ts';
import { WEEK_MS } from '../../../../src/base/units.ts';
import type { ProgramHost } from '../../../support/catalog/program-host.ts';
import type { SnapshotDirectory } from '../../../support/catalog/snapshot-directory.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';

const RECORDED_FILE = join(import.meta.dirname, 'version-2.0.json');
const RECORDED = {
  at: '2026-12-28T07:09:56.073Z',
  address: 'http://127.0.0.1:28710',
  clusterId: '528d77aa-4a78-f62a-6ad6-8d588cdf11ec',
  path: '/snapshots',
  manifest: 'raft_snapshot-1798441795381586218.snap.json',
};

/**
 * Writes the files as if version 2.0 had backed up this Vault until a week ago, and returns its catalog. The
 * snapshots only have the right size.
 */
export async function writeVersion20Files(vault: VaultNode, directory: SnapshotDirectory, host: ProgramHost) {
  const clusterId = String((await vault.request('GET', 'sys/seal-status')).json.cluster_id);
  const recorded = await readFile(RECORDED_FILE, 'utf8');
  const text = shiftTimes(recorded, host.clock.now().getTime() - WEEK_MS - Date.parse(RECORDED.at))
    .replaceAll(RECORDED.address, vault.address)
    .replaceAll(RECORDED.clusterId, clusterId)
    .replaceAll(RECORDED.path, directory.path);
  const { state, records } = JSON.parse(text);

  await mkdir(directory.recordPath(''));
  for (const file of Object.keys(records)) await directory.writeRecord(file, records[file]);
  for (const { name, size, stored_at } of state.state.destinations[0].snapshots) {
    const path = join(directory.path, name);
    await writeFile(path, Buffer.alloc(size));
    await utimes(path, new Date(stored_at), new Date(stored_at));
  }

  await mkdir(host.stateDirectory, { mode: 0o700 });
  const stateFile = `state-${hash('sha256', vault.address).slice(0, 16)}.json`;
  await writeWithChecksum(join(host.stateDirectory, stateFile), state);
  return records['catalog-0000000005.json'];
}

/** Gives the manifest of a real snapshot the fields and the signature of version 2.0. */
export async function downgradeManifest(directory: SnapshotDirectory, name: string, keyFile: string) {
  const recorded = JSON.parse(await readFile(RECORDED_FILE, 'utf8')).records[RECORDED.manifest];
  const current = JSON.parse(await readFile(directory.recordPath(`${name}.json`), 'utf8'));
  const shared = Object.entries(current).filter(([field]) => field in recorded);
  const manifest = {
    ...recorded,
    ...Object.fromEntries(shared),
    format: recorded.format,
    record: 'manifest',
  };
  for (const server of manifest.raft_servers) delete server.address;

  const key = createPrivateKey(await readFile(keyFile));
  const signature = sign(null, Buffer.from(JSON.stringify(manifest, sortKeys)), key).toString('base64');
  await directory.writeRecord(`${name}.json`, { ...manifest, signature });
}

/** A replacer for `JSON.stringify` that sorts the keys of each object, as the signature requires. */
function sortKeys(_key: string, value: unknown): unknown {
  if (!isRecord(value)) return value;
  return Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)));
}

/** Moves all times, including those in the names of snapshots. */
function shiftTimes(text: string, ms: number): string {
  return text
    .replace(/\d{4}-\d\d-\d\dT[\d:.]+Z/g, (time) => new Date(Date.parse(time) + ms).toISOString())
    .replace(/(?<=raft_snapshot-)\d{13}/g, (time) => String(Number(time) + ms));
}

async function writeWithChecksum(file: string, content: object): Promise<void> {
  await writeFile(file, JSON.stringify({ ...content, sum: hash('sha256', JSON.stringify(content)) }));
}
