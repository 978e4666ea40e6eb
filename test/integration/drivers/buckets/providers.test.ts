// Tests that the configurations in docs/providers.md load.

import { describe, expect, it } from 'vitest';
import { writeAndLoad } from '../../../support/configuration/load-files.ts';
import { readProviders } from '../../../support/repository/providers-page.ts';

const PROVIDERS = readProviders();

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
});
