import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { expect, it } from 'vitest';
import { replaceRecords } from '../../../src/recovery/sandbox/replace-records.ts';
import { buildArchive, initializedVaultEntries } from '../../support/fixtures/archive.ts';
import { verifyArchiveBuffer } from '../../support/fixtures/verify-archive-buffer.ts';

it('adds an emergency kit to the first database of an archive from a newer server, and keeps its files', async () => {
  const extraMembers = [{ name: 'plugins.bin', body: Buffer.alloc(300_000, 3) }];
  const marker = { key: '__DATABASE__:a', value: 'a' };
  const archive = buildArchive({ entries: [...initializedVaultEntries(), marker], extraMembers });
  const kit = { key: 'core/seal-config', value: Buffer.from('from the kit') };

  const replaced = await buffer(replaceRecords(Readable.from([archive]), new Map([[kit.key, kit.value]])));

  const entries = [...initializedVaultEntries(), marker].flatMap((entry) =>
    entry.key === kit.key ? [entry, kit] : [entry],
  );
  const expected = await verifyArchiveBuffer(buildArchive({ entries, extraMembers }));
  expect((await verifyArchiveBuffer(replaced)).sums).toBe(expected.sums);
});
