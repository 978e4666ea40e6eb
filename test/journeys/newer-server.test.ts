import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import {
  createProgramFixture,
  expectOnlySnapshots,
  sharedVault,
} from '../support/fixtures/program-fixture.ts';
import { createRecoveryFixture } from '../support/fixtures/recovery-fixture.ts';
import { runInProcess } from '../support/program/in-process.ts';
import { startProgram } from '../support/program/program.ts';
import { NEW_FILE_AND_DATABASE, newerServers } from '../support/recovery/newer-server.ts';

const { vault, role } = await sharedVault();
const UNKNOWN = 'unknown format in state.bin, plugins.bin';

describe('a snapshot from a newer server', () => {
  it('is stored by the program, which says once that its contents were not checked', async () => {
    const { address } = await newerServers(vault, NEW_FILE_AND_DATABASE)(vault.address);
    const fixture = await createProgramFixture(address, role);
    const call = async (command: string) => {
      const { code, stdout, stderr } = await runInProcess([command, '--json', '--config', fixture.config]);
      expect(code, `${stdout}${stderr}`).toBe(0);
      return JSON.parse(stdout);
    };
    const message = `checksums verified, but contents not checked: ${UNKNOWN}`;

    const daemon = startProgram(['--config', fixture.config]);
    await daemon.line(/run done/);
    expect(await call('snapshot')).toMatchObject({ rows: [{ contents: 'not checked' }], problems: [] });

    await daemon.line(/run done/);
    await expectOnlySnapshots(fixture, 2);
    expect(daemon.lines.filter((line) => line.includes(message))).toHaveLength(1);
    const summary = expect.arrayContaining([`latest snapshot: ${message}`]);
    expect(await call('status')).toMatchObject({ summary, problems: [] });
    const row = { state: 'verified', contents: 'not checked' };
    expect(await call('list')).toMatchObject({ summary, rows: [row, row], problems: [] });
    expect(await call('verify')).toMatchObject({
      rows: [{ result: 'intact', contents: `not checked: ${UNKNOWN}` }],
    });
  });

  it('is refused with one line by the commands that would read its records', async () => {
    const { address } = await newerServers(vault, NEW_FILE_AND_DATABASE)(vault.address);
    await vault.write('sys/mounts/app', { type: 'kv' });
    const fixture = await createRecoveryFixture(vault, {}, { addr: address });
    const name = await fixture.take();

    const keys = join(fixture.directory, 'keys');
    for (const args of [
      ['diff', name],
      ['recover', 'app/secret', '--dry-run'],
      ['verify', '--keys', keys],
    ]) {
      const { code, problems } = await fixture.call([...args, '--json', '--config', fixture.config]);
      expect({ code, problems }).toMatchObject({
        code: 1,
        problems: [
          {
            message: expect.stringContaining(`${name}: cannot be read without a server: ${UNKNOWN}`),
            fix: 'update vault-snapshotd, or read it with "vault-snapshotd shell"',
          },
        ],
      });
    }
  });
});
