// Tests the two ways to give the latest snapshot a fixed name: an alias, and a static name.

import { join } from 'node:path';
import { expect, it } from 'vitest';
import { runCommand } from '../../support/fixtures/cli-fixture.ts';
import { createProgramFixture, sharedVault } from '../../support/fixtures/program-fixture.ts';
import { sha256Hex } from '../../support/helpers/sha256.ts';
import { bytesAt, configurationOf, localDestination, namesAt } from '../../support/program/destinations.ts';
import { runInProcess } from '../../support/program/in-process.ts';
import { newDestination, STORE_NAMES, unfinishedUploads } from '../../support/program/storage-servers.ts';

/** A snapshot of this size is uploaded in two parts. */
const SNAPSHOT_BYTES = 10_000_000;

const { vault, role } = await sharedVault(SNAPSHOT_BYTES);

it('keeps the latest snapshot under an alias, which S3, GCS and Azure copy themselves', async () => {
  const fixture = await createProgramFixture(vault.address, role);
  const remotes = await Promise.all(STORE_NAMES.map((name) => newDestination(name)));
  const destinations = [localDestination('disk', join(fixture.directory, 'disk')), ...remotes];
  const aliases = Object.fromEntries(
    destinations.map(({ name }) => [name, { latest_alias: 'latestbackup' }]),
  );
  await fixture.configure({ ...configurationOf(destinations, aliases), retain: 1 });
  for (const runs of [1, 2]) {
    await vault.write('filling/value', { value: runs });
    const { code, stdout, stderr } = await runInProcess(['--once', '--json', '--config', fixture.config]);
    expect(code, stderr).toBe(0);
    const [{ name }] = JSON.parse(stdout).rows;
    const archive = await bytesAt(destinations[0]!, name);
    for (const destination of destinations) {
      expect((await namesAt(destination)).snapshots, destination.name).toEqual(['latestbackup.snap', name]);
      expect(sha256Hex(await bytesAt(destination, 'latestbackup.snap')), destination.name).toBe(
        sha256Hex(archive),
      );
    }
    // Each run has uploaded the snapshot only once, so the service has made the alias by copying it.
    for (const { name, proxy } of remotes)
      expect(proxy.uploadedBytes / archive.length, `${name}: ${stderr}`).toBeCloseTo(runs, 1);
  }
});

it('uploads the alias if the service refuses to copy', async () => {
  const fixture = await createProgramFixture(vault.address, role);
  const destination = await newDestination('s3');
  const unsupported = { status: 501, body: '<Error><Code>NotImplemented</Code></Error>' };
  destination.proxy.interfere = (request) => (request?.isCopy ? unsupported : undefined);
  await fixture.configure({
    local_storage: undefined,
    ...configurationOf([destination], { s3: { latest_alias: 'latest' } }),
  });

  const { code, stdout, stderr } = await runInProcess(['--once', '--json', '--config', fixture.config]);

  expect(code, stderr).toBe(0);
  expect(stderr).toContain('uploading it again for the alias');
  const [{ name }] = JSON.parse(stdout).rows;
  expect(sha256Hex(await bytesAt(destination, 'latest.snap'))).toBe(
    sha256Hex(await bytesAt(destination, name)),
  );
  expect(await unfinishedUploads(destination)).toEqual([]);
});

it('keeps only the latest snapshot in a bucket with a static name', async () => {
  const bucket = await newDestination('s3');
  const settings = configurationOf([bucket], { s3: { s3_static_snapshot_name: 'vault' } });
  const fixture = await createProgramFixture(vault.address, role, settings);
  const checksums = new Set<string>();
  for (const value of ['first', 'second']) {
    await vault.write('filling/value', { value });
    const { code, stderr } = await runCommand(['--once', '--config', fixture.config]);
    expect(code, stderr).toBe(0);
    expect((await namesAt(bucket)).snapshots).toEqual(['vault.snap']);
    checksums.add(sha256Hex(await bytesAt(bucket, 'vault.snap')));
  }
  expect(checksums.size).toBe(2);
});
