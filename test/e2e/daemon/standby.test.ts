// A standby can become the leader at any time. These tests check that it reports what would then keep it from
// storing snapshots.

import { createPublicKey } from 'node:crypto';
import { readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { formatPublicKey } from '../../../src/core/snapshot/signature.ts';
import { createSigningKey, ProgramHost, stopDaemon } from '../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import { startFakeLeader } from '../../support/fixtures/cli-fixture.ts';
import { type Settings, sharedVault } from '../../support/fixtures/program-fixture.ts';
import { STANDBY_RESPONSES } from '../../support/fixtures/vault-client-fixture.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { startRclone } from '../../support/servers/storage/file-servers.ts';
import { startPyftpdlib } from '../../support/servers/storage/ftps-servers.ts';
import { ftpsDestination, sftpDestination } from '../../support/storage/file-server-contract.ts';

const { vault } = await sharedVault();

async function sftpSettings(): Promise<Settings> {
  const server = await startRclone();
  onTestFinished(() => server.stop());
  return { sftp_storage: { ...sftpDestination(server).block, private_key: undefined, password: 'wrong' } };
}

async function ftpsSettings(): Promise<Settings> {
  const server = await startPyftpdlib();
  onTestFinished(() => server.stop());
  return { ftps_storage: { ...ftpsDestination(server).block, ca_cert: server.caFile, password: 'wrong' } };
}

async function missingPasswordSettings(): Promise<Settings> {
  const password = { file: join(await scratchDirectory(), 'missing') };
  return { ftps_storage: { host: '127.0.0.1:1', user: 'backup', path: '/', password } };
}

/** With `public_key`, a listing does not need the signing key, so nothing else would notice that it is gone. */
async function missingSigningKeySettings(): Promise<Settings> {
  const signing_key = await createSigningKey();
  const public_key = formatPublicKey(createPublicKey(await readFile(signing_key.file)));
  await rm(signing_key.file);
  return { ...(await SnapshotDirectory.create()).settings(), signing_key, public_key };
}

async function missingRecipientsSettings(): Promise<Settings> {
  const encrypt = { file: join(await scratchDirectory(), 'missing') };
  return { ...(await SnapshotDirectory.create()).settings(), encrypt };
}

async function unusableDirectorySettings(): Promise<Settings> {
  const path = join(await scratchDirectory(), 'file');
  await writeFile(path, '');
  return { local_storage: { path } };
}

it.each([
  ['a wrong password for SFTP', sftpSettings, 'storage_login_failed'],
  ['a wrong password for FTPS', ftpsSettings, 'storage_login_failed'],
  ['a missing password file', missingPasswordSettings, 'secret_unavailable'],
  ['a missing signing key', missingSigningKeySettings, 'secret_unavailable'],
  ['a missing file with the keys for "encrypt"', missingRecipientsSettings, 'secret_unavailable'],
  ['a local "path" that is no directory', unusableDirectorySettings, 'storage_misconfigured'],
])('reports %s', async (_, createSettings, code) => {
  const { address: addr } = await startFakeLeader(STANDBY_RESPONSES);
  const host = await ProgramHost.create(vault, { ...(await createSettings()), addr }, 'vault-2');
  const daemon = host.startDaemon();

  const status = await host.untilStatus('a problem', ({ problems }) => problems.length > 0);

  expect(status.problems).toMatchObject([
    { topic: 'access', code, message: expect.stringMatching(/^vault-2 cannot .* if it becomes the leader/) },
  ]);
  expect(status.code).not.toBe(0);
  await stopDaemon(daemon);
});
