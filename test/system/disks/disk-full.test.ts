import { mkdir, readdir, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import {
  createProgramFixture,
  expectCompleteSnapshots,
  listTree,
  type ProgramFixture,
  sharedVault,
  snapshotsIn,
} from '../../support/fixtures/program-fixture.ts';
import { mountSmallDisk, smallDisk } from '../../support/helpers/scratch.ts';
import { type ProgramResult, runProgram } from '../../support/program/program.ts';

const TINY_DISK_BYTES = 16_384;

const { vault, role } = await sharedVault();

async function runOnce({ config }: ProgramFixture): Promise<ProgramResult & { readonly report: unknown }> {
  const ended = await runProgram(['--once', '--json', '--config', config]);
  return { ...ended, report: JSON.parse(ended.stdout) };
}

// Runs time out after an hour by default, so these tests also prove that a full disk is not retried until
// then.
describe('a full disk', () => {
  it('is reported by "check" and does not affect other destinations', async () => {
    const disk = await smallDisk(TINY_DISK_BYTES);
    const fixture = await createProgramFixture(vault.address, role);
    await fixture.configure({
      local_storage: [
        { name: 'good', path: fixture.destination },
        { name: 'full', path: disk },
      ],
    });
    const checked = await runProgram(['check', '--config', fixture.config]);
    expect(checked).toMatchObject({
      code: 73,
      stdout: expect.stringContaining('full: 16.4 kB free, about 1.00 MB needed'),
    });
    const { code, report } = await runOnce(fixture);
    expect({ code, report }).toMatchObject({
      code: 73,
      report: { rows: [{ at: 'good' }], problems: [{ destination: 'full', code: 'storage_no_space' }] },
    });
    expect(await listTree(disk)).toEqual([]);
    await expectCompleteSnapshots(fixture.destination);
  });

  it('makes "download" fail without leaving a file, unless only the spool is there', async () => {
    const disk = await smallDisk(TINY_DISK_BYTES);
    const fixture = await createProgramFixture(vault.address, role);
    await runOnce(fixture);
    await fillUp(disk);
    const file = join(disk, 'vault.snap');
    expect(await runProgram(['download', file, '--config', fixture.config])).toMatchObject({
      code: 74,
      stderr: expect.stringContaining(`${file}: the disk is almost full`),
    });
    expect(await readdir(disk)).toEqual(['ballast']);

    await fixture.configure({ spool_path: join(disk, 'state') });
    const elsewhere = join(fixture.directory, 'vault.snap');
    const { code, stderr } = await runProgram(['download', elsewhere, '--config', fixture.config]);
    expect(code, stderr).toBe(0);
    // A stream cannot be taken back, so it needs the spool.
    expect(await runProgram(['download', '-', '--config', fixture.config])).toMatchObject({
      code: 74,
      stdout: '',
      stderr: expect.stringContaining('(spool_failed)'),
    });
  });

  it('leaves a complete snapshot if only the manifest does not fit', async () => {
    const fixture = await createProgramFixture(vault.address, role);
    const manifests = join(fixture.destination, 'manifests');
    await mkdir(manifests, { recursive: true });
    await mountSmallDisk(manifests, 65_536);
    await fillUp(manifests);
    const { code, report } = await runOnce(fixture);
    expect({ code, report }).toMatchObject({
      code: 73,
      report: { rows: [], problems: [{ destination: 'local', code: 'storage_no_space' }] },
    });
    expect(await snapshotsIn(fixture.destination)).toHaveLength(1);
    await expectCompleteSnapshots(fixture.destination);
    await rm(join(manifests, 'ballast'));
    expect((await runOnce(fixture)).code).toBe(0);
    expect(await snapshotsIn(fixture.destination)).toHaveLength(2);
    expect((await listTree(manifests)).filter((file) => file.endsWith('.snap.json'))).toHaveLength(1);
    await expectCompleteSnapshots(fixture.destination);
  });
});

/** Fills the disk to the last byte. */
async function fillUp(directory: string): Promise<void> {
  const page = Buffer.alloc(4096);
  await expect(async () => {
    for (;;) await writeFile(join(directory, 'ballast'), page, { flag: 'a' });
  }).rejects.toThrow('ENOSPC');
}
