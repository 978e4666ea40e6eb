// docs/features.md names the packages that the project is built on. Other tests show that the features work,
// and these show that the packages do that work.

import { execFile } from 'node:child_process';
import { globSync } from 'node:fs';
import { join, relative } from 'node:path';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { ROOT, readRepositoryFile } from '../../support/repository/root.ts';
import { importsOf, readSources } from '../../support/repository/source-tree.ts';

it.each([
  ['node-vault', 'src/vault/http'],
  ['@aws-sdk/client-s3', 'src/storage/drivers/s3'],
  ['@google-cloud/storage', 'src/storage/drivers/gcs'],
  ['@azure/storage-blob', 'src/storage/drivers/azure'],
  ['croner', 'src/base/time'],
  ['convict', 'src/configuration/parse'],
  ['pino', 'src/base'],
])('loads %s in %s', (name, folder) => {
  // `typeof import(…)` is only a type, and loads nothing.
  const sources = [...readSources(folder).values()].map((text) => text.replaceAll('typeof import(', '('));
  const loaded = sources.flatMap(importsOf).filter(({ isTypeOnly }) => !isTypeOnly);
  expect(loaded.map(({ specifier }) => specifier)).toContain(name);
  expect(JSON.parse(readRepositoryFile('package.json')).dependencies).toHaveProperty([name]);
});

it('has each test file in exactly one vitest project', async () => {
  const vitest = join(ROOT, 'node_modules/vitest/vitest.mjs');
  const args = [vitest, 'list', '--filesOnly', '--json'];
  const { stdout } = await promisify(execFile)(process.execPath, args, { cwd: ROOT });
  const listed: readonly { readonly file: string }[] = JSON.parse(stdout);
  expect(listed.map(({ file }) => relative(ROOT, file)).sort()).toEqual(
    globSync('test/**/*.test.ts', { cwd: ROOT }).sort(),
  );
});
