import fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import type { ArchiveSummary } from '../../../src/core/snapshot/archive/archive.ts';
import { hasCode } from '../../../src/errors.ts';
import { buildArchive } from '../../support/fixtures/archive.ts';
import { verifyArchiveBuffer } from '../../support/fixtures/verify-archive-buffer.ts';
import { sha256Hex } from '../../support/helpers/sha256.ts';
import { damage, damageArchive } from './damaged-archive.ts';
import { runs } from './runs.ts';
import { membersOf } from './tar-walk.ts';

const INTACT_ARCHIVE = buildArchive({ padStateTo: 3_000 });

/** Returns the verifier's summary, or undefined if it finds the archive damaged. Throws any other error. */
async function verdictOn(archive: Buffer, chunkBytes?: number): Promise<ArchiveSummary | undefined> {
  try {
    return await verifyArchiveBuffer(archive, chunkBytes);
  } catch (error) {
    if (hasCode(error, 'archive_corrupt')) return undefined;
    throw error;
  }
}

describe('the verification of damaged archives', () => {
  it('only accepts archives in which an independent reader finds four files with valid checksums', async () => {
    let verified = 0;
    await fc.assert(
      fc.asyncProperty(damage, async (how) => {
        const archive = damageArchive(INTACT_ARCHIVE, how);
        const verdict = await verdictOn(archive);
        if (verdict === undefined) return;
        verified += 1;
        const [meta, state, sums, sealed, ...more] = membersOf(archive);
        expect([meta?.name, state?.name, sums?.name, sealed?.name, more]).toEqual([
          'meta.json',
          'state.bin',
          'SHA256SUMS',
          'SHA256SUMS.sealed',
          [],
        ]);
        const lines = [`${sha256Hex(meta!.body)}  meta.json`, `${sha256Hex(state!.body)}  state.bin`];
        expect(sums?.body.toString().trimEnd().split('\n').sort()).toEqual(lines.sort());
        expect(verdict.sha256).toBe(sha256Hex(archive));
      }),
      runs(2_000),
    );
    expect(verified).toBeGreaterThan(10);
  });
});
