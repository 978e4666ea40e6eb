// Loads every configuration example in the README, in docs/ and in config.example.json.

import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { parse } from 'yaml';
import { writeAndLoad } from '../../support/configuration/load-files.ts';
import { ROOT } from '../../support/repository/root.ts';

const PAGES = ['README.md', ...readdirSync(join(ROOT, 'docs')).map((name) => `docs/${name}`)]
  .filter((path) => path.endsWith('.md'))
  .map((path) => ({ path, text: readFileSync(join(ROOT, path), 'utf8') }));

/**
 * Matches examples that are not our configuration: Kubernetes manifests, Helm values, IAM policies, or
 * responses of the daemon.
 */
const FOREIGN_EXAMPLE =
  /^\s*(\{ ?)?"?(apiVersion|at|bootstrap|config|envFrom|extraSecretEnvironmentVars|image|mode|serviceMonitor|Version|Rules|rows|status|groups|scrape_configs)\b/m;

function fillPlaceholders(example: string): string {
  return example
    .replace('<CA file>', '/etc/vault.d/ca.pem')
    .replaceAll(/<(role ID|secret ID|bucket|region)>/g, 'value');
}

const examples = PAGES.flatMap(({ path, text }) =>
  [...text.matchAll(/^ *```(?:json|yaml)\n([\s\S]*?)^ *```/gm)].flatMap(({ 1: block = '', index }) => {
    if (FOREIGN_EXAMPLE.test(block) || block.includes('age1…')) return [];
    const where = `${path}:${text.slice(0, index).split('\n').length}`;
    // Some examples only show a few keys of the file or of a destination.
    const keys = parse(/^\s*"/.test(block) ? `{${block}}` : fillPlaceholders(block)) as object;
    const isPartOfS3 = Object.keys(keys).some((key) => key.startsWith('s3_'));
    return [{ where, keys: isPartOfS3 ? { aws_storage: { s3_bucket: 'acme', ...keys } } : keys }];
  }),
);
const EXAMPLE_FILE = 'config.example.json';
examples.push({
  where: EXAMPLE_FILE,
  keys: parse(fillPlaceholders(readFileSync(join(ROOT, EXAMPLE_FILE), 'utf8'))) as object,
});

it.each(examples)('accepts all keys of the example in $where', async ({ keys }) => {
  const hasStorage = Object.keys(keys).some((key) => /_storage$|^clusters/.test(key));
  const defaultStorage = hasStorage ? {} : { local_storage: { path: '/srv/snapshots' } };
  const files = {
    'a.json': { ...defaultStorage, cluster: { name: 'shop' }, ...keys, base: 'DIR/b.json' },
    'b.json': {},
  };
  const loaded = await writeAndLoad(files);
  expect(typeof loaded === 'string' ? loaded : loaded.ignored).toEqual([]);
});
