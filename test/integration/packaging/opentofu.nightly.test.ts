// Runs the OpenTofu example with a real `tofu` from conda-forge, against MinIO and a real Vault or OpenBao.

import { execFile } from 'node:child_process';
import { copyFile, rename, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { GetObjectLockConfigurationCommand } from '@aws-sdk/client-s3';
import { beforeAll, describe, expect, it } from 'vitest';
import { downloadEnv } from '../../support/environment.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { sha256Hex } from '../../support/helpers/sha256.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { ROOT, readRepositoryFile } from '../../support/repository/root.ts';
import { cacheDirectory, createOnce } from '../../support/servers/install/cache.ts';
import { startMinio } from '../../support/servers/storage/minio.ts';
import { adminClient } from '../../support/servers/storage/s3-server.ts';
import { removeVault, startVault } from '../../support/servers/vault/vault.ts';

const run = promisify(execFile);

const EXAMPLE = join(ROOT, 'examples/opentofu/main.tf');
const PACKAGES = [
  'opentofu=1.11.5=ha770c72_0',
  'terraform-provider-aws=6.46.0=h520bb56_0',
  'terraform-provider-vault=5.9.0=h520bb56_0',
];
/** This override lets the AWS provider use MinIO. */
const OVERRIDE = `provider "aws" {
  s3_use_path_style           = true
  skip_credentials_validation = true
  skip_requesting_account_id  = true
  skip_metadata_api_check     = true
}
`;
/** The test applies only these resources, because MinIO has no IAM and lacks some lifecycle rules. */
const TARGETS = ['vault_approle_auth_backend_role', 'aws_s3_bucket_object_lock_configuration'];

describe('the OpenTofu example', () => {
  let installDirectory: string;

  beforeAll(async () => {
    const version = sha256Hex(Buffer.from(PACKAGES.join())).slice(0, 16);
    installDirectory = join(cacheDirectory(), 'servers', `opentofu-${version}`);
    await createOnce(installDirectory, async (partialDirectory) => {
      const channelArgs = ['--override-channels', '--channel', 'conda-forge', '--no-deps'];
      const args = ['create', '--yes', '--prefix', partialDirectory, ...channelArgs, ...PACKAGES];
      await run('micromamba', args, { env: downloadEnv() });
      const plugins = join(partialDirectory, 'plugins');
      // OpenTofu expects the same providers under the name of its own registry.
      await rename(join(plugins, 'registry.terraform.io'), join(plugins, 'registry.opentofu.org'));
    });
  }, 1_200_000);

  /** Copies the example to a new directory and initializes it. */
  async function prepare(env: NodeJS.ProcessEnv = {}) {
    const directory = await scratchDirectory();
    await copyFile(EXAMPLE, join(directory, 'main.tf'));
    const tofu = async (...args: readonly string[]) => {
      const options = { cwd: directory, env: { PATH: process.env.PATH, HOME: directory, ...env } };
      return (await run(join(installDirectory, 'bin/tofu'), args, options)).stdout;
    };
    const evaluate = async (expression: string) => {
      const script = `echo '${expression}' | '${join(installDirectory, 'bin/tofu')}' console`;
      return (await run('sh', ['-c', script], { cwd: directory })).stdout;
    };
    await tofu('init', `-plugin-dir=${join(installDirectory, 'plugins')}`);
    return { directory, tofu, evaluate };
  }

  it('is valid and grants the documented permissions', async () => {
    const { tofu, evaluate } = await prepare();
    await tofu('fmt', '-check');
    expect(JSON.parse(await tofu('validate', '-json'))).toMatchObject({ valid: true, diagnostics: [] });
    const output = await evaluate('jsonencode(local.permissions)');
    const documented = readRepositoryFile('docs/policies/s3-daemon.json');
    // The console prints the JSON as a quoted string, so it is parsed twice.
    expect(JSON.parse(JSON.parse(output))).toEqual(JSON.parse(documented));
  });

  it('gives the daemon its own user, and leaves the role for auto-unseal alone', () => {
    const example = readRepositoryFile('examples/opentofu/main.tf');
    expect(example.match(/(?<=^resource ")aws_iam_\w+/gm)).toEqual(['aws_iam_user', 'aws_iam_user_policy']);
  });

  it('creates a locked bucket and an AppRole with the documented policy, and destroys no other role', async () => {
    const [minio, vault] = await Promise.all([startMinio(), startVault()]);
    onTestFinished(() => minio.stop());
    onTestFinished(() => removeVault(vault));
    const { directory, tofu } = await prepare({
      AWS_ENDPOINT_URL_S3: minio.endpoint,
      AWS_ACCESS_KEY_ID: minio.accessKeyId,
      AWS_SECRET_ACCESS_KEY: minio.secretAccessKey,
      VAULT_ADDR: vault.address,
      VAULT_TOKEN: vault.rootToken,
    });
    await writeFile(join(directory, 'override.tf'), OVERRIDE);
    await vault.write('sys/auth/approle', { type: 'approle' });
    await vault.write('auth/approle/role/shop', { token_ttl: 60 });
    await tofu('apply', '-auto-approve', ...TARGETS.map((target) => `-target=${target}.snapshots`));

    const resources = JSON.parse(await tofu('show', '-json')).values.root_module.resources as readonly {
      readonly type: string;
      readonly values: Readonly<Record<string, unknown>>;
    }[];
    const valuesOf = (name: string) => resources.find(({ type }) => type === name)?.values;
    expect(valuesOf('vault_approle_auth_backend_role')).toMatchObject({
      token_policies: ['vault-snapshotd'],
    });
    const documented = readRepositoryFile('docs/policy.hcl').replaceAll(/^(#.*)?\n/gm, '');
    expect(valuesOf('vault_policy')?.policy).toBe(documented);

    const admin = adminClient(minio);
    onTestFinished(() => admin.destroy());
    const lock = await admin.send(new GetObjectLockConfigurationCommand({ Bucket: 'acme-vault-snapshots' }));
    expect(lock.ObjectLockConfiguration?.Rule?.DefaultRetention).toEqual({ Mode: 'GOVERNANCE', Days: 14 });

    // MinIO refuses to suspend the versioning of a locked bucket.
    await tofu('destroy', '-auto-approve', '-exclude=aws_s3_bucket_versioning.snapshots');
    const { json } = await vault.request('GET', 'auth/approle/role?list=true', undefined, vault.rootToken);
    expect(json.data).toEqual({ keys: ['shop'] });
  });
});
