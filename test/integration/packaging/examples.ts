// These helpers read the files in `examples/`, and render the chart with a real `helm`.

import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { parseAllDocuments } from 'yaml';
import { loadValid } from '../../support/configuration/load-files.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { ROOT } from '../../support/repository/root.ts';
import { helmBinary } from '../../support/servers/hosts/helm.ts';

export const EXAMPLES = join(ROOT, 'examples');

/** A Kubernetes object that the chart has rendered. */
export interface RenderedObject {
  readonly kind: string;
  readonly metadata: { readonly name: string; readonly annotations?: Readonly<Record<string, string>> };
  readonly stringData?: Readonly<Record<string, string>>;
}

export function readExample(path: string): string {
  return readFileSync(join(EXAMPLES, path), 'utf8');
}

/** Parses all documents in a YAML text. It throws if there is a syntax error. */
export function parseDocuments<Content>(text: string): readonly Content[] {
  return parseAllDocuments(text).map((document) => {
    if (document.errors[0] !== undefined) throw document.errors[0];
    return document.toJS() as Content;
  });
}

export function parseExample<Content>(path: string): readonly Content[] {
  return parseDocuments(readExample(path));
}

export async function renderRelease(name: string, values: unknown): Promise<readonly RenderedObject[]> {
  const file = join(await scratchDirectory(), 'values.json');
  await writeFile(file, JSON.stringify(values));
  const args = ['template', name, join(ROOT, 'charts/vault-snapshotd'), '--values', file];
  return parseDocuments((await promisify(execFile)(await helmBinary(), args)).stdout);
}

/** Loads the configuration that the pod of a release would get. It throws if that is invalid. */
export async function loadRenderedConfiguration(objects: readonly RenderedObject[]) {
  const text = objects.find(({ kind }) => kind === 'Secret')?.stringData?.['snapshot.json'] ?? '';
  return await loadValid({ 'snapshot.json': text }, { env: { PING_ADDRESS: 'https://ping.test/1' } });
}
