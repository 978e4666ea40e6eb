// Tests the driver with the real rustic, also with a repository that is split in two: the cold part has
// everything and can be in an archive tier, and the hot part has a readable copy of the metadata. The cold
// part is on SeaweedFS.

import { randomBytes } from 'node:crypto';
import { chmod, chown, cp, mkdtemp, readdir, rename, rm, stat, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { objectKey } from '../../../../src/base/object-key.ts';
import { startArchiveTier } from '../../../support/fakes/s3/archive-tier.ts';
import { NOBODY } from '../../../support/helpers/child.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';
import { sha256Hex } from '../../../support/helpers/sha256.ts';
import { BUNDLE_COMMAND } from '../../../support/program/program.ts';
import { RESTIC, RUSTIC, serverBinary } from '../../../support/servers/install/binaries.ts';
import { makeRepository } from '../../../support/servers/storage/restic.ts';
import { makeSplitRepository } from '../../../support/servers/storage/rustic.ts';
import { sharedSeaweedfs } from '../../../support/servers/storage/seaweedfs.ts';
import { describeStorage } from '../../../support/storage/contract.ts';
import { type DestinationOptions, openStorage } from '../../../support/storage/open-storage.ts';
import { contentOf, KEY, keysOf, put } from '../../../support/storage/operations.ts';
import { describeFaults, MANIFEST, openRepository, resticAt } from './restic.ts';

const [rustic, restic, server] = await Promise.all([
  serverBinary(RUSTIC),
  serverBinary(RESTIC),
  sharedSeaweedfs(),
]);

const OTHER_KEY = objectKey('snapshots/other.snap');
const CATALOG = objectKey('snapshots/manifests/catalog-0000000001.json');

describeStorage('rustic', () => openRepository({ binary: rustic }));
describeFaults('rustic', rustic);

describeStorage('rustic with a hot and a cold repository', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'rustic-'));
  const repository = await makeSplitRepository(server, directory);
  return {
    destination: resticAt(directory, repository.settings()),
    cleanUp: () => rm(directory, { recursive: true }),
  };
});

async function createFixture() {
  const directory = await scratchDirectory();
  const repository = await makeSplitRepository(server, directory);
  const open = (changes: DestinationOptions['block'] = {}) =>
    openStorage(resticAt(directory, { ...repository.settings(), ...changes }));
  return { directory, repository, open };
}

describe('rustic with an archive tier', () => {
  async function createArchivedFixture() {
    const { repository, open } = await createFixture();
    const tier = await startArchiveTier(server.endpoint);
    return { repository, tier, storage: open(repository.settings(tier.endpoint)) };
  }

  it('stores, reads and deletes manifests and large catalogs without reading from it', async () => {
    const { tier, storage } = await createArchivedFixture();
    const catalog = randomBytes(2_000_000);
    await put(storage, '{}', { key: MANIFEST, role: 'manifest' });
    await put(storage, catalog, { key: CATALOG, role: 'other' });

    expect(await contentOf(storage, MANIFEST)).toEqual(Buffer.from('{}'));
    expect(sha256Hex(await contentOf(storage, CATALOG))).toBe(sha256Hex(catalog));
    await storage.delete(CATALOG, NEVER_ABORTED);
    expect(await keysOf(storage, 'snapshots/manifests')).toEqual([MANIFEST]);
    expect(tier.refused).toEqual([]);
  });

  it('deletes and prunes snapshots without reading from it', async () => {
    const { repository, tier, storage } = await createArchivedFixture();
    // The snapshots share data, so a repository without a hot part would be repacked.
    const content = randomBytes(20_000_000);
    await put(storage, content);
    await put(storage, content.subarray(0, 9_000_000), { key: OTHER_KEY });
    await put(storage, 'unused', { key: objectKey('snapshots/unused.snap') });
    const packsBefore = await repository.rustic('list', 'indexpacks');
    tier.refused.length = 0;

    await storage.delete(KEY, NEVER_ABORTED);
    await storage.delete(objectKey('snapshots/unused.snap'), NEVER_ABORTED);
    await storage.reclaim(NEVER_ABORTED);

    expect(await keysOf(storage)).toEqual([OTHER_KEY]);
    expect(tier.refused).toEqual([]);
    const countData = (packs: string) => packs.match(/^Data /gm)?.length ?? 0;
    expect(countData(await repository.rustic('list', 'indexpacks'))).toBeLessThan(countData(packsBefore));
    await repository.rustic('check');
  });

  it('names exactly the files that a snapshot needs, and reads it once they are restored', async () => {
    const { repository, tier, storage } = await createArchivedFixture();
    await repository.rustic('config', '--set-datapack-size', '1MiB', '--set-datapack-growfactor', '0');
    await put(storage, 'another snapshot', { key: OTHER_KEY });
    const content = randomBytes(10_000_000);
    const { readError } = await put(storage, content);
    const files = readError?.advice.match(/data\/\w\w\/\w{64}/g) ?? [];

    expect(files.length).toBeGreaterThan(1);
    expect(readError).toMatchObject({
      code: 'object_cold',
      message: expect.stringContaining(`until you restore ${files.length} files in s3:`),
    });
    for (const file of files) {
      await expect(contentOf(storage)).rejects.toMatchObject({ code: 'object_cold' });
      tier.restored.add(`/${repository.bucket}/backups/${file}`);
    }
    expect(sha256Hex(await contentOf(storage))).toBe(sha256Hex(content));
    await expect(contentOf(storage, OTHER_KEY)).rejects.toMatchObject({ code: 'object_cold' });
  });
});

