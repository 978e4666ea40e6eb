// Tests how the driver calls rustic and reads its output. A script takes the place of rustic: it records how
// it was called, and repeats what rustic 0.11.4 prints. rustic takes minutes to build, so only
// `rustic.nightly.test.ts` runs the real one.

import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { objectKey } from '../../../../src/base/object-key.ts';
import { tagsFor } from '../../../../src/drivers/restic/snapshot-list.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';
import { runInProcess } from '../../../support/program/in-process.ts';
import { type DestinationOptions, openStorage } from '../../../support/storage/open-storage.ts';
import { keysOf, put } from '../../../support/storage/operations.ts';
import { resticAt } from './restic.ts';

const REPOSITORIES = {
  repository: 's3:https://127.0.0.1:1/cold/vault',
  hot_repository: 's3:https://127.0.0.1:1/hot',
};

/**
 * Opens a destination whose rustic is this shell script. `read` returns a file that the script has written.
 */
async function openScript(script: string, block: DestinationOptions['block'] = {}, env = {}) {
  const directory = await scratchDirectory();
  const binary = join(directory, 'rustic');
  await writeFile(binary, `#!/bin/sh\ncd ${directory}\n${script}\n`, { mode: 0o700 });
  const storage = openStorage(resticAt(directory, { ...REPOSITORIES, binary, ...block }, { env }));
  return { storage, read: (file: string) => readFile(join(directory, file), 'utf8') };
}

describe('the configuration of rustic', () => {
  it.each([
    ['rustic is not installed', { binary: '/nowhere/rustic' }, 'install rustic, or correct "binary"'],
    ['restic is to use a hot repository', {}, 'set "binary" to "rustic"'],
    [
      'the hot repository is in a variable',
      { binary: 'rustic', environment: { RUSTIC_REPO_HOT: '/srv/hot' } },
      'move its value to "hot_repository"',
    ],
  ])('fails with a fix if %s', async (_, block, fix) => {
    const directory = await scratchDirectory();
    const config = join(directory, 'snapshot.json');
    const restic_storage = { ...REPOSITORIES, password: 'correct horse', ...block };
    await writeFile(config, JSON.stringify({ spool_path: directory, restic_storage }), { mode: 0o600 });
    const { code, stdout } = await runInProcess(['list', '--json', '--config', config]);
    expect(JSON.parse(stdout).problems).toMatchObject([{ code: 'storage_misconfigured', fix }]);
    expect(code).not.toBe(0);
  });

  it('reaches rustic as variables, with the options only for the cold repository', async () => {
    const block = { options: ['default_storage_class=GLACIER'], environment: { AWS_REGION: 'eu-north-1' } };
    const { storage, read } = await openScript('env >variables; echo "$@" >arguments; echo []', block);
    await keysOf(storage);
    const variables = (await read('variables')).split('\n');
    expect(variables).toEqual(
      expect.arrayContaining([
        'RUSTIC_PASSWORD=correct horse',
        'RUSTIC_REPOSITORY=opendal:s3',
        'OPENDALCOLD_ENDPOINT=https://127.0.0.1:1',
        'OPENDALCOLD_BUCKET=cold',
        'OPENDALCOLD_ROOT=/vault',
        'OPENDALCOLD_REGION=eu-north-1',
        'RUSTIC_REPO_HOT=opendal:s3',
        'OPENDALHOT_BUCKET=hot',
        'OPENDALHOT_ROOT=/',
      ]),
    );
    expect(variables.filter((line) => line.includes('GLACIER'))).toEqual([
      'OPENDALCOLD_DEFAULT_STORAGE_CLASS=GLACIER',
    ]);
    expect(await read('arguments')).not.toContain('horse');
  });

  it("ignores the variables of Vault and of the host's other backups", async () => {
    const env = { VAULT_TOKEN: 'theirs', RUSTIC_USE_PROFILE: 'theirs', OPENDAL_ROOT: 'theirs' };
    const { storage, read } = await openScript('env >variables; echo []', {}, env);
    await keysOf(storage);
    expect(await read('variables')).not.toContain('theirs');
  });
});

it('deletes the plain alias, but not the encrypted one or a backup of another program', async () => {
  const plain = objectKey('snapshots/latest.snap');
  const snapshots = [
    { id: 'aaaa', tags: tagsFor(plain, 8, 'first') },
    { id: 'bbbb', tags: tagsFor(objectKey(`${plain}.age`), 8, 'second') },
    { id: 'cccc', tags: [`key=${plain}`, 'size=8'] },
  ].map((snapshot) => ({ ...snapshot, time: '2026-01-01T00:00:00Z' }));
  const { storage, read } = await openScript(
    `case "$*" in *forget*) echo "$@" >arguments;; *) echo '${JSON.stringify(snapshots)}';; esac`,
  );
  await storage.delete(plain, NEVER_ABORTED);
  expect(await read('arguments')).toMatch(/forget aaaa\n$/);
});

describe('an error of rustic', () => {
  it.each([
    ['a listing has failed halfway', '[ERROR] error listing snapshots: Unexpected (persistent) at list'],
    ['a snapshot cannot be listed', '[WARN] Error reading snapshot: Data decryption failed'],
    ['it was interrupted', '[INFO] Ctrl-C received, shutting down...'],
  ])('is noticed despite exit code 0 if %s', async (_, line) => {
    const { storage } = await openScript(`echo '${line}' >&2; echo []`);
    await expect(keysOf(storage)).rejects.toMatchObject({ code: 'storage_unavailable' });
  });

  it('is noticed despite exit code 0 if a backup cannot read its input', async () => {
    const warning = '[WARN] ignoring error: Failed to read from reader';
    const { storage } = await openScript(`case "$*" in *backup*) echo '${warning}' >&2;; *) echo [];; esac`);
    await expect(put(storage, 'snapshot')).rejects.toThrow('Failed to read from reader');
  });

  it('shows neither the password nor a configured variable, even if it is encoded for a URL', async () => {
    const script = 'echo "[ERROR] rejected $RUSTIC_PASSWORD, $KEY and top%2Fsecret" >&2; exit 1';
    const { storage } = await openScript(script, { environment: { KEY: 'top/secret' } });
    await expect(keysOf(storage)).rejects.toThrow('rejected [secret], [secret] and [secret]');
  });

  it('is noticed after many warnings', async () => {
    const warnings = "yes '[WARN] will retry' | head -n 5000";
    const { storage } = await openScript(`(${warnings}; echo '[ERROR] error listing keys') >&2; echo []`);
    await expect(keysOf(storage)).rejects.toThrow('error listing keys');
  });

  it('is not reported if another node has deleted a snapshot during the listing', async () => {
    const warning = '[WARN] Error reading snapshot: No such file or directory (os error 2)';
    const { storage } = await openScript(`mkdir listed 2>/dev/null && echo '${warning}' >&2; echo []`);
    expect(await keysOf(storage)).toEqual([]);
  });
});
