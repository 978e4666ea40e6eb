// Compares our verdict on damaged archives with that of a real Vault: with `vault operator raft snapshot
// inspect`, and with real restores.

import { execFile } from 'node:child_process';
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import fc from 'fast-check';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { hasCode } from '../../../src/errors.ts';
import { verifyArchiveBuffer } from '../../support/fixtures/verify-archive-buffer.ts';
import { sha256Hex } from '../../support/helpers/sha256.ts';
import { until } from '../../support/helpers/wait.ts';
import { serverBinary, VAULT } from '../../support/servers/install/binaries.ts';
import { removeVault, startVault } from '../../support/servers/vault/vault.ts';
import { fillVault } from '../../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';
import { type Damage, damage, damageArchive } from './damaged-archive.ts';
import { isThorough, runs } from './runs.ts';
import { membersOf } from './tar-walk.ts';

const TIMEOUT_MS = 3_600_000;
const CONCURRENCY = 3;
/** Each restore takes a second or two. */
const RESTORES = isThorough ? 60 : 6;

/** A damaged archive, and whether we and `inspect` accept it. */
interface Judged {
  readonly how: Damage;
  readonly archive: Buffer;
  /** Why we reject the archive or cannot check it, or undefined if we accept it. */
  readonly ours: string | undefined;
  readonly inspect: boolean;
}

/** These are the reasons why we may reject an archive that `inspect` accepts. */
const STRICTER = [
  // `inspect` stops at the end of the tar, so it ignores trailing data and the gzip checksum.
  /cannot be decompressed|unexpected data after/,
  // Go accepts the end of the file as the end of the tar.
  /archive: is incomplete/,
  // No server writes its files in another order, or one of them twice. Go uses the last one.
  /contains ".*" instead of|the header of .* is damaged|the size of .* cannot be read/,
  // Go does not compare the size, and reads a missing number as zero.
  /according to meta\.json|meta\.json cannot be read|has \d+ bytes/,
  // Go ignores blanks, and everything after the first record that it cannot read.
  /does not match SHA256SUMS|a record of state\.bin/,
  // With forged checksums, damage can look like a newer format. We then make no claim about the contents.
  /contents not checked/,
];

let vault: VaultNode;
let scratch: string;
let original: Buffer;
const judged: Judged[] = [];

beforeAll(async () => {
  [vault, scratch] = await Promise.all([
    startVault({ binary: await serverBinary(VAULT) }),
    mkdtemp(join(tmpdir(), 'verdict-')),
  ]);
  await fillVault(vault, 20_000);
  original = await vault.snapshot();
  const cases = fc.sample(damage, runs(150));
  await Promise.all(Array.from({ length: CONCURRENCY }, (_, worker) => judge(cases, worker)));
}, TIMEOUT_MS);

afterAll(async () => {
  await Promise.all([removeVault(vault), rm(scratch, { recursive: true, force: true })]);
});

async function judge(cases: Damage[], worker: number): Promise<void> {
  const file = join(scratch, `damaged-${worker}.snap`);
  for (let how = cases.pop(); how !== undefined; how = cases.pop()) {
    const archive = damageArchive(original, how);
    await writeFile(file, archive);
    const ours = await verifyArchiveBuffer(archive).then(
      ({ unknownContents }) => (unknownContents.size > 0 ? 'contents not checked' : undefined),
      (error: unknown) => (hasCode(error, 'archive_corrupt') ? error.message : `threw ${String(error)}`),
    );
    judged.push({ how, archive, ours, inspect: await isAcceptedByInspect(file) });
  }
}

function isAcceptedByInspect(file: string): Promise<boolean> {
  return new Promise((resolve) => {
    execFile(
      vault.settings.binary,
      ['operator', 'raft', 'snapshot', 'inspect', file],
      { maxBuffer: 2 ** 26, timeout: 60_000 },
      (error) => resolve(!error),
    );
  });
}

/**
 * Restores an archive. Waits until the server is ready, which only its log shows, because a second restore at
 * the same time would hang it.
 */
