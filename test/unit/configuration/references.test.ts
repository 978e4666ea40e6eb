// Tests references to secrets on this host: files, systemd credentials and environment variables.

import { execFileSync } from 'node:child_process';
import { chmod, mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { beforeEach, expect, it } from 'vitest';
import { parseRecipients } from '../../../src/configuration/keys/recipients.ts';
import { credentialSecret, environmentSecret, fileSecret } from '../../../src/configuration/local-secrets.ts';
import { loadValid } from '../../support/configuration/load-files.ts';
import { openSecret } from '../../support/configuration/open-secret.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';

const SECRET_TEXT = 'hunter2';

let directory: string;
beforeEach(async () => {
  directory = await scratchDirectory();
});

async function writeSecretFile(text: string, mode = 0o600): Promise<string> {
  const path = join(directory, 'secret');
  await writeFile(path, text);
  await chmod(path, mode);
  return path;
}

it.each([
  { kind: 'file', name: () => join(directory, 'secret') },
  { kind: 'credential', name: () => 'secret' },
  { kind: 'env', name: () => 'MY_SECRET' },
])('reads the secret that a configuration refers to with "$kind"', async ({ kind, name }) => {
  await writeSecretFile(SECRET_TEXT);
  const settings = { token: { [kind]: name() }, local_storage: { path: '/srv/snapshots' } };
  const env = { CREDENTIALS_DIRECTORY: directory, MY_SECRET: SECRET_TEXT };
  const { values } = await loadValid({ 'snapshot.json': settings }, { env });
  expect((await values.token?.read())?.reveal()).toBe(SECRET_TEXT);
});

it.each([
  ['hunter2', 'hunter2'],
  ['hunter2\n', 'hunter2'],
  ['hunter2\r\n', 'hunter2'],
  ['hunter2\n\n', 'hunter2\n'],
  [' hunter2 ', ' hunter2 '],
])('reads the file %j as %j', async (text, expected) => {
  expect((await fileSecret(await writeSecretFile(text)).read()).reveal()).toBe(expected);
});

it('reads the file again on each use', async () => {
  const path = await writeSecretFile('old');
  const source = fileSecret(path);
  await source.read();
  await writeFile(path, 'new');
  expect((await source.read()).reveal()).toBe('new');
});

it('accepts a file that all users can read, because a backup matters more', async () => {
  expect((await fileSecret(await writeSecretFile(SECRET_TEXT, 0o604)).read()).reveal()).toBe(SECRET_TEXT);
});

it.each(['', '\n'])('rejects the empty file %j', async (text) => {
  const path = await writeSecretFile(text);
  await expect(fileSecret(path).read()).rejects.toMatchObject({
    code: 'secret_unavailable',
    message: `${path} is empty`,
  });
});

it('rejects a file that is too large for a secret', async () => {
  await expect(fileSecret(await writeSecretFile('x'.repeat(65_537))).read()).rejects.toMatchObject({
    code: 'secret_unavailable',
  });
});

it('reports why a file cannot be read', async () => {
  await expect(fileSecret(join(directory, 'none')).read()).rejects.toMatchObject({
    code: 'secret_unavailable',
    message: `${directory}/none: no such file or directory (ENOENT)`,
  });
  await mkdir(join(directory, 'folder'), { mode: 0o700 });
  await expect(fileSecret(join(directory, 'folder')).read()).rejects.toMatchObject({
    message: `${directory}/folder: not a regular file`,
  });
});

it('does not block on a named pipe', async () => {
  const path = join(directory, 'pipe');
  execFileSync('mkfifo', ['-m', '600', path]);
  await expect(fileSecret(path).read()).rejects.toMatchObject({
    message: `${path}: not a regular file`,
  });
});

it('reads a systemd credential, whatever its mode', async () => {
  await writeSecretFile('hunter2\n', 0o444);
  const source = credentialSecret('secret', { CREDENTIALS_DIRECTORY: directory });
  expect(source.origin).toBe('credential secret');
  expect((await source.read()).reveal()).toBe(SECRET_TEXT);
});

it.each([{}, { CREDENTIALS_DIRECTORY: '' }])('reports missing systemd credentials with %j', async (env) => {
  await expect(credentialSecret('secret', env).read()).rejects.toMatchObject({
    code: 'secret_unavailable',
    advice: expect.stringContaining('add LoadCredential=secret:/path/to/file to the systemd unit'),
  });
});

it('reads an environment variable and rejects a missing or empty one', async () => {
  expect((await environmentSecret('TOKEN', { TOKEN: SECRET_TEXT }).read()).reveal()).toBe(SECRET_TEXT);
  await expect(environmentSecret('TOKEN', {}).read()).rejects.toMatchObject({ code: 'secret_unavailable' });
  await expect(environmentSecret('constructor', {}).read()).rejects.toMatchObject({
    code: 'secret_unavailable',
  });
  await expect(environmentSecret('TOKEN', { TOKEN: '' }).read()).rejects.toMatchObject({
    code: 'secret_unavailable',
  });
});

it('reports a retryable error if the file with the public keys is missing', async () => {
  const recipients = parseRecipients({ file: join(directory, 'missing') }, openSecret);
  await expect(recipients?.read()).rejects.toMatchObject({ isRetryable: true });
});
