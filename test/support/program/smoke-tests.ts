import { execFile } from 'node:child_process';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { snapshotsIn } from '../fixtures/program-fixture.ts';
import { verifyArchiveBuffer } from '../fixtures/verify-archive-buffer.ts';
import { scratchDirectory } from '../helpers/scratch.ts';
import { removeVault, startVault } from '../servers/vault/vault.ts';
import { type AppRole, appRole } from '../servers/vault/vault-data.ts';
import type { VaultNode } from '../servers/vault/vault-node.ts';
import { blocksAt } from '../storage/open-storage.ts';

const run = promisify(execFile);

/** A packaged program that the smoke tests run. */
export interface ProgramUnderTest {
  /** The path of the executable. */
  readonly program: string;
  /** The value of PATH for the program. */
  readonly path: string;
  /** Whether it runs in an emulator for another architecture. */
  readonly isEmulated?: boolean;
}

/** Defines the tests that must pass for every kind of package and every version of Node. */
export function describeProgram(what: string, prepare: () => Promise<ProgramUnderTest>): void {
  describe(what, () => {
    let vault: VaultNode;
    let role: AppRole;
    let underTest: ProgramUnderTest;

    beforeAll(async () => {
      [underTest, vault] = await Promise.all([prepare(), startVault()]);
      role = await appRole(vault);
    });

    afterAll(() => vault && removeVault(vault));

    async function configure(destination: object) {
      const directory = await scratchDirectory();
      const config = join(directory, 'snapshot.json');
      const { roleId: role_id, secretId: secret_id } = role;
      await writeFile(
        config,
        JSON.stringify({
          addr: vault.address,
          role_id,
          secret_id,
          spool_path: join(directory, 'state'),
          ...destination,
        }),
        { mode: 0o600 },
      );
      const env = { PATH: underTest.path, HOME: directory };
      return async (...args: readonly string[]) =>
        (await run(underTest.program, [...args, '--config', config], { env })).stdout;
    }

    it('takes a snapshot and verifies it', async () => {
      const path = join(await scratchDirectory(), 'snapshots');
      const program = await configure({ local_storage: { path } });
      expect((await run(underTest.program, ['version'], { env: { PATH: underTest.path } })).stdout).toMatch(
        /^vault-snapshotd \d/,
      );
      expect((await run(underTest.program, ['help'], { env: { PATH: underTest.path } })).stdout).toContain(
        '--once',
      );
      expect(JSON.parse(await program('--once', '--json'))).toMatchObject({ rows: [{}], problems: [] });
      const [name = ''] = await snapshotsIn(path);
      expect(await program('verify', '--all')).toContain(name);
      const { sha256 } = await verifyArchiveBuffer(await readFile(join(path, name)));
      expect(
        (await run(underTest.program, ['verify', join(path, name)], { env: { PATH: underTest.path } }))
          .stdout,
      ).toContain(sha256);
      expect(await program('download', '-')).toBe(await readFile(join(path, name), 'utf8'));
    });

    it('includes the drivers for all kinds of destinations', async () => {
      const { kinds, blocks } = blocksAt('127.0.0.1:1');
      const program = await configure(blocks);
      const failed = (await program('check', '--json').catch((error: unknown) => error)) as {
        readonly stdout: string;
        readonly stderr: string;
      };
      expect(failed.stderr).toBe('');
      const { problems } = JSON.parse(failed.stdout) as {
        readonly problems: readonly { readonly subject: string; readonly code?: string }[];
      };
      // In an emulator, loading all SDKs can take so long that the simultaneous request to Vault times out.
      const relevant = problems.filter(({ code }) => !(underTest.isEmulated && code === 'vault_unreachable'));
      expect(relevant.map(({ subject, code }) => `${subject}: ${code}`).sort()).toEqual(
        kinds.map((kind) => `${kind}: storage_unavailable`).sort(),
      );
    });
  });
}
