// These helpers read the files in `examples/`, and render the chart with a real `helm`.

import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect } from 'vitest';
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
  readonly spec?: {
    readonly template?: PodTemplate;
    readonly jobTemplate?: { readonly spec: { readonly template: PodTemplate } };
  };
}

interface PodTemplate {
  readonly spec: { readonly containers: readonly [Container] };
}

interface Container {
  readonly args?: readonly string[];
  readonly env?: readonly Variable[];
}

interface Variable {
  readonly name: string;
  readonly value?: string;
  readonly valueFrom?: { readonly secretKeyRef: { readonly name: string; readonly key: string } };
}

interface CrossplaneBucket {
  readonly metadata: { readonly name: string };
  readonly spec: {
    readonly writeConnectionSecretToRef: { readonly name: string };
    readonly forProvider: { readonly region: string };
  };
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
  const { configuration, env } = readRenderedPod(objects);
  return await loadValid({ 'snapshot.json': configuration }, { env });
}

/** The values of Kubernetes Secrets, by the name of the Secret and the key. */
type Secrets = Readonly<Record<string, Readonly<Record<string, string>>>>;

/** Returns the configuration file, the arguments and the variables of the main container of a release. */
export function readRenderedPod(objects: readonly RenderedObject[], extraSecrets: Secrets = {}) {
  const configuration = objects.find(({ kind }) => kind === 'Secret')?.stringData?.['snapshot.json'] ?? '';
  const [container] = objects.flatMap(
    ({ spec }) => (spec?.template ?? spec?.jobTemplate?.spec.template)?.spec.containers ?? [],
  );
  const secrets = { ...expectedSecrets(), ...extraSecrets };
  const env: Record<string, string> = {};
  for (const { name, value, valueFrom } of container?.env ?? []) {
    const secret = valueFrom?.secretKeyRef;
    env[name] =
      value ?? (secret && secrets[secret.name]?.[secret.key]) ?? expect.fail(`${name} has no value`);
  }
  return { configuration, args: container?.args ?? [], env };
}

/** Returns the Secrets that the examples expect in the Kubernetes cluster. */
function expectedSecrets(): Secrets {
  const [{ metadata, spec } = expect.fail()] = parseExample<CrossplaneBucket>('crossplane/bucket.yaml');
  return {
    // Crossplane's provider writes these keys for a bucket.
    [spec.writeConnectionSecretToRef.name]: { id: metadata.name, region: spec.forProvider.region },
    watcher: { 'ping-address': 'https://ping.test/1' },
    'drill-login': { 'role-id': 'role', 'secret-id': 'secret' },
  };
}
