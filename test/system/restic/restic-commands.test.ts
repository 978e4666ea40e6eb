// Tests the built program with a real restic repository as its only destination.

import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { createSigningKey, ProgramHost, stopDaemon } from '../../support/catalog/program-host.ts';
import { startFakeLeader } from '../../support/fixtures/cli-fixture.ts';
import { createProgramFixture } from '../../support/fixtures/program-fixture.ts';
import { STANDBY_RESPONSES } from '../../support/fixtures/vault-client-fixture.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { PROGRAM, runProgram } from '../../support/program/program.ts';
import { serverBinary, TESTED_SERVER } from '../../support/servers/install/binaries.ts';
import { makeRepository, REPOSITORY_PASSWORD } from '../../support/servers/storage/restic.ts';
import { appRole } from '../../support/servers/vault/vault-data.ts';
import { vaultForTest } from '../../support/servers/vault/vault-for-test.ts';

it('lists, verifies and restores snapshots in a restic repository', async () => {
  const vault = await vaultForTest();
  const fixture = await createProgramFixture(vault.address, await appRole(vault), {
    local_storage: undefined,
    retain: 1,
  });
  const repository = join(fixture.directory, 'repository');
  const keys = join(fixture.directory, 'keys');
  await makeRepository(repository);
  await writeFile(keys, vault.keys.join('\n'), { mode: 0o600 });
  await fixture.configure({
    restic_storage: { repository, password: REPOSITORY_PASSWORD },
    drill: { server: await serverBinary(TESTED_SERVER) },
  });
  const runCommand = async (...args: readonly string[]) => {
    const { code, stdout, stderr } = await runProgram([...args, '--json', '--config', fixture.config]);
    expect(code, stdout + stderr).toBe(0);
    return JSON.parse(stdout).rows as readonly Readonly<Record<string, unknown>>[];
  };
  await runCommand('--once');
  const [{ name } = {}] = await runCommand('--once');
  expect(await runCommand('list')).toMatchObject([{ name, state: 'verified', at: ['restic'] }]);
  expect(await runCommand('verify')).toMatchObject([{ name }]);
  expect(await runCommand('drill', '--keys', keys)).toMatchObject([{ name, at: 'restic' }]);
});

it('reports a failed "restic prune" until it has succeeded, and frees the space with "prune"', async () => {
  const directory = await scratchDirectory();
  const [repository, binary, fault, prunes] = ['repository', 'restic', 'fault', 'prunes'].map((name) =>
    join(directory, name),
  ) as [string, string, string, string];
  await makeRepository(repository);
  const script = `#!/bin/sh
case " $* " in *" prune "*)
  if [ -e ${fault} ]; then echo 'Fatal: out of memory' >&2; exit 1; fi
  echo pruned >>${prunes};;
esac
exec restic "$@"
`;
  await writeFile(binary, script, { mode: 0o700 });
  await writeFile(fault, '');
  const restic_storage = { repository, binary, password: REPOSITORY_PASSWORD };
  const vault = await vaultForTest();
  const host = await ProgramHost.create(vault, { restic_storage, retain: 1 });
  host.variables = { PATH: process.env.PATH ?? '' };
  const message = expect.stringMatching(/pruning the repository has failed: .*out of memory/);

  await host.takeSnapshot();
  expect(await host.run('--once')).toMatchObject({ code: 0, problems: [{ topic: 'retention', message }] });
  // The daemon has nothing to delete, but retries the step that has failed before its start.
  const daemon = host.startDaemon();
  await daemon.line(/cannot free the space of deleted snapshots/);
  expect((await host.run('status')).problems).toMatchObject([{ topic: 'retention', message }]);
  await stopDaemon(daemon);
  expect((await host.run('prune')).problems).toMatchObject([{ destination: 'restic', message }]);

  await rm(fault);
  // A host with a signing key cannot use the unsigned catalog, so it must not prune the repository.
  const otherHost = await ProgramHost.create(vault, {
    restic_storage,
    signing_key: await createSigningKey(),
  });
  otherHost.variables = host.variables;
  expect((await otherHost.run('prune')).problems).toMatchObject([
    { message: expect.stringContaining('cannot use the catalog') },
  ]);
  expect(existsSync(prunes)).toBe(false);

  expect((await host.run('prune')).code).toBe(0);
  expect(await readFile(prunes, 'utf8')).toBe('pruned\n');
  host.startDaemon();
  await host.untilStatus('no problems', ({ rows, problems }) => rows.length > 0 && problems.length === 0);
});

it('reads a restic repository as a user without a name, as in many containers', async () => {
  const directory = await scratchDirectory();
  const repository = join(directory, 'repository');
  const config = join(directory, 'snapshot.json');
  await makeRepository(repository);
  const destination = { repository, password: REPOSITORY_PASSWORD };
  await writeFile(config, JSON.stringify({ spool_path: directory, restic_storage: destination }));
  const exec = promisify(execFile);
  await exec('chown', ['-R', '54321', directory]);
  const listCommand = [PROGRAM, 'list', '--json', '--config', config];
  const { stdout } = await exec('setpriv', ['--reuid=54321', '--clear-groups', ...listCommand]);
  expect(JSON.parse(stdout)).toMatchObject({ rows: [], problems: [] });
});

it('reports a wrong password on a standby', async () => {
  const repository = join(await scratchDirectory(), 'repository');
  await makeRepository(repository);
  const { address: addr } = await startFakeLeader(STANDBY_RESPONSES);
  const restic_storage = { repository, password: 'battery' };
  const vault = await vaultForTest();
  const host = await ProgramHost.create(vault, { addr, restic_storage });
  const daemon = host.startDaemon();

  const status = await host.untilStatus('a problem', ({ problems }) => problems.length > 0);

  expect(status).toMatchObject({ code: 77, problems: [{ topic: 'access', code: 'storage_login_failed' }] });
  await stopDaemon(daemon);
});
