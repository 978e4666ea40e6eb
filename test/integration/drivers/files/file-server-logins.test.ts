// Tests the logins and host keys of the SFTP driver, with rclone as the server.

import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { inspect } from 'node:util';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';
import {
  makeSshKey,
  PASSWORD,
  type SftpServer,
  startRclone,
} from '../../../support/servers/storage/file-servers.ts';
import { sftpDestination } from '../../../support/storage/file-server-contract.ts';
import type { DestinationOptions } from '../../../support/storage/open-storage.ts';
import { KEY } from '../../../support/storage/operations.ts';
import { storageForTest } from '../../../support/storage/storage-for-test.ts';

/** Logs in by requesting a missing object. Returns the error, or undefined if the login succeeds. */
async function tryLogin(destination: DestinationOptions): Promise<unknown> {
  const storage = storageForTest(destination);
  return await storage.stat(KEY, NEVER_ABORTED).catch((error: unknown) => {
    expect(inspect(error, { depth: 20, showHidden: true })).not.toContain(PASSWORD);
    return error;
  });
}

describe('an SFTP login', () => {
  let server: SftpServer;
  let destination: DestinationOptions;

  beforeAll(async () => {
    server = await startRclone();
    destination = sftpDestination(server);
  });

  afterAll(() => server.stop());

  const destinationWith = (block: object): DestinationOptions => ({
    ...destination,
    block: { ...destination.block, ...block },
  });
  const createOtherKey = async () => await makeSshKey(join(await scratchDirectory(), 'other'));
  const createKeyFile = async (text: string) => {
    const path = join(await scratchDirectory(), 'key');
    await writeFile(path, text, { mode: 0o600 });
    return path;
  };

  it('works with a password, with a key, and with any host key of the server', async () => {
    const [ed25519, rsa] = server.hostKeys;
    const { publicKey } = await createOtherKey();
    for (const block of [
      {},
      { private_key: undefined, password: PASSWORD },
      { private_key: server.lockedKey, password: PASSWORD },
      { host_key: rsa },
      { host_key: [publicKey, ed25519] },
    ])
      expect({ block, error: await tryLogin(destinationWith(block)) }).toEqual({ block, error: undefined });
  });

  it('shows the host key to copy into the configuration', async () => {
    expect(await tryLogin(destinationWith({ host_key: undefined }))).toMatchObject({
      code: 'storage_misconfigured',
      message: expect.stringContaining(server.hostKeys[0]),
    });
  });

  it.each<[string, () => Promise<object>, object]>([
    [
      'a wrong host key',
      async () => ({ host_key: (await createOtherKey()).publicKey }),
      { code: 'storage_misconfigured', advice: expect.stringContaining('impersonating the server') },
    ],
    [
      'a wrong password',
      async () => ({ private_key: undefined, password: 'wrong' }),
      { code: 'storage_login_failed' },
    ],
    [
      'an unknown key',
      async () => ({
        private_key: await createKeyFile(await readFile((await createOtherKey()).file, 'utf8')),
      }),
      { code: 'storage_login_failed', advice: expect.stringContaining('authorized_keys') },
    ],
    [
      'a key without its passphrase',
      async () => ({ private_key: server.lockedKey }),
      { code: 'storage_misconfigured' },
    ],
    [
      'a file without a key',
      async () => ({ private_key: await createKeyFile('nonsense') }),
      { code: 'storage_misconfigured' },
    ],
  ])('reports %s', async (_, block, expected) => {
    expect(await tryLogin(destinationWith(await block()))).toMatchObject(expected);
  });
});
