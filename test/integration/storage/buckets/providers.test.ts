// Tests that docs/providers.md only has configurations that load, and only claims what a test or a recorded
// response supports.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { writeAndLoad } from '../../../support/configuration/load-files.ts';
import { AZURE_RESPONSES } from '../../../support/fixtures/responses/azure.ts';
import { GCS_RESPONSES } from '../../../support/fixtures/responses/gcs.ts';
import { S3_RESPONSES } from '../../../support/fixtures/responses/s3.ts';
import { type Provider, readProviders } from '../../../support/repository/providers-page.ts';
import { ROOT } from '../../../support/repository/root.ts';

const PROVIDERS = readProviders();

const FIXTURES = new Map<string, readonly { readonly provider: string; readonly source: string }[]>([
  ['test/support/fixtures/responses/s3.ts', S3_RESPONSES],
  ['test/support/fixtures/responses/gcs.ts', Object.values(GCS_RESPONSES)],
  ['test/support/fixtures/responses/azure.ts', Object.values(AZURE_RESPONSES)],
]);

/** Returns the names of the suites in a file that run the storage contract, such as "S3 on MinIO". */
function contractsIn(path: string): readonly string[] {
  const source = readFileSync(join(ROOT, path), 'utf8');
  return [...source.matchAll(/^ *describeBucket\(\s*'(.+?)'/gm)].map(([, name = '']) => name);
}

/** Returns the strongest status that the evidence of a provider supports. */
function provenStatusOf({ name, evidence }: Provider): string {
  if (evidence.flatMap(contractsIn).includes(`S3 on ${name}`)) return 'tested';
  const responses = evidence.flatMap((path) => FIXTURES.get(path) ?? []);
  return responses.some(({ provider }) => provider === name) ? 'replayed' : 'untested';
}

it('lists every provider', () => {
  expect(PROVIDERS.map(({ name }) => name)).toEqual([
    'AWS',
    'Google Cloud Storage',
    'Azure',
    'Cloudflare R2',
    'Backblaze B2',
    'MinIO',
    'Ceph',
    'Garage',
    'Yandex',
    'Hetzner',
  ]);
});

describe.each(PROVIDERS)('$name', (provider) => {
  it('has a configuration that loads', async () => {
    const loaded = await writeAndLoad({
      'snapshot.json': provider.configuration.replaceAll('/etc/vault-snapshotd/snapshot-', 'DIR/'),
      's3-access-key': 'id',
      's3-secret-key': 'secret',
    });
    expect(loaded).toMatchObject({ ignored: [], destinations: [expect.anything()] });
  });

  it('has the status that its evidence supports', () => {
    expect(provider.status).toBe(provenStatusOf(provider));
  });

  it('only links to tests that run the contract', () => {
    for (const path of provider.evidence.filter((file) => !FIXTURES.has(file)))
      expect(contractsIn(path), path).toContainEqual(expect.stringContaining(provider.name));
  });
});

it.each([...FIXTURES])('has a source for each response in %s', (_, responses) => {
  for (const { source } of responses) expect(source).toMatch(/^https:\/\/[^/]+\/./);
});

it.each([
  ['../gcs/gcs-responses.test.ts', GCS_RESPONSES],
  ['../azure/azure-responses.test.ts', AZURE_RESPONSES],
])('replays every response in %s', (file, responses) => {
  const source = readFileSync(join(import.meta.dirname, file), 'utf8');
  for (const name of Object.keys(responses)) expect(source).toContain(`'${name}'`);
});
