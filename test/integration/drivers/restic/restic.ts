// This folder tests the driver for restic repositories, which runs either restic or rustic. This file has the
// helpers and the suites that the tests share.

import { execFile, spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { createServer as createSecureServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { type ObjectKey, objectKey } from '../../../../src/base/object-key.ts';
import type { Storage } from '../../../../src/core/storage/storage.ts';
import { Authority } from '../../../support/helpers/certificates.ts';
import { scratchDirectory, smallDisk } from '../../../support/helpers/scratch.ts';
import { onTestFinished } from '../../../support/helpers/test-end.ts';
import { until } from '../../../support/helpers/wait.ts';
import {
  makeRepository,
  REPOSITORY_PASSWORD,
  serveRepository,
} from '../../../support/servers/storage/restic.ts';
import type { EmptyDestination } from '../../../support/storage/contract.ts';
import { type DestinationOptions, openStorage } from '../../../support/storage/open-storage.ts';
import { contentOf, KEY, keysOf, put } from '../../../support/storage/operations.ts';

const exec = promisify(execFile);
export const MANIFEST = objectKey('snapshots/manifests/raft_snapshot-1700000000000000000.snap.json');

/** Returns the options of a restic destination. The driver keeps its private files in `directory`. */
export function resticAt(
  directory: string,
  block: DestinationOptions['block'],
  changes: Partial<DestinationOptions> = {},
): DestinationOptions {
  const defaults = { password: REPOSITORY_PASSWORD, host: 'snapshots' };
  return { kind: 'restic', block: { ...defaults, ...block }, stateDirectory: directory, ...changes };
}

/** Creates an empty repository in a temporary directory. */
export async function openRepository(block: DestinationOptions['block'] = {}): Promise<EmptyDestination> {
  const directory = await mkdtemp(join(tmpdir(), 'restic-'));
  const repository = join(directory, 'repository');
  await makeRepository(repository);
  return {
    destination: resticAt(directory, { ...block, repository }),
    cleanUp: () => rm(directory, { recursive: true }),
  };
}

/** Returns whether an object has this content. `toEqual` would be too slow for large buffers. */
async function hasContent(storage: Storage, key: ObjectKey, bytes: Buffer): Promise<boolean> {
  return (await contentOf(storage, key)).equals(bytes);
}

async function createEmptyRepository(): Promise<string> {
  const repository = join(await scratchDirectory(), 'repository');
  await makeRepository(repository);
  return repository;
}

/** Runs restic like another user of the same repository. */
async function runRestic(repository: string, ...args: readonly string[]): Promise<string> {
  const env = { PATH: process.env.PATH, RESTIC_PASSWORD: REPOSITORY_PASSWORD };
  return (await exec('restic', ['-r', repository, '--no-cache', ...args], { env })).stdout;
}

async function sizeOf(path: string): Promise<number> {
  return Number((await exec('du', ['-s', '--block-size=1', path])).stdout.split('\t')[0]);
}

/** Declares the tests of failures and their errors. `binary` is restic or rustic. */
export function describeFaults(name: string, binary: string): void {
  const program = basename(binary);
  const open = async (
    block: DestinationOptions['block'] = {},
    changes?: Partial<DestinationOptions>,
  ): Promise<Storage> => {
    const repository = block.repository ?? (await createEmptyRepository());
    return openStorage(resticAt(await scratchDirectory(), { binary, ...block, repository }, changes));
  };

  describe(`faults with ${name}`, () => {
    it.each<[string, DestinationOptions['block'], string, string, string]>([
      [
        'the program is missing',
        { binary: `no-${program}` },
        'storage_misconfigured',
        `no-${program}`,
        `install ${program}`,
      ],
      ['there is no repository', { repository: '/nowhere' }, 'storage_misconfigured', '', 'init"'],
      ['the password is wrong', { password: 'battery' }, 'storage_login_failed', '', '"password"'],
      [
        'the server is down',
        { repository: 'rest:http://127.0.0.1:1/' },
        'storage_unavailable',
        '127.0.0.1:1',
        'reachable',
      ],
    ])('shows a fix if %s', async (_, change, code, message, advice) => {
      const storage = await open(change);
      const error = {
        code,
        message: expect.stringContaining(message),
        advice: expect.stringContaining(advice),
      };
      await expect(put(storage, 'snap')).rejects.toMatchObject(error);
    });

    it('does not report a busy server as a missing repository', async () => {
      const server = createServer((_, response) => void response.writeHead(503).end()).listen(0, '127.0.0.1');
      onTestFinished(() => void server.close());
      await once(server, 'listening');
      const repository = `s3:http://127.0.0.1:${(server.address() as AddressInfo).port}/bucket/repository`;
      const environment = { AWS_ACCESS_KEY_ID: 'id', AWS_SECRET_ACCESS_KEY: 'key' };
      const error = await keysOf(await open({ repository, environment })).catch((thrown: unknown) => thrown);
      expect(error).toMatchObject({
        code: 'storage_unavailable',
        message: expect.stringContaining('503'),
        advice: expect.not.stringContaining('init'),
      });
    });

    it("stores nothing if the repository's disk is full", async () => {
      const repository = await smallDisk(2_000_000);
      await makeRepository(repository);
      const storage = await open({ repository });
      await expect(put(storage, randomBytes(5_000_000))).rejects.toMatchObject({ code: 'storage_no_space' });
      expect(await keysOf(storage)).toEqual([]);
    });

    it("stores nothing if this host's disk is full", async () => {
      const directory = await smallDisk(1_000_000);
      const storage = openStorage(resticAt(directory, { binary, repository: await createEmptyRepository() }));
      await expect(put(storage, randomBytes(2_000_000))).rejects.toMatchObject({
        code: 'spool_failed',
        advice: expect.stringContaining('spool_path'),
      });
      expect(await readdir(directory)).toEqual([]);
    });

    it('passes secrets only in the environment, and no Vault credentials', async () => {
      const directory = await scratchDirectory();
      const recordingBinary = join(directory, `noting-${program}`);
      const script = `#!/bin/sh\necho "$@" >>${directory}/arguments\nenv >>${directory}/environment\nexec ${binary} "$@"\n`;
      await writeFile(recordingBinary, script, { mode: 0o700 });
      const path = await createEmptyRepository();
      const server = await serveRepository(path, '--user', 'vault', '--pass', 'p@ss/word');
      onTestFinished(server.stop);
      const environment = { RESTIC_REST_USERNAME: 'vault', RESTIC_REST_PASSWORD: 'p@ss/word' };
      const env = { VAULT_TOKEN: 'hvs.1', BAO_TOKEN: 's.2', INFISICAL_TOKEN: 'st.3', MINE: 'passed on' };
      const settings = { repository: server.repository, binary: recordingBinary };
      const storage = await open({ ...settings, environment }, { env });
      await put(storage, 'snapshot');
      expect(await hasContent(storage, KEY, Buffer.from('snapshot'))).toBe(true);
      const wrongEnvironment = { ...environment, RESTIC_REST_PASSWORD: 'wrong/p@ss' };
      const error = await keysOf(await open({ ...settings, environment: wrongEnvironment })).catch(
        (thrown: unknown) => thrown,
      );
      // If a REST server rejects its credentials, rustic reports that there is no repository.
      expect(error).toMatchObject({
        code: program === 'rustic' ? 'storage_misconfigured' : 'storage_login_failed',
      });
      expect(String(error)).not.toMatch(/wrong(\/|%2F)p/);
      const [recordedArguments, recordedEnvironment] = await Promise.all(
        ['arguments', 'environment'].map((name) => readFile(join(directory, name), 'utf8')),
      );
      expect(recordedArguments).toMatch(/backup .*vault\.snap/);
      expect(recordedArguments).not.toMatch(/correct|horse|p@ss|p%40ss/);
      expect(recordedEnvironment).toContain(`PASSWORD=${REPOSITORY_PASSWORD}`);
      expect(recordedEnvironment).toContain('MINE=passed on');
      expect(recordedEnvironment).not.toMatch(/hvs\.1|s\.2|st\.3/);
    });

    it('trusts "ca_cert"', async () => {
      const authority = await Authority.create(await scratchDirectory());
      const files = await authority.issue('server', { usage: 'server', names: ['IP:127.0.0.1'] });
      const [cert, key] = await Promise.all([files.certFile, files.keyFile].map((path) => readFile(path)));
      const server = createSecureServer({ cert, key }, (_, response) => void response.writeHead(404).end());
      onTestFinished(() => void server.close());
      await once(server.listen(0, '127.0.0.1'), 'listening');
      const repository = `rest:https://127.0.0.1:${(server.address() as AddressInfo).port}/`;
      await expect(keysOf(await open({ repository }))).rejects.toMatchObject({
        code: 'storage_unavailable',
        advice: expect.stringContaining('"ca_cert"'),
      });
      const trusting = await open({ repository }, { caCert: authority.caFile });
      await expect(keysOf(trusting)).rejects.toMatchObject({ code: 'storage_misconfigured' });
    });

    it('deletes nothing in an append-only repository, but can replace an alias', async () => {
      const server = await serveRepository(await createEmptyRepository(), '--append-only');
      onTestFinished(server.stop);
      const storage = await open({ repository: server.repository });
      await put(storage, randomBytes(100_000));
      const alias = objectKey('snapshots/latest.snap');
      for (const text of ['old', 'new']) await put(storage, text, { key: alias, replaces: true });
      expect(await hasContent(storage, alias, Buffer.from('new'))).toBe(true);
      await expect(storage.delete(KEY, NEVER_ABORTED)).rejects.toMatchObject({ code: 'storage_locked' });
      expect(await keysOf(storage)).toEqual([alias, KEY]);
    });

    it('frees the space of deleted snapshots, but does not prune a shared repository', async () => {
      const repository = await createEmptyRepository();
      const storeAndPrune = async () => {
        const storage = await open({ repository });
        await put(storage, randomBytes(1_000_000));
        await storage.delete(KEY, NEVER_ABORTED);
        await storage.reclaim(NEVER_ABORTED);
        return await sizeOf(repository);
      };
      const before = await sizeOf(repository);
      const afterPrune = await storeAndPrune();
      // rustic deletes unused data a day later.
      if (program === 'restic') expect(afterPrune).toBeLessThan(before + 500_000);
      const theirs = join(await scratchDirectory(), 'theirs');
      await writeFile(theirs, 'their files');
      await runRestic(repository, 'backup', '--tag', 'key=snapshots/theirs.snap', theirs);
      expect(await keysOf(await open({ repository }))).toEqual([]);
      expect(await storeAndPrune()).toBeGreaterThan(afterPrune + 900_000);
      expect(await runRestic(repository, 'dump', 'latest', theirs)).toBe('their files');
    });

    /**
     * Creates a wrapper that runs `script` instead of the first backup, and returns its path. In the script,
     * `$real` is restic or rustic.
     */
    const wrapFirstBackup = async (script: string) => {
      const path = join(await scratchDirectory(), `odd-${program}`);
      const first = `case "$*" in *backup*) if mkdir ${path}.begun 2>/dev/null; then ${script}; exit; fi;; esac`;
      await writeFile(path, `#!/bin/sh\nreal=${binary}\n${first}\nexec $real "$@"\n`, { mode: 0o700 });
      return path;
    };

    it.each([
      ['before it starts', 'kill -9 $$'],
      ['during the upload', 'exec 4<&0; $real "$@" <&4 & sleep 0.3; kill -9 $!; wait $!'],
      ['after it has stored the snapshot', '$real "$@"; kill -9 $$'],
    ])('leaves nothing behind if the program is killed %s, and can retry', async (_, script) => {
      const storage = await open({ binary: await wrapFirstBackup(script) });
      const bytes = randomBytes(20_000_000);
      await expect(put(storage, bytes)).rejects.toMatchObject({ code: 'storage_unavailable' });
      expect(await keysOf(storage)).toEqual([]);
      await put(storage, bytes);
      expect(await hasContent(storage, KEY, bytes)).toBe(true);
      await storage.delete(KEY, NEVER_ABORTED);
      expect(await keysOf(storage)).toEqual([]);
    });

    it('keeps a manifest if replacing it with the same content fails', async () => {
      const repository = await createEmptyRepository();
      const manifest = { key: MANIFEST, role: 'manifest', replaces: true } as const;
      await put(await open({ repository }), '{}', manifest);
      const storage = await open({ repository, binary: await wrapFirstBackup('kill -9 $$') });
      await expect(put(storage, '{}', manifest)).rejects.toMatchObject({ code: 'storage_unavailable' });
      expect(await keysOf(storage, 'snapshots/manifests')).toEqual([MANIFEST]);
    });

    it('keeps the identical manifest of another process if its own upload fails', async () => {
      const repository = await createEmptyRepository();
      const tags = `--tag vault-snapshotd --tag key=${MANIFEST} --tag size=2`;
      const note = `--exclude content=${Buffer.from('{}').toString('base64url')}`;
      const script = `printf {} | RESTIC_REPOSITORY=${repository} RESTIC_PASSWORD='${REPOSITORY_PASSWORD}' restic backup --no-cache --stdin --stdin-filename vault.snap.json ${tags} ${note} >/dev/null; kill -9 $$`;
      const storage = await open({ repository, binary: await wrapFirstBackup(script) });
      const storing = put(storage, '{}', { key: MANIFEST, role: 'manifest' });
      await expect(storing).rejects.toMatchObject({ code: 'storage_unavailable' });
      expect(await keysOf(storage, 'snapshots/manifests')).toEqual([MANIFEST]);
    });

    it('ends the program if this process is killed', async () => {
      const server = await serveRepository(await createEmptyRepository(), '--bwlimit', '2M');
      onTestFinished(server.stop);
      const directory = await scratchDirectory();
      const script = `echo $$ >${directory}/pid; (sleep 2; kill -9 $PPID) & exec $real "$@"`;
      const block = { repository: server.repository, binary: await wrapFirstBackup(script) };
      await storeAndDie(resticAt(directory, block), randomBytes(60_000_000));
      const pid = (await readFile(join(directory, 'pid'), 'utf8')).trim();
      await until('the program to end', async () => {
        const state = await readFile(`/proc/${pid}/stat`, 'utf8').catch(() => ' Z ');
        return / Z /.test(state);
      });
      expect(await keysOf(await open({ repository: server.repository }))).toEqual([]);
    });

    it('never replaces a snapshot from a concurrent upload', async () => {
      const repository = await createEmptyRepository();
      const theirs = `snapshots/raft_snapshot-1700000000000000000.snap`;
      const tags = `--tag vault-snapshotd --tag key=${theirs} --tag size=6`;
      const script = `echo their | RESTIC_REPOSITORY=${repository} RESTIC_PASSWORD='${REPOSITORY_PASSWORD}' restic backup --no-cache --stdin --stdin-filename vault.snap ${tags} >/dev/null; $real "$@"`;
      const storage = await open({ repository, binary: await wrapFirstBackup(script) });
      await expect(put(storage, 'ours')).rejects.toMatchObject({ code: 'storage_exists' });
      expect(await hasContent(storage, KEY, Buffer.from('their\n'))).toBe(true);
    });
  });
}

/** Declares the tests of repository locks, which only restic has. */
export function describeLocks(name: string, binary: string): void {
  const open = async (block: DestinationOptions['block']) =>
    openStorage(resticAt(await scratchDirectory(), { binary, ...block }));

  describe(`locks of ${name}`, () => {
    /** Starts another restic, which keeps its lock until the returned function ends it. */
    const holdLock = async (repository: string, ...args: readonly string[]) => {
      const env = { PATH: process.env.PATH, RESTIC_PASSWORD: REPOSITORY_PASSWORD };
      const otherRestic = spawn('restic', ['-r', repository, '--no-cache', ...args], { env });
      onTestFinished(() => void otherRestic.kill('SIGKILL'));
      await until('the lock', async () => (await readdir(join(repository, 'locks'))).length > 0);
      return async (signal: NodeJS.Signals) => {
        otherRestic.kill(signal);
        await once(otherRestic, 'exit');
      };
    };

    it.each([
      ['a backup', ['backup', '--stdin']],
      ['a check with an exclusive lock', ['check']],
    ])('removes the stale lock of %s', async (_, args) => {
      const repository = await createEmptyRepository();
      const storage = await open({ repository });
      const stopOtherRestic = await holdLock(repository, ...args);
      await stopOtherRestic('SIGKILL');
      await put(storage, 'snapshot');
      await storage.delete(KEY, NEVER_ABORTED);
      expect(await keysOf(storage)).toEqual([]);
    });

    it('names the process that has locked the repository and continues after it has ended', async () => {
      const repository = await createEmptyRepository();
      const storage = await open({ repository });
      await put(storage, 'snapshot');
      const stopOtherRestic = await holdLock(repository, 'backup', '--stdin');
      await expect(storage.delete(KEY, NEVER_ABORTED)).rejects.toMatchObject({
        code: 'storage_unavailable',
        message: expect.stringMatching(/already locked by PID \d+ on /),
        advice: expect.stringContaining('restic list locks'),
      });
      await stopOtherRestic('SIGINT');
      await storage.delete(KEY, NEVER_ABORTED);
      expect(await keysOf(storage)).toEqual([]);
    });
  });
}

/** Stores an object in another process, and expects that the wrapper of restic kills that process. */
async function storeAndDie(destination: DestinationOptions, bytes: Buffer): Promise<void> {
  const args = [join(import.meta.dirname, '../../../support/storage/victim.ts'), KEY];
  const env = { ...process.env, VAULT_SNAPSHOTD_TEST_DESTINATION: JSON.stringify(destination) };
  const victim = spawn(process.execPath, args, { env, stdio: ['pipe', 'ignore', 'inherit'] });
  victim.stdin?.on('error', () => undefined).end(bytes);
  expect(await once(victim, 'exit')).toEqual([null, 'SIGKILL']);
}
