// Feeds the verifier small archives that expand to huge contents, and checks that it stays within its memory.

import { spawnSync } from 'node:child_process';
import { mkdir, truncate, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createGzip } from 'node:zlib';
import { describe, expect, it } from 'vitest';
import { run } from '../../../src/cli/run.ts';
import { verifyArchive } from '../../../src/core/snapshot/archive/archive.ts';
import { FakeHost } from '../../support/fakes/fake-host.ts';
import {
  archiveMembers,
  buildArchive,
  initializedVaultEntries,
  metaText,
  stateRecords,
  tarMember,
  varint,
} from '../../support/fixtures/archive.ts';
import { collectGarbage } from '../../support/helpers/garbage.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { ROOT } from '../../support/repository/root.ts';

const MIB = 2 ** 20;

/** Compresses `head`, followed by many copies of `part`. */
async function* bomb(head: Buffer, part: Buffer, times: number): AsyncGenerator<Buffer, void, undefined> {
  const gzip = createGzip({ level: 1 });
  const fill = async () => {
    gzip.write(head);
    for (let remaining = times; remaining > 0; remaining -= 1)
      if (!gzip.write(part)) await new Promise<void>((resolve) => gzip.once('drain', () => resolve()));
    gzip.end();
  };
  const filled = fill();
  for await (const chunk of gzip) yield chunk;
  await filled;
}

/** Returns the beginning of an archive, up to the contents of state.bin. */
function headOf(stateBytes: number): Buffer {
  const [meta] = archiveMembers({ metaText: metaText({}, stateBytes) });
  const state = { name: 'state.bin', body: Buffer.alloc(0), size: stateBytes };
  return Buffer.concat([tarMember(meta!), tarMember(state)]);
}

/** Returns how much the verifier read before it rejected the archive, and how much memory it needed. */
async function measureRejection(archive: AsyncIterable<Buffer>) {
  const usedBytes = () => process.memoryUsage().external + process.memoryUsage().heapUsed;
  await collectGarbage();
  const before = usedBytes();
  let readBytes = 0;
  const measurements: number[] = [];
  const measured = async function* () {
    for await (const chunk of archive) {
      yield chunk;
      readBytes += chunk.length;
      await collectGarbage();
      measurements.push(usedBytes() - before);
    }
  };
  try {
    await verifyArchive(measured());
  } catch (error) {
    // On a busy machine, some garbage is freed later, so a single measurement can be too high.
    const median = measurements.sort((a, b) => a - b)[measurements.length >> 1];
    return { error, readBytes, memoryBytes: median };
  }
  throw new Error('accepted');
}

describe('an archive that tries to exhaust memory or time', () => {
  it('is rejected at the header of an oversized text file', async () => {
    const endless = tarMember({ name: 'meta.json', body: Buffer.alloc(0), size: 2 ** 33 - 1 });
    const { error, readBytes } = await measureRejection(bomb(endless, Buffer.alloc(MIB), 1024));
    expect(error).toMatchObject({ message: 'archive: meta.json has 8589934591 bytes' });
    expect(readBytes).toBeLessThan(100_000);
  });

  it('is rejected at the length of an oversized record', async () => {
    const head = Buffer.concat([headOf(1024 * MIB), varint(200 * MIB)]);
    const { error, readBytes } = await measureRejection(bomb(head, Buffer.alloc(MIB), 1024));
    expect(error).toMatchObject({ message: 'archive: a record of state.bin cannot be read' });
    expect(readBytes).toBeLessThan(100_000);
  });

  it('needs no more memory if it is larger', async () => {
    const record = stateRecords([{ key: 'a', value: Buffer.alloc(MIB) }]);
    const { error, memoryBytes } = await measureRejection(bomb(headOf(300 * record.length), record, 300));
    // The archive ends after the records.
    expect(error).toMatchObject({ message: 'archive: is incomplete' });
    expect(memoryBytes).toBeLessThan(32 * MIB);
  });

  it('needs no more memory if it arrives in more chunks', async () => {
    // A download of 5 GB has 80,000 chunks of 64 kB.
    const archive = buildArchive({ padStateTo: 10_000, level: 0 });
    const heapBytes: number[] = [];
    const byteByByte = async function* () {
      for (let offset = 0; offset < archive.length; offset += 1) {
        yield archive.subarray(offset, offset + 1);
        if (offset !== 3_000 && offset !== 13_000) continue;
        await collectGarbage();
        heapBytes.push(process.memoryUsage().heapUsed);
      }
    };
    await verifyArchive(byteByByte());
    expect(heapBytes[1]! - heapBytes[0]!).toBeLessThan(MIB);
  });
});

/** Returns an archive of 100 kB that contains 96 MB of names. */
function withLongNames(): Buffer {
  const names = Array.from({ length: 1500 }, (_, index) => String(index).padEnd(32_000, 'x'));
  const keys = names.flatMap((name) => [`core/versions/${name}`, `${name}/mount`]);
  return buildArchive({
    entries: [...initializedVaultEntries(), ...keys.map((key) => ({ key, value: '' }))],
  });
}

function withLargeSeal(): Buffer {
  const value = `{"x":[${'1,'.repeat(3e7)}1]}`;
  return buildArchive({ entries: [{ key: 'core/seal-config', value }] });
}

describe('a command with 80 MB of memory', () => {
  it.each([
    ['thousands of long names', withLongNames, 0, 'intact'],
    ['millions of numbers in its seal', withLargeSeal, 65, 'core/seal-config has 60000009 bytes'],
  ])('reads an archive with %s', async (_what, build, code, text) => {
    const path = join(await scratchDirectory(), 'forged.snap');
    await writeFile(path, build());
    const command = ['--max-old-space-size=80', join(ROOT, 'src/main.ts'), 'verify', path];
    const { status, stdout } = spawnSync(process.execPath, command, { encoding: 'utf8' });
    expect({ status, stdout }).toEqual({ status: code, stdout: expect.stringContaining(text) });
  });
});

it('rejects a file with an oversized manifest', async () => {
  const directory = await scratchDirectory();
  await writeFile(join(directory, 'forged.snap'), buildArchive());
  await mkdir(join(directory, 'manifests'));
  const manifest = join(directory, 'manifests/forged.snap.json');
  await writeFile(manifest, '');
  await truncate(manifest, 300e6);
  const host = new FakeHost({ argv: ['verify', join(directory, 'forged.snap')] });
  expect(await run(host)).toBe(65);
  expect(host.stderr).toContain(`${manifest}: is too large`);
});