describe('rustic with a hot repository', () => {
  const wrongCredentials = { AWS_ACCESS_KEY_ID: 'me', AWS_SECRET_ACCESS_KEY: 'my secret' };

  it.each<[string, DestinationOptions['block'], string, string]>([
    ['it is missing', { hot_repository: '/nowhere' }, 'storage_misconfigured', '--hot-only'],
    ['the cold one is missing', { repository: '/nowhere' }, 'storage_misconfigured', 'mount'],
    ['the cold one is down', { repository: 's3:http://127.0.0.1:1/b' }, 'storage_unavailable', 'reachable'],
    ['the credentials are wrong', { environment: wrongCredentials }, 'storage_denied', 'allow the daemon'],
    ['the backend is unknown', { repository: 'gs:bucket:/' }, 'storage_misconfigured', '"opendal:"'],
  ])('shows a fix if %s', async (_, changes, code, advice) => {
    const { open } = await createFixture();
    const error = { code, advice: expect.stringContaining(advice) };
    await expect(put(open(changes), 'snapshot')).rejects.toMatchObject(error);
  });

  it('rejects the hot part of another repository', async () => {
    const { repository, open } = await createFixture();
    const keys = join(repository.hot, 'keys');
    for (const name of await readdir(keys)) await rename(join(keys, name), join(keys, '7'.repeat(64)));
    await expect(keysOf(open())).rejects.toMatchObject({
      code: 'storage_misconfigured',
      advice: expect.stringContaining('"hot_repository"'),
    });
  });

  it('fails instead of listing too few snapshots if a node has its own hot repository', async () => {
    const { directory, repository, open } = await createFixture();
    const ownHot = join(directory, 'own');
    await cp(repository.hot, ownHot, { recursive: true });
    await put(open(), 'snapshot');
    await expect(keysOf(open({ hot_repository: ownHot }))).rejects.toMatchObject({
      code: 'storage_failed',
      advice: expect.stringContaining('the same "hot_repository" on all nodes'),
    });
  });

  it('has all snapshots and catalogs again after a lost one was recreated', async () => {
    const { repository, open } = await createFixture();
    await put(open(), 'snapshot');
    await put(open(), 'catalog', { key: CATALOG, role: 'other' });
    await rm(repository.hot, { recursive: true });
    await repository.rustic('init', '--hot-only');
    expect(await contentOf(open())).toEqual(Buffer.from('snapshot'));
    expect(await contentOf(open(), CATALOG)).toEqual(Buffer.from('catalog'));
  });

  it('runs as the owner of its directory if root uses it', async () => {
    const { directory, repository } = await createFixture();
    for (const path of ['', ...(await readdir(directory, { recursive: true }))])
      await chown(join(directory, path), NOBODY, NOBODY);
    // That user might not be able to reach the cache of the tests, and must not be able to change the program.
    const programs = await scratchDirectory();
    await chmod(programs, 0o755);
    const binary = join(programs, 'rustic');
    await cp(rustic, binary);
    const destination = resticAt(directory, { ...repository.settings(), binary });
    await put(openStorage({ ...destination, rootCommand: BUNDLE_COMMAND }), 'catalog', {
      key: CATALOG,
      role: 'other',
    });
    const [file = ''] = await readdir(join(repository.hot, 'snapshots'));
    expect((await stat(join(repository.hot, 'snapshots', file))).uid).toBe(NOBODY);
  });
});

