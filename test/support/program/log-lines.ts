import { readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { ignoreMissing } from '../../../src/base/file-system.ts';
import { type Manifest, ManifestSchema } from '../../../src/core/snapshot/manifest.ts';
import { parseFields, parseRecord } from '../../../src/core/snapshot/record-fields.ts';
import type { Settings } from '../fixtures/program-fixture.ts';
import type { RunningProgram } from './program.ts';

/** These settings make the program write a log that `linesOf` can parse. */
export const READABLE_LOG: Settings = { log: { level: 'debug', format: 'json' } };

export interface LogLine {
  readonly level: string;
  readonly event: string;
  readonly message: string;
  readonly [field: string]: unknown;
}

/**
 * Returns the log lines so far, optionally only those with this event. The program must use `READABLE_LOG`.
 */
export function linesOf(program: Pick<RunningProgram, 'lines'>, event?: string): readonly LogLine[] {
  const logged = program.lines.filter((line) => line.startsWith('{'));
  const lines = logged.map((line) => JSON.parse(line) as LogLine);
  return event === undefined ? lines : lines.filter((line) => line.event === event);
}

/** Returns the manifests at a local destination, oldest first. */
export async function manifestsIn(destination: string): Promise<readonly Manifest[]> {
  const folder = join(destination, 'manifests');
  const names = (await ignoreMissing(readdir(folder))) ?? [];
  const texts = await Promise.all(
    names.filter((name) => name.endsWith('.snap.json')).map((name) => readFile(join(folder, name))),
  );
  const manifests = texts.map((text) => parseRecord(ManifestSchema, parseFields(text)));
  return manifests.sort((first, second) => Date.parse(first.taken_at) - Date.parse(second.taken_at));
}
