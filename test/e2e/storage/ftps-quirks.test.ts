// Tests how the FTPS driver deals with logins, and with servers that lack a feature or a permission. The
// server is pyftpdlib.

import { mkdir, readdir, readFile, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { inspect } from 'node:util';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { NEVER_ABORTED } from '../../../src/base/async/timeout.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { PASSWORD } from '../../support/servers/storage/file-servers.ts';
import {
  type FtpsServer,
  type PyftpdlibOptions,
  startPyftpdlib,
} from '../../support/servers/storage/ftps-servers.ts';
import { ftpsDestination } from '../../support/storage/file-server-contract.ts';
import type { DestinationOptions } from '../../support/storage/open-storage.ts';
import { contentOf, KEY, keysOf, PREFIX, put } from '../../support/storage/operations.ts';
import { storageForTest } from '../../support/storage/storage-for-test.ts';

function open(server: FtpsServer, block: object = {}, changes: Partial<DestinationOptions> = {}) {
  const destination = ftpsDestination(server);
  return storageForTest({ ...destination, ...changes, block: { ...destination.block, ...block } });
}

async function startForTest(options: PyftpdlibOptions): Promise<FtpsServer> {
  const server = await startPyftpdlib(options);
  onTestFinished(() => server.stop());
  return server;
}

/** Returns the error with which the operation fails, and checks that it does not contain the password. */
async function failureOf(operation: Promise<unknown>): Promise<unknown> {
  const error = await operation.then(() => undefined).catch((thrown: unknown) => thrown);
  expect(inspect(error, { depth: 20, showHidden: true })).not.toContain(PASSWORD);
  return error;
}

describe('an FTPS destination', () => {
  let server: FtpsServer;

  beforeAll(async () => {
    server = await startPyftpdlib();
  });

  afterAll(() => server.stop());

  it('creates files and directories that only the user can read', async () => {
    await put(open(server, { path: '/private' }), 'snap');
    const modeOf = async (path: string) => (await stat(join(server.files, 'private', path))).mode & 0o777;
    expect(await Promise.all(['', 'snapshots', KEY].map(modeOf))).toEqual([0o700, 0o700, 0o600]);
  });

  it.each([
    'relative/path',
    '-l',
    ' a "b" * ü',
  ])('stores and lists snapshots in the directory %j', async (path) => {
    const storage = open(server, { path });
    await put(storage, 'snap');
    expect(await keysOf(storage)).toEqual([KEY]);
    expect(await readFile(join(server.files, path, KEY), 'utf8')).toBe('snap');
  });

  it('rejects a certificate from an unknown CA', async () => {
    expect(await failureOf(keysOf(open(server, {}, { caCert: undefined })))).toMatchObject({
      message: expect.stringContaining('signed by an unknown CA'),
      advice: expect.stringContaining('"ca_cert"'),
    });
  });

  it.each<[string, object, object]>([
    [
      'a wrong password',
      { password: `not ${PASSWORD}` },
      {
        code: 'storage_login_failed',
        message: expect.stringContaining('login failed for user "backup": 530'),
      },
    ],
    [
      'implicit TLS on a port for explicit TLS',
      { tls: 'implicit' },
      { advice: expect.stringContaining('"tls" matches the port') },
    ],
  ])('reports %s', async (_, block, expected) => {
    expect(await failureOf(keysOf(open(server, block)))).toMatchObject(expected);
  });

  it('reports a password file with a command in its second line', async () => {
    const file = join(await scratchDirectory(), 'password');
    await writeFile(file, `${PASSWORD}\r\nMKD injected`, { mode: 0o600 });
    expect(await failureOf(keysOf(open(server, { password: { file } })))).toMatchObject({
      code: 'storage_misconfigured',
      message: expect.stringContaining('must be a single line'),
    });
  });

  it.each<[string, PyftpdlibOptions, string]>([
    ['a certificate for another host', { names: ['DNS:other.test'] }, 'for another host name'],
    ['no TLS', { unknownCommands: ['AUTH'] }, 'does not support TLS'],
    ['no TLS for data connections', { unknownCommands: ['PROT'] }, 'does not encrypt data connections'],
    ['an impostor on its data port', { hasImpostor: true }, 'signed by an unknown CA'],
    ['no passive mode', { unknownCommands: ['EPSV', 'PASV'] }, 'does not offer passive mode'],
  ])('sends no snapshot to a server with %s', async (_, options, message) => {
    const unsafe = await startForTest(options);
    expect(await failureOf(put(open(unsafe), 'snap'))).toMatchObject({
      message: expect.stringContaining(message),
    });
    const entries = await readdir(unsafe.files, { recursive: true, withFileTypes: true });
    expect(entries.filter((entry) => entry.isFile())).toEqual([]);
  });

  it('works with a server that only knows the basic commands', async () => {
    const storage = open(
      await startForTest({ unknownCommands: ['EPSV', 'FEAT', 'MLSD', 'OPTS', 'SITE CHMOD'] }),
    );
    const stored = await put(storage, 'snap');
    expect(await Array.fromAsync(storage.list(PREFIX, NEVER_ABORTED))).toEqual([stored]);
    expect(await contentOf(storage)).toEqual(Buffer.from('snap'));
  });

  it('does not mistake a missing permission for a missing file', async () => {
    const restricted = await startForTest({ permissions: 'el' });
    await mkdir(join(restricted.files, PREFIX));
    await writeFile(join(restricted.files, KEY), 'snap');
    const storage = open(restricted);
    await expect(contentOf(storage)).rejects.toMatchObject({ code: 'storage_denied' });
    await expect(storage.delete(KEY, NEVER_ABORTED)).rejects.toMatchObject({ code: 'storage_denied' });
  });
});
