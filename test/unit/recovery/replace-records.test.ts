import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { gunzipSync } from 'node:zlib';
import { expect, it } from 'vitest';
import { replaceRecords } from '../../../src/recovery/sandbox/replace-records.ts';
import { buildArchive, initializedVaultEntries, stateRecords } from '../../support/fixtures/archive.ts';
import { verifyArchiveBuffer } from '../../support/fixtures/verify-archive-buffer.ts';

it('adds an emergency kit to the first database of an archive from a newer server, and keeps its files', async () => {
  const extraMembers = [{ name: 'plugins.bin', body: Buffer.alloc(300_000, 3) }];
  const marker = { key: '__DATABASE__:a', value: 'a' };
  const archive = buildArchive({ entries: [...initializedVaultEntries(), marker], extraMembers });
  const kit = { key: 'core/seal-config', value: Buffer.from('from the kit') };

  const changes = { replaced: new Map([[kit.key, kit.value]]), hiddenKeys: [] };
  const replaced = await buffer(replaceRecords(Readable.from([archive]), changes));

  const entries = [...initializedVaultEntries(), marker].flatMap((entry) =>
    entry.key === kit.key ? [entry, kit] : [entry],
  );
  const expected = await verifyArchiveBuffer(buildArchive({ entries, extraMembers }));
  expect((await verifyArchiveBuffer(replaced)).sums).toBe(expected.sums);
});

it('hides a record under another key, and keeps all others', async () => {
  const archive = buildArchive({ entries: initializedVaultEntries() });

  const changes = { replaced: new Map(), hiddenKeys: ['core/audit', 'core/absent'] };
  const replaced = await buffer(replaceRecords(Readable.from([archive]), changes));

  const entries = initializedVaultEntries().map((entry) =>
    entry.key === 'core/audit' ? { ...entry, key: 'hide/audit' } : entry,
  );
  expect(gunzipSync(replaced).includes(stateRecords(entries))).toBe(true);
});
