// Tests that `check` names the destinations that cannot refuse to overwrite a file, and only those.

import { chown, mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { createProgramFixture, sharedVault } from '../../support/fixtures/program-fixture.ts';
import { NOBODY } from '../../support/helpers/child.ts';
import { configurationOf } from '../../support/program/destinations.ts';
import { runProgram } from '../../support/program/program.ts';
import { newDestination, STORE_NAMES } from '../../support/program/storage-servers.ts';
import {
  PASSWORD,
  startOpenSsh,
  startRclone,
  startRcloneS3,
} from '../../support/servers/storage/file-servers.ts';
import { startVsftpd } from '../../support/servers/storage/ftps-servers.ts';
import { makeRepository, REPOSITORY_PASSWORD } from '../../support/servers/storage/restic.ts';
import { bucketSettings } from '../../support/servers/storage/s3-server.ts';
import { ftpsDestination, sftpDestination } from '../../support/storage/file-server-contract.ts';

const { vault, role } = await sharedVault();

/** Waits for a server to start, and stops it when the current test ends. */
async function stoppedAtEnd<Server extends { stop(): Promise<void> }>(
  starting: Promise<Server>,
): Promise<Server> {
  const server = await starting;
  onTestFinished(() => server.stop());
  return server;
}

/** Runs `check`, which must succeed, and returns the destinations that have the note. */
async function findOverwritable(config: string): Promise<readonly string[]> {
  const { code, stdout, stderr } = await runProgram(['check', '--json', '--config', config]);
  expect(code, stdout + stderr).toBe(0);
  const rows: readonly { check: string; proof?: string; result: string }[] = JSON.parse(stdout).rows;
  const unproved = rows.filter(({ proof, result }) => proof === 'overwrite' && result !== 'ok');
  for (const row of unproved) expect(row.result, stdout).toBe('note');
  expect(stdout.match(/cannot refuse to overwrite/g) ?? []).toHaveLength(unproved.length);
  return unproved.map(({ check }) => check).toSorted();
}

it('has no note for a directory, OpenSSH, and buckets with conditional writes', async () => {
  const openSsh = await stoppedAtEnd(startOpenSsh());
  const buckets = await Promise.all(STORE_NAMES.map((name) => newDestination(name)));
  const settings = { ...configurationOf(buckets), sftp_storage: sftpDestination(openSsh).block };
  const { config } = await createProgramFixture(vault.address, role, settings);
  expect(await findOverwritable(config)).toEqual([]);
});

it('has a note for FTPS, restic, and S3 and SFTP servers that overwrite files', async () => {
  const ftps = await stoppedAtEnd(startVsftpd());
  const sftp = await stoppedAtEnd(startRclone());
  const s3 = await stoppedAtEnd(startRcloneS3());
  const fixture = await createProgramFixture(vault.address, role);
  const repository = join(fixture.directory, 'repository');
  await makeRepository(repository);
  await mkdir(join(s3.files, 'bucket'));
  await chown(join(s3.files, 'bucket'), NOBODY, NOBODY);
  const login = { endpoint: `http://127.0.0.1:${s3.port}`, accessKeyId: s3.user, secretAccessKey: PASSWORD };
  await fixture.configure({
    aws_storage: bucketSettings(login, 'bucket'),
    sftp_storage: sftpDestination(sftp).block,
    ftps_storage: { ...ftpsDestination(ftps).block, ca_cert: ftps.caFile },
    restic_storage: { repository, password: REPOSITORY_PASSWORD },
  });
  expect(await findOverwritable(fixture.config)).toEqual(['aws', 'ftps', 'restic', 'sftp']);
});

it("has the same notes if root checks another user's configuration", async () => {
  const ftps = await stoppedAtEnd(startVsftpd());
  const sftp = await stoppedAtEnd(startRclone());
  const { directory, config } = await createProgramFixture(vault.address, role, {
    sftp_storage: sftpDestination(sftp).block,
    ftps_storage: { ...ftpsDestination(ftps).block, ca_cert: ftps.caFile },
  });
  for (const path of [directory, config]) await chown(path, NOBODY, NOBODY);
  expect(await findOverwritable(config)).toEqual(['ftps', 'sftp']);
});