describe('rustic', () => {
  async function createPlainFixture() {
    const directory = await scratchDirectory();
    const repository = join(directory, 'repository');
    await makeRepository(repository);
    const open = (binary = rustic, block = {}) =>
      openStorage(resticAt(directory, { binary, repository, ...block }));
    return { directory, repository, open };
  }

  it('shares a repository with restic', async () => {
    const { open } = await createPlainFixture();
    await put(open(), 'by rustic');
    await put(open(), '{}', { key: MANIFEST, role: 'manifest' });
    await put(open(restic), 'by restic', { key: OTHER_KEY });
    expect(await contentOf(open(restic))).toEqual(Buffer.from('by rustic'));
    expect(await contentOf(open(restic), MANIFEST)).toEqual(Buffer.from('{}'));
    expect(await contentOf(open(), OTHER_KEY)).toEqual(Buffer.from('by restic'));
  });

  it('keeps restic from pruning, because restic would not see an upload by rustic', async () => {
    const { repository, open } = await createPlainFixture();
    await put(open(), 'kept');
    await put(open(), 'deleted', { key: OTHER_KEY });
    await open().delete(OTHER_KEY, NEVER_ABORTED);
    const before = await readdir(join(repository, 'index'));
    await open(restic).reclaim(NEVER_ABORTED);
    expect(await readdir(join(repository, 'index'))).toEqual(before);
  });

  it('reports lost data as a failure, not as a deleted snapshot, even with a cache', async () => {
    const { directory, repository, open } = await createPlainFixture();
    const storage = open(rustic, { environment: { RESTIC_CACHE_DIR: join(directory, 'cache') } });
    await put(storage, 'snapshot');
    expect(await readdir(join(directory, 'cache'))).not.toEqual([]);
    await rm(join(repository, 'data'), { recursive: true });
    await expect(contentOf(storage)).rejects.toMatchObject({
      code: 'storage_failed',
      advice: expect.stringContaining('rustic check'),
    });
  });

  it('never lets two concurrent writers both store the same name', async () => {
    const { directory, open } = await createPlainFixture();
    // Each backup only starts after both writers have found the name unused, and only ends after both have
    // stored it.
    const binary = join(directory, 'synchronized-rustic');
    const script = `#!/bin/sh
meet() { touch ${directory}/$1.$$; until [ "$(ls ${directory}/$1.* | wc -l)" = 2 ]; do sleep 0.05; done; }
case "$*" in *backup*) meet before; ${rustic} "$@"; meet after;; *) exec ${rustic} "$@";; esac
`;
    await writeFile(binary, script, { mode: 0o700 });
    const contents = ['first', 'other'];
    const results = await Promise.allSettled(contents.map((content) => put(open(binary), content)));

    const winners = contents.filter((_, index) => results[index]?.status === 'fulfilled');
    expect(results).toContainEqual({
      status: 'rejected',
      reason: expect.objectContaining({ code: 'storage_exists' }),
    });
    const storage = open();
    const stored = await Promise.all(
      (await keysOf(storage)).map(async () => String(await contentOf(storage))),
    );
    expect(stored).toEqual(winners);
  });
});
