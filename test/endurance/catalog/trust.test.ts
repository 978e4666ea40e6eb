// A signing key never makes a check weaker. This test changes the files of a destination at random, and runs each
// command on them with and without the key. If a snapshot has no valid signature and is refused without the key,
// it must be refused with the key, too.

import { mkdir, readdir, readFile, rm, utimes, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import fc from 'fast-check';
import { expect, it } from 'vitest';
import { HOUR_MS } from '../../../src/base/units.ts';
import { takenAt } from '../../../src/core/snapshot/name.ts';
import { createSigningKey } from '../../support/catalog/program-host.ts';
import {
  createRecoveryFixture,
  mountSecret,
  type RecoveryOutput,
} from '../../support/fixtures/recovery-fixture.ts';
import { vaultForTest } from '../../support/servers/vault/vault-for-test.ts';
import { runs } from '../fuzz/runs.ts';

/** The content of each file, by its path in the destination. */
type Files = Map<string, Buffer>;

/** The daemon has stored this many snapshots. There are two later names, and the last one is in the future. */
const SNAPSHOT_COUNT = 3;

const position = fc.integer({ min: 0, max: SNAPSHOT_COUNT + 1 });
const changeArbitrary = fc.record({
  action: fc.constantFrom('delete', 'replace', 'rename', 'put back'),
  what: fc.constantFrom('snapshot', 'manifest', 'snapshot and manifest', 'catalog'),
  from: position,
  to: position,
  /** How a manifest is rewritten. Each edit also makes it fit its new name, and so invalidates its signature. */
  edit: fc.constantFrom('none', 'name', 'cluster'),
});
type Change = typeof changeArbitrary extends fc.Arbitrary<infer Value> ? Value : never;

const EXAMPLES: [Change[]][] = [
  // An old snapshot gets a new name.
  [[{ action: 'replace', what: 'snapshot and manifest', from: 0, to: 3, edit: 'name' }]],
  // The latest snapshot gets a name from the future.
  [[{ action: 'replace', what: 'snapshot and manifest', from: 2, to: 4, edit: 'name' }]],
  // A snapshot does not match its unsigned manifest.
  [[{ action: 'replace', what: 'manifest', from: 0, to: 2, edit: 'name' }]],
  // An unsigned manifest names another cluster.
  [[{ action: 'put back', what: 'manifest', from: 2, to: 2, edit: 'cluster' }]],
  // A file without a manifest is newer than a snapshot that does not match its unsigned manifest.
  [
    [
      { action: 'replace', what: 'snapshot', from: 0, to: 3, edit: 'none' },
      { action: 'replace', what: 'manifest', from: 0, to: 2, edit: 'name' },
    ],
  ],
  // A snapshot has lost its manifest, and a host with a key cannot use the catalog.
  [
    [
      { action: 'rename', what: 'catalog', from: 0, to: 2, edit: 'none' },
      { action: 'rename', what: 'manifest', from: 1, to: 0, edit: 'none' },
    ],
  ],
];

const manifestOf = (name: string) => `manifests/${name}.json`;

it('refuses with a signing key every unsigned snapshot that it refuses without one', async () => {
  const { names, original, run } = await createDestination();

  const check = async (changes: readonly Change[]) => {
    const files = new Map(original);
    for (const change of changes) applyChange(files, change, original, names);
    const isSigned = (name: string) => {
      const manifest = files.get(manifestOf(name));
      return manifest !== undefined && original.get(manifestOf(name))?.equals(manifest);
    };
    const unsigned = names.filter((name) => files.has(name) && !isSigned(name));
    if (unsigned.length === 0) return;

    for (const args of [['verify'], ['verify', '--all'], ...unsigned.map((name) => ['verify', name])]) {
      const withoutKey = await run(files, 'without key', args);
      const subjects = withoutKey.problems.map(({ message }) => message.split(':')[0]);
      const refused = unsigned.filter((name) => subjects.includes(name));
      if (withoutKey.code === 0 || refused.length === 0) continue;
      for (const argsWithKey of [args, [...args, '--sign']]) {
        const withKey = await run(files, 'with key', argsWithKey);
        expect(withKey.code, argsWithKey.join(' ')).not.toBe(0);
        expect(findUsed(withKey, refused), argsWithKey.join(' ')).toEqual([]);
      }
    }

    for (const command of [['restore'], ['recover', 'app/secret']])
      for (const selector of [[], ...unsigned.map((name) => ['--snapshot', name])]) {
        const args = [...command, '--dry-run', ...selector];
        const withKey = await run(files, 'with key', args);
        const used = findUsed(withKey, unsigned);
        if (withKey.code !== 0 || used.length === 0) continue;
        const withoutKey = await run(files, 'without key', args);
        expect(withoutKey.code, `${args.join(' ')}: ${JSON.stringify(withoutKey)}`).toBe(0);
      }

    // A signature makes a recovery select the snapshot, so it must have done that without a key, too.
    const { rows } = await run(files, 'with key', ['verify', '--all', '--sign']);
    for (const name of rows.filter(({ signed }) => signed).map((row) => String(row.name))) {
      const before = new Date(takenAt(name)!.getTime() + 1).toISOString();
      const withoutKey = await run(files, 'without key', ['restore', '--dry-run', '--before', before]);
      expect(findUsed(withoutKey, [name]), `signed: ${JSON.stringify(withoutKey)}`).toEqual([name]);
    }
  };

  // Without this, the property would also hold if the commands never worked.
  for (const command of [['verify'], ['restore', '--dry-run'], ['recover', 'app/secret', '--dry-run']]) {
    const output = await run(original, 'with key', command);
    expect(findUsed(output, names), JSON.stringify(output)).toEqual([names[SNAPSHOT_COUNT - 1]]);
  }
  const property = fc.asyncProperty(fc.array(changeArbitrary, { minLength: 1, maxLength: 4 }), check);
  await fc.assert(property, { ...runs(300), examples: EXAMPLES });
}, 1_800_000);

/** Returns those of the snapshots that the command has verified or selected. `recover` only shows their time. */
function findUsed({ rows, summary }: RecoveryOutput, names: readonly string[]): readonly string[] {
  const output = JSON.stringify([rows, summary]);
  return names.filter((name) => output.includes(name) || output.includes(takenAt(name)!.toISOString()));
}

function applyChange(files: Files, change: Change, original: Files, names: readonly string[]): void {
  const { action, what, from, to, edit } = change;
  const catalogs = [...original.keys()].filter((path) => path.includes('catalog-')).sort();
  const pathsAt = (index: number) => {
    if (what === 'catalog') return [catalogs[index % catalogs.length]!];
    const paths = { snapshot: names[index]!, manifest: manifestOf(names[index]!) };
    return what === 'snapshot and manifest' ? Object.values(paths) : [paths[what]];
  };

  for (const [index, target] of pathsAt(to).entries()) {
    const source = pathsAt(from)[index]!;
    const content = action === 'put back' ? original.get(target) : files.get(source);
    if (action === 'rename') files.delete(source);
    if (action === 'delete') files.delete(target);
    else if (content && target === manifestOf(names[to]!))
      files.set(target, editManifest(content, edit, names[to]!));
    else if (content) files.set(target, content);
  }
}

function editManifest(content: Buffer, edit: Change['edit'], name: string): Buffer {
  if (edit === 'none') return content;
  const { signature: _, ...fields } = JSON.parse(String(content));
  const cluster_id = edit === 'cluster' ? 'd2e0a2ba-0000-4000-8000-000000000001' : fields.cluster_id;
  return Buffer.from(JSON.stringify({ ...fields, name, taken_at: takenAt(name), cluster_id }));
}

/** Stores signed snapshots of a secret, and then deletes that secret. */
async function createDestination() {
  const vault = await vaultForTest();
  const { directory, destination, config, call } = await createRecoveryFixture(vault);
  const configure = async (name: string, settings: object) => {
    const path = join(directory, `${name}.json`);
    await writeFile(path, JSON.stringify(settings), { mode: 0o600 });
    return path;
  };
  const signing_key = await createSigningKey();
  const daemon = await configure('daemon', { base: join(directory, 'snapshot.json'), signing_key });
  // The commands run on a host without the daemon's state, so that they only know the files.
  const settings = {
    ...JSON.parse(await readFile(config, 'utf8')),
    spool_path: join(directory, 'other-state'),
    cluster: { id: (await vault.request('GET', 'sys/seal-status')).json.cluster_id },
  };
  const configs = {
    'without key': await configure('without-key', settings),
    'with key': await configure('with-key', { ...settings, signing_key }),
  };

  await mountSecret(vault);
  const names: string[] = [];
  const original: Files = new Map();
  while (names.length < SNAPSHOT_COUNT) {
    await vault.write('app/secret', { value: String(names.length) });
    names.push(String((await call(['--once', '--json', '--config', daemon])).rows[0]?.name));
    for (const path of await readdir(destination, { recursive: true }))
      if (/\.(snap|json)$/.test(path)) original.set(path, await readFile(join(destination, path)));
  }
  const latestMs = takenAt(names.at(-1)!)!.getTime();
  // The future name is within an hour of the time in the archives, so that only its date gives it away.
  for (const laterMs of [10, 0.9 * HOUR_MS]) names.push(`raft_snapshot-${latestMs + laterMs}000000.snap`);
  await vault.request('DELETE', 'app/secret', undefined, vault.rootToken);

  // A recovery waits for the manifest of a file that has just been stored.
  const storedAt = new Date(takenAt(names[0]!)!.getTime() - HOUR_MS / 2);
  let written: Files | undefined;
  const run = async (files: Files, key: keyof typeof configs, args: readonly string[]) => {
    if (written !== files) {
      await rm(destination, { recursive: true });
      await mkdir(join(destination, 'manifests'), { recursive: true });
      for (const [path, content] of files) {
        await writeFile(join(destination, path), content);
        await utimes(join(destination, path), storedAt, storedAt);
      }
    }
    // `verify` can store signatures and damage markers.
    written = args[0] === 'verify' ? undefined : files;
    return await call([...args, '--json', '--config', configs[key]]);
  };
  return { names, original, run };
}
