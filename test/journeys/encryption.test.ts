import { readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { generateX25519Identity, identityToRecipient } from 'age-encryption';
import { expect, it, onTestFinished, vi } from 'vitest';
import { createSigningKey } from '../support/catalog/program-host.ts';
import {
  clusterNameOf,
  createRecoveryFixture,
  mountSecret,
  type RecoveryFixture,
  runUndo,
  secretOf,
} from '../support/fixtures/recovery-fixture.ts';
import { scratchDirectory } from '../support/helpers/scratch.ts';
import { until } from '../support/helpers/wait.ts';
import { TESTED_PROGRAM } from '../support/servers/install/binaries.ts';
import { vaultForTest } from '../support/servers/vault/vault-for-test.ts';

const GZIP_MAGIC = Buffer.of(0x1f, 0x8b);

it('recovers and restores from an encrypted, signed snapshot with the second key, and stores no plain one', async () => {
  const vault = await vaultForTest();
  const clusterName = await clusterNameOf(vault);
  const identities = [await generateX25519Identity(), await generateX25519Identity()];
  const fixture = await createRecoveryFixture(vault, { identity: identities[1] });
  const encrypt = await Promise.all(identities.map(identityToRecipient));
  await configureDaemon(fixture, { encrypt, signing_key: await createSigningKey() });

  const temporary = await scratchDirectory();
  vi.stubEnv('TMPDIR', temporary);
  onTestFinished(() => void vi.unstubAllEnvs());
  // The fixture's directory has the destination, and the state directory with the spool.
  const findPlain = () => findPlainSnapshots([fixture.directory, temporary]);
  /** Also looks for plain snapshots when the command asks, because it has opened the snapshot by then. */
  const runAndConfirm = async (args: readonly string[], answer: string) => {
    const foundAtPrompts: (readonly string[])[] = [];
    const flags = ['--json', '--config', fixture.config];
    const output = await fixture.call([...args, ...flags], { TMPDIR: temporary }, async () => {
      foundAtPrompts.push(await findPlain());
      return answer;
    });
    expect(output.code, `${JSON.stringify(output.problems)}\n${output.stderr}`).toBe(0);
    expect({ foundAtPrompts, foundAfter: await findPlain() }).toEqual({
      foundAtPrompts: [[]],
      foundAfter: [],
    });
    return output;
  };

  await mountSecret(vault);
  await vault.write('app/secret', { value: 'first' });
  await fixture.take();

  await vault.request('DELETE', 'app/secret', undefined, vault.rootToken);
  await runAndConfirm(['recover', 'app/secret'], 'y');
  expect(await secretOf(vault)).toBe('first');

  await vault.write('app/secret', { value: 'second' });
  const restored = await runAndConfirm(['restore'], clusterName);
  expect(await secretOf(vault)).toBe('first');
  // The restore has added a snapshot from before it, and one from after it.
  const forBothKeys = Array(3).fill({ recipients: encrypt, signature: expect.anything() });
  expect(await readManifests(fixture)).toMatchObject(forBothKeys);

  // A host without "encrypt" uses the public half of its secret key.
  await configureDaemon(fixture, { encrypt: undefined });
  const undone = await runUndo(fixture, restored, clusterName, { env: { TMPDIR: temporary } });
  expect(undone.code, undone.stderr).toBe(0);
  expect(await secretOf(vault)).toBe('second');
  expect(await findPlain()).toEqual([]);
  const forSecondKey = Array(2).fill({ recipients: [encrypt[1]], signature: expect.anything() });
  expect(await readManifests(fixture)).toMatchObject([...forBothKeys, ...forSecondKey]);
});

it("downloads an encrypted, signed snapshot without unseal keys, and the server's own CLI restores it", async () => {
  const vault = await vaultForTest();
  const identity = await generateX25519Identity();
  const fixture = await createRecoveryFixture(vault, { identity });
  const encrypt = [await identityToRecipient(identity)];
  await configureDaemon(fixture, { encrypt, signing_key: await createSigningKey() });
  await mountSecret(vault);
  await vault.write('app/secret', { value: 'first' });
  const name = await fixture.take();
  await vault.write('app/secret', { value: 'second' });

  await configureDaemon(fixture, { addr: 'http://127.0.0.1:1' });
  await rm(join(fixture.directory, 'keys'));
  const file = join(await scratchDirectory(), 'vault.snap');
  const download = (config: string) => fixture.call(['download', file, '--json', '--config', config]);
  // The daemon's configuration lacks the secret key.
  expect((await download(join(fixture.directory, 'snapshot.json'))).problems).toMatchObject([
    { code: 'no_identity' },
  ]);
  const output = await download(fixture.config);
  expect(output).toMatchObject({ code: 0, rows: [{ name, signature: 'valid' }], problems: [] });
  expect(await fixture.logged()).toMatch(new RegExp(`^ada downloads ${name} of \\S+ to ${file}\n$`));

  const [program, ...args] = /"(.+)"/.exec(String(output.summary))?.[1]?.split(' ') ?? [];
  expect(program).toBe(TESTED_PROGRAM);
  await vault.cli(args);
  await until('the restored secret', async () => (await secretOf(vault)) === 'first');
});

/** Changes the daemon's configuration, which is the base of the one for recoveries. */
async function configureDaemon({ directory }: RecoveryFixture, changes: object): Promise<void> {
  const path = join(directory, 'snapshot.json');
  await writeFile(path, JSON.stringify({ ...JSON.parse(await readFile(path, 'utf8')), ...changes }));
}

/** Returns the manifests of all snapshots, oldest first. */
async function readManifests({ destination }: RecoveryFixture): Promise<readonly unknown[]> {
  const names = (await readdir(destination)).filter((name) => name.endsWith('.snap.age')).sort();
  const read = (name: string) => readFile(join(destination, 'manifests', `${name}.json`), 'utf8');
  return await Promise.all(names.map(async (name) => JSON.parse(await read(name))));
}

/** Returns the files that contain an archive or its records, whatever their names are. */
async function findPlainSnapshots(directories: readonly string[]): Promise<readonly string[]> {
  const paths: string[] = [];
  for (const directory of directories)
    for (const entry of await readdir(directory, { recursive: true, withFileTypes: true })) {
      if (!entry.isFile()) continue;
      const path = join(entry.parentPath, entry.name);
      const bytes = await readFile(path);
      if (bytes.subarray(0, 2).equals(GZIP_MAGIC) || bytes.includes('core/keyring')) paths.push(path);
    }
  return paths;
}