async function restoreArchive(archive: Buffer): Promise<{ readonly status: number; readonly text: string }> {
  const countRestores = async () =>
    (await readFile(vault.logFile, 'utf8')).split('post-unseal setup complete').length;
  const before = await countRestores();
  const response = await fetch(`${vault.address}/v1/sys/storage/raft/snapshot`, {
    method: 'POST',
    headers: { 'X-Vault-Token': vault.rootToken },
    body: new Uint8Array(archive),
  });
  const text = await response.text();
  if (response.status === 204)
    await until('the server to have restored it', async () => (await countRestores()) > before).catch(
      restart,
    );
  return { status: response.status, text };
}

/** Restarts the server. After many restores, it can hang, whatever the archives contain. */
async function restart(): Promise<void> {
  await vault.kill();
  await vault.start();
  await vault.unseal();
}

/** Returns whether the archive's checksums differ from the sealed ones. Only the server can detect this. */
function isForged({ archive }: Judged): boolean {
  const sums = (bytes: Buffer) =>
    membersOf(bytes).find(({ name }) => name === 'SHA256SUMS')?.body ?? Buffer.alloc(0);
  const lines = (bytes: Buffer) => sums(bytes).toString().trimEnd().split('\n').sort().join('\n');
  return lines(archive) !== lines(original) || sealOf(archive) !== sealOf(original);
}

function sealOf(archive: Buffer): string {
  return sha256Hex(
    membersOf(archive).find(({ name }) => name === 'SHA256SUMS.sealed')?.body ?? Buffer.alloc(0),
  );
}

/** Sorts the archives so that even the first few include all layers. */
function interleaveLayers(judgments: readonly Judged[]): readonly Judged[] {
  const seen = new Map<string, number>();
  const ranked = judgments.map((judgment) => {
    const layer = `${judgment.how.layer} ${isForged(judgment)}`;
    seen.set(layer, (seen.get(layer) ?? 0) + 1);
    return { judgment, rank: seen.get(layer) ?? 0 };
  });
  return ranked.toSorted((a, b) => a.rank - b.rank).map(({ judgment }) => judgment);
}

describe('an archive from a real Vault', () => {
  it('is accepted if it is intact', async () => {
    await expect(verifyArchiveBuffer(original)).resolves.toMatchObject({ suspicious: [] });
  });

  it('is never accepted if `vault operator raft snapshot inspect` rejects it', () => {
    const errors = judged.filter(({ ours, inspect }) => ours === undefined && !inspect);
    expect(errors.map(({ how }) => how)).toEqual([]);
  });

  it('is only rejected for known reasons if `inspect` accepts it', () => {
    const stricter = judged.filter(({ ours, inspect }) => ours !== undefined && inspect);
    const isKnown = ({ ours }: Judged) => STRICTER.some((reason) => reason.test(ours!));
    expect(stricter.filter((judgment) => !isKnown(judgment)).map(({ ours, how }) => ({ ours, how }))).toEqual(
      [],
    );
  });

  it(
    'can be restored if it is accepted, unless its checksums were forged',
    async () => {
      const verified = judged.filter(({ ours }) => ours === undefined);
      const wrong: unknown[] = [];
      let restored = 0;
      for (const judgment of interleaveLayers(verified).slice(0, RESTORES)) {
        const { status, text } = await restoreArchive(judgment.archive);
        if (status === 204) restored += 1;
        else if (!isForged(judgment)) wrong.push({ how: judgment.how, status, text });
      }
      expect(wrong).toEqual([]);
      expect(restored).toBeGreaterThan(2);
      const count = (isVerified: boolean, inspect: boolean) =>
        judged.filter(
          (judgment) => (judgment.ours === undefined) === isVerified && judgment.inspect === inspect,
        ).length;
      // These numbers are for docs/contributing/decisions.md.
      console.log(
        `${judged.length} archives: both accept ${count(true, true)}, only inspect ${count(false, true)}, only we ${count(true, false)}; ${restored} restored`,
      );
    },
    TIMEOUT_MS,
  );
});
