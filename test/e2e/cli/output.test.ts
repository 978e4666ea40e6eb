// Tests what the real process does if it has a bug or cannot write its output.

import { spawn } from 'node:child_process';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { createCliFixture } from '../../support/fixtures/cli-fixture.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { PROGRAM, RunningProgram, runProgram } from '../../support/program/program.ts';

const TOKEN = 'hvs.CAESIJlWkQ0vN3xYzAbCdEfGhIjKlMnOp';

/** Runs a shell script in which `"$@"` is the program with these arguments. */
async function runInShell(script: string, args: readonly string[], cwd = '/') {
  const shell = spawn('bash', ['-c', script, 'bash', PROGRAM, ...args], { cwd });
  const { code, stderr } = await new RunningProgram(shell).ended;
  return { code, stderr };
}

it('prints the stack trace of an uncaught error, but no secrets', async () => {
  const preload = join(await scratchDirectory(), 'bug.cjs');
  await writeFile(
    preload,
    `process.once('beforeExit', function faultyFunction() {
      const details = { token: 'in-a-property', cause: new Error('in-the-cause') };
      throw Object.assign(new TypeError('cannot use ${TOKEN}'), details);
    });`,
  );
  const { code, stderr } = await runProgram(['version'], { NODE_OPTIONS: `--require ${preload}` });
  expect(code).toBe(70);
  expect(stderr).toMatch(
    /^vault-snapshotd: TypeError: cannot use \[secret\] \(internal\)\n {4}at \S*faultyFunction .*\n( {4}at .*\n)*fix: report this bug/,
  );
  expect(stderr).not.toMatch(/hvs\.|in-a-property|in-the-cause/);
});

it('fails if the disk for its output is full', async () => {
  const fixture = await createCliFixture();
  await fixture.put(0.1);
  expect(await runInShell('"$@" >/dev/full', ['list', '--config', fixture.config])).toEqual({
    code: 1,
    stderr: expect.stringMatching(
      /^vault-snapshotd: cannot write to stdout: no space left on device \(ENOSPC\) \(failed\)\n/,
    ),
  });
});

it('fails if only a part of its output fits', async () => {
  expect(await runInShell('ulimit -f 1; "$@" >output', ['help'], await scratchDirectory())).toEqual({
    code: 1,
    stderr: expect.stringContaining('cannot write to stdout: file too large (EFBIG)'),
  });
});

it('keeps the exit code of an error that it cannot print', async () => {
  expect((await runInShell('"$@" >/dev/full 2>&1', ['no-such-command'])).code).toBe(2);
});

it('succeeds if the reader of its output has exited', async () => {
  expect(await runInShell('exec > >(true); wait $!; "$@"', ['help'])).toEqual({ code: 0, stderr: '' });
});

describe('download -', () => {
  /** The archive is larger than the buffers of a pipe and of the spool. */
  async function downloadInShell(script: string) {
    const { home, config, put } = await createCliFixture();
    const archive = await put(0.1, { archive: { padStateTo: 3_000_000 } });
    const result = await runInShell(
      `set -o pipefail; ${script}`,
      ['download', '-', '--config', config],
      home,
    );
    return { ...result, archive, output: join(home, 'output') };
  }

  it.each([
    ['a file', '"$@" >output'],
    ['a slow reader', '"$@" | dd bs=64 of=output'],
  ])('writes exactly the archive to %s', async (_, script) => {
    const { code, stderr, archive, output } = await downloadInShell(script);
    expect(code, stderr).toBe(0);
    expect(archive.equals(await readFile(output))).toBe(true);
  });

  it.each([
    ['its reader has exited', 'exec > >(true); wait $!; "$@"', 74, 'EPIPE'],
    ['its reader exits early', '"$@" | head -c 1000000 >/dev/null', 74, 'EPIPE'],
    ['the disk is full', '"$@" >/dev/full', 74, 'ENOSPC'],
    [
      'only a part of the last chunk fits',
      'ulimit -f 4000; head -c 1200000 /dev/zero >output; "$@" >>output',
      74,
      'EFBIG',
    ],
    [
      'it is stopped while its reader hangs',
      'mkfifo pipe; "$@" >pipe & exec <pipe; head -c 1 >/dev/null; kill $!; wait $!',
      143,
      'stopped by SIGTERM',
    ],
  ])('fails if %s', async (_, script, expectedCode, reason) => {
    const { code, stderr } = await downloadInShell(script);
    expect({ code, stderr }).toEqual({ code: expectedCode, stderr: expect.stringContaining(reason) });
    expect(stderr).not.toContain('verified');
  });
});
