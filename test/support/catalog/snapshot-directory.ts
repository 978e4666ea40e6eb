import { copyFile, readdir, readFile, rm, stat, utimes, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { nameSnapshot, takenAt } from '../../../src/core/snapshot/name.ts';
import { snapshotsIn } from '../fixtures/program-fixture.ts';
import { scratchDirectory } from '../helpers/scratch.ts';

type Fields = Readonly<Record<string, unknown>>;

/** A local destination, with what an operator, a script or an attacker can do to its files. */
export class SnapshotDirectory {
  readonly path: string;

  constructor(path: string) {
    this.path = path;
  }

  static async create(): Promise<SnapshotDirectory> {
    return new SnapshotDirectory(await scratchDirectory());
  }

  /** Returns the part of a configuration that names this destination. */
  settings(extraSettings: Fields = {}): Fields {
    return { local_storage: { path: this.path, ...extraSettings } };
  }

  /** Returns the names of the snapshots, oldest first. */
  async snapshots(): Promise<readonly string[]> {
    return await snapshotsIn(this.path);
  }

  /** Returns the names of the files in `manifests/` that match, sorted. */
  async records(pattern = /./): Promise<readonly string[]> {
    return (await readdir(this.recordPath(''))).filter((file) => pattern.test(file)).sort();
  }

  recordPath(file: string): string {
    return join(this.path, 'manifests', file);
  }

  async readRecord(file: string): Promise<Fields> {
    return JSON.parse(await readFile(this.recordPath(file), 'utf8'));
  }

  async writeRecord(file: string, fields: Fields): Promise<void> {
    await writeFile(this.recordPath(file), `${JSON.stringify(fields, null, 2)}\n`);
  }

  async deleteRecords(pattern: RegExp): Promise<void> {
    for (const file of await this.records(pattern)) await rm(this.recordPath(file));
  }

  /** Deletes these snapshots with their manifests. */
  async delete(...names: readonly string[]): Promise<void> {
    for (const name of names) {
      await rm(join(this.path, name));
      await rm(this.recordPath(`${name}.json`));
    }
  }

  /** Changes one byte of a snapshot, but not its size. A second call repairs it. */
  async flipByte(name: string): Promise<void> {
    const bytes = await readFile(join(this.path, name));
    const middle = bytes.length >> 1;
    bytes.writeUInt8(bytes.readUInt8(middle) ^ 0xff, middle);
    await writeFile(join(this.path, name), bytes);
  }

  /**
   * Changes a byte but not the modification time, as a failing disk does, so that no listing shows the
   * damage.
   */
  async rot(name: string): Promise<void> {
    const path = join(this.path, name);
    const { atime, mtimeMs } = await stat(path);
    await this.flipByte(name);
    await utimes(path, atime, mtimeMs / 1000);
  }

  /**
   * Stores a copy of an unsigned snapshot as if it had been taken this much earlier, and returns its name.
   */
  async backdate(original: string, earlierMs: number): Promise<string> {
    const time = new Date(takenAt(original)!.getTime() - earlierMs);
    const name = nameSnapshot(time);
    const manifest = await this.readRecord(`${original}.json`);
    await copyFile(join(this.path, original), join(this.path, name));
    await this.writeRecord(`${name}.json`, { ...manifest, name, taken_at: time.toISOString() });
    for (const path of [join(this.path, name), this.recordPath(`${name}.json`)])
      await utimes(path, time, time);
    return name;
  }
}
