// Renders the helmfile example with the real helmfile and Helm from conda-forge.

import { execFile } from 'node:child_process';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it } from 'vitest';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { helmBinary } from '../../support/servers/hosts/helm.ts';
import { HELMFILE, serverBinary } from '../../support/servers/install/binaries.ts';
import { EXAMPLES, loadRenderedConfiguration, parseDocuments, type RenderedObject } from './examples.ts';

const DEV = { cluster: 'dev', bucket: 'acme-dev-vault-snapshots', account: '444455556666' };
const PROD = { cluster: 'prod', bucket: 'acme-vault-snapshots', account: '111122223333' };
const RELEASES = [
  { ...DEV, name: 'vault-snapshotd', kubeContext: 'development', workload: 'Deployment' },
  { ...PROD, name: 'vault-snapshotd', kubeContext: 'production', workload: 'Deployment' },
  {
    ...PROD,
    name: 'vault-snapshotd-drill',
    kubeContext: 'production',
    workload: 'CronJob',
    drill: { probe: ['db.example.com:5432'], max_age: undefined },
  },
  { ...PROD, name: 'vault-snapshotd-watch', kubeContext: 'monitoring', workload: 'Deployment' },
];

async function helmfile(...args: readonly string[]): Promise<string> {
  const env = { PATH: dirname(await helmBinary()), HOME: await scratchDirectory() };
  const options = { cwd: join(EXAMPLES, 'helmfile'), env };
  return (await promisify(execFile)(await serverBinary(HELMFILE), args, options)).stdout;
}

describe('the helmfile example', () => {
  it('installs the releases of dev and prod in their Kubernetes clusters', async () => {
    for (const environment of ['dev', 'prod']) {
      const expected = RELEASES.filter(({ cluster }) => cluster === environment);
      expect(parseDocuments(await helmfile('--environment', environment, 'build'))).toMatchObject([
        { releases: expected.map(({ name, kubeContext }) => ({ name, kubeContext })) },
      ]);
    }
  });

  it.each(RELEASES)('renders a valid configuration for $name in $cluster', async (release) => {
    const { cluster, name, workload, account, bucket } = release;
    const output = await helmfile('--environment', cluster, '--selector', `name=${name}`, 'template');

    const objects = parseDocuments<RenderedObject | null>(output).filter((object) => object !== null);
    expect(objects.find(({ kind }) => kind === workload)?.metadata.name).toBe(name);
    expect(objects.find(({ kind }) => kind === 'ServiceAccount')?.metadata.annotations).toEqual({
      'eks.amazonaws.com/role-arn': `arn:aws:iam::${account}:role/${name}`,
    });
    expect(await loadRenderedConfiguration(objects)).toMatchObject({
      ignored: [],
      values: { cluster: { name: cluster }, ...('drill' in release && { drill: release.drill }) },
      destinations: [{ settings: { s3_bucket: bucket, s3_key_prefix: 'raft_snapshots/' } }],
    });
  });

  it('refuses to run without an environment', async () => {
    await expect(helmfile('template')).rejects.toThrow('add --environment dev or --environment prod');
  });
});
