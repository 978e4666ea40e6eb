// Changes the files at a destination at random, and checks that an unattended recovery either writes the value
// from the latest snapshot that the host remembers, or nothing.

import { mkdir, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { basename, join, relative } from 'node:path';
import fc from 'fast-check';
import { expect, it } from 'vitest';
import { HOUR_MS, MINUTE_MS } from '../../../src/base/units.ts';
import { catalogName, nameSnapshot, takenAt } from '../../../src/core/snapshot/name.ts';
import { createSigningKey, ProgramHost } from '../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import { mountSecret, secretOf } from '../../support/fixtures/recovery-fixture.ts';
import { vaultForTest } from '../../support/servers/vault/vault-for-test.ts';
import { runs } from '../fuzz/runs.ts';

/** The content of each file at a destination, by its relative path. */
type Files = Map<string, Buffer>;

const SNAPSHOT_COUNT = 4;
const KINDS = ['snapshot', 'manifest', 'catalog'] as const;

/** Selects a snapshot, with its manifest and the catalog that followed it. */
const position = fc.nat(SNAPSHOT_COUNT - 1);
const change = fc.record({
  action: fc.constantFrom('delete', 'delete all', 'replace', 'rename', 'put back'),
  kinds: fc.subarray([...KINDS], { minLength: 1 }),
  target: position,
  // The additional position stands for a name that is later than all real ones.
  other: fc.nat(SNAPSHOT_COUNT),
});
type Change = typeof change extends fc.Arbitrary<infer Value> ? Value : never;

/** An attack begins with the destination as it was after one of the snapshots. */
const attack = fc.record({
  start: fc.oneof(fc.constant(SNAPSHOT_COUNT - 1), position),
  changes: fc.array(change, { maxLength: 5 }),
});

it.each(['with', 'without'])('never skips a snapshot that the host remembers, %s a signing key', {
  timeout: 20 * MINUTE_MS,
}, async (mode) => {
  const node = await vaultForTest();
  await mountSecret(node);
  const directory = await SnapshotDirectory.create();
  const signing = mode === 'with' && { signing_key: await createSigningKey() };
  const host = await ProgramHost.create(node, { ...directory.settings(), retain: 3, ...signing });
  const keys = join(host.directory, 'keys');
  await writeFile(keys, node.keys.join('\n'), { mode: 0o600 });

  const names: string[] = [];
  const history: Files[] = [];
  for (let number = 1; number <= SNAPSHOT_COUNT; number++) {
    await node.write('app/secret', { value: `value ${number}` });
    names.push(await host.takeSnapshot());
    history.push(await readFiles(directory));
  }
  names.push(nameSnapshot(new Date(takenAt(names.at(-1)!)!.getTime() + MINUTE_MS)));
  const originals = new Map(history.flatMap((files) => [...files]));
  // A recovery would otherwise wait for the manifest of a file that has just appeared.
  host.clock.offsetMs = HOUR_MS;

  const recoverFrom = async (files: Files) => {
    await writeFiles(directory, files);
    await node.request('DELETE', 'app/secret', undefined, node.rootToken);
    const output = await host.run('recover', 'app/secret', '--keys', keys, '--yes');
    return { ...output, value: await secretOf(node) };
  };
  const latestValue = `value ${SNAPSHOT_COUNT}`;
  expect(await recoverFrom(history.at(-1)!)).toMatchObject({ code: 0, value: latestValue });

  const property = fc.asyncProperty(attack, async ({ start, changes }) => {
    const files = new Map(history[start]);
    for (const step of changes) applyChange(files, step, names, originals);
    const output = await recoverFrom(files);
    expect(output.value, JSON.stringify(output)).toBe(output.code === 0 ? latestValue : undefined);
  });
  await fc.assert(property, runs(400));
});

function applyChange(
  files: Files,
  { action, kinds, target, other }: Change,
  names: readonly string[],
  originals: Files,
): void {
  const copy = (from: Files, source: string, path: string) => {
    const content = from.get(source);
    if (content) files.set(path, content);
  };
  for (const kind of kinds) {
    const paths = names.map((name, index) => {
      if (kind === 'snapshot') return name;
      return join('manifests', kind === 'manifest' ? `${name}.json` : basename(catalogName(index + 1)));
    });
    const [path, otherPath] = [paths[target]!, paths[other]!];
    if (action === 'delete all') for (const each of paths) files.delete(each);
    if (action === 'put back') copy(originals, path, path);
    if (action === 'replace') copy(originals, otherPath, path);
    if (action === 'rename') copy(files, path, otherPath);
    if (action === 'rename' || action === 'delete') files.delete(path);
  }
}

async function readFiles({ path }: SnapshotDirectory): Promise<Files> {
  const files: Files = new Map();
  for (const entry of await readdir(path, { recursive: true, withFileTypes: true })) {
    const file = join(entry.parentPath, entry.name);
    if (entry.isFile()) files.set(relative(path, file), await readFile(file));
  }
  return files;
}

async function writeFiles({ path }: SnapshotDirectory, files: Files): Promise<void> {
  for (const name of await readdir(path)) await rm(join(path, name), { recursive: true });
  await mkdir(join(path, 'manifests'));
  for (const [name, content] of files) await writeFile(join(path, name), content);
}
