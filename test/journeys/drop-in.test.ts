// Tests that the daemon works with the configuration and the snapshots of the Lucretius agent, the snapshot
// tool that it replaces.

import { mkdir, readFile, stat, utimes, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { DAY_MS } from '../../src/base/units.ts';
import { expectCompleteSnapshots, sharedVault, snapshotsIn } from '../support/fixtures/program-fixture.ts';
import { scratchDirectory } from '../support/helpers/scratch.ts';
import { startProgram } from '../support/program/program.ts';

/** systemd sets this variable if the output of a service goes to the journal. */
const JOURNAL_ENV = { JOURNAL_STREAM: '8:12345' };
const CREATED = /Successfully created local snapshot to (\S+)/;

const { vault, role } = await sharedVault();

/** Creates a host with a configuration of the Lucretius agent, and with these files as its snapshots. */
async function createLucretiusHost(
  files: readonly string[],
  settings: Readonly<Record<string, unknown>> = {},
) {
  const directory = await scratchDirectory();
  const destination = join(directory, 'backups');
  const state = join(directory, 'state');
  const config = join(directory, 'snapshot.json');
  await mkdir(destination);
  for (const name of files)
    await writeFile(join(destination, name), `of the Lucretius agent: ${name}`, { mode: 0o644 });
  const configuration = {
    addr: vault.address,
    retain: 3,
    frequency: '3600s',
    role_id: role.roleId,
    secret_id: role.secretId,
    aws_storage: {
      access_key_id: '',
      secret_access_key: '',
      s3_region: '',
      s3_bucket: '',
      s3_key_prefix: '',
    },
    local_storage: { path: destination },
    google_storage: { bucket: '' },
    azure_storage: { account_name: '', account_key: '', container_name: '' },
    ...settings,
  };
  await writeFile(config, JSON.stringify(configuration, undefined, 4), { mode: 0o600 });
  return { destination, config, env: { STATE_DIRECTORY: state } };
}

function nameSecondsAgo(secondsAgo: number): string {
  return `raft_snapshot-${Date.now() - secondsAgo * 1000}123456.snap`;
}

describe('a daemon that replaces the Lucretius agent', () => {
  it("takes a snapshot immediately and applies retention to the agent's snapshots", async () => {
    const [old, older, oldest] = [nameSecondsAgo(60), nameSecondsAgo(3660), nameSecondsAgo(7260)];
    // With an hourly schedule, a second snapshot could become due during the test.
    const frequency = `${(365 * DAY_MS) / 1000}s`;
    const { destination, config, env } = await createLucretiusHost([old, older, oldest], { frequency });
    // Copied files have other modification times, so retention must use the time in the name.
    for (const [index, name] of [oldest, older, old].entries()) {
      const copiedAt = new Date(Date.now() - (index + 1) * DAY_MS);
      await utimes(join(destination, name), copiedAt, copiedAt);
    }
    const daemon = startProgram([config], env);
    const [, location = ''] = CREATED.exec(await daemon.line(CREATED)) ?? [];
    await daemon.line(/run done/);
    expect(location).toMatch(/\/raft_snapshot-\d{19}\.snap$/);
    const fresh = location.slice(destination.length + 1);
    await expect.poll(() => snapshotsIn(destination)).toEqual([older, old, fresh]);
    expect(await readFile(join(destination, old), 'utf8')).toBe(`of the Lucretius agent: ${old}`);
    expect((await stat(location)).mode & 0o777).toBe(0o600);
    daemon.signal('SIGTERM');
    expect((await daemon.ended).code).toBe(0);
  });

  it('logs the same messages, with journal priorities', async () => {
    const { destination, config, env } = await createLucretiusHost([], { frequency: '2s' });
    const daemon = startProgram([config], { ...env, ...JOURNAL_ENV });
    expect(await daemon.line(CREATED)).toMatch(/^<6>Successfully created local snapshot to \//);
    await daemon.line(/run done/);
    await expectCompleteSnapshots(destination);
    await vault.seal();
    // A run might have started just before Vault was sealed.
    await daemon.line(/^<3>Unable to determine leader instance: /);
    await vault.unseal();
    daemon.signal('SIGTERM');
    expect((await daemon.ended).code).toBe(0);
    expect(daemon.lines.filter((line) => !/^<[3467]>/.test(line))).toEqual([]);
  });
});
