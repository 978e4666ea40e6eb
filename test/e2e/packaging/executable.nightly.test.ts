// Tests that the single executable cannot be made to load other code, unlike a plain `node`, and that an
// operator can choose the Node in it.

import { execFile } from 'node:child_process';
import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it } from 'vitest';
import { INSTALLED_NODE, loadOwnNode } from '../../../scripts/package/embedded-node.ts';
import { makeExecutable } from '../../../scripts/package/executable.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { ROOT } from '../../support/repository/root.ts';
import { CONDA_NODE, serverBinary } from '../../support/servers/install/binaries.ts';
import { nodeBinary } from '../../support/servers/install/node-versions.ts';

const run = promisify(execFile);

it('runs no other code, whatever its variables and arguments are', async () => {
  const directory = await scratchDirectory();
  const program = join(directory, 'program');
  const foreignScript = join(directory, 'other.cjs');
  await writeFile(join(directory, 'start.cjs'), 'console.log("ours")');
  await writeFile(foreignScript, 'console.log("theirs")');
  await makeExecutable(program, INSTALLED_NODE, join(directory, 'start.cjs'));
  // If OpenSSL read this configuration, it would try to load a library, and fail because that does not exist.
  const opensslConfig =
    'nodejs_conf = a\n[a]\nproviders = b\n[b]\nother = c\n[c]\nmodule = /other.so\nactivate = 1\n';
  await writeFile(join(directory, 'openssl'), opensslConfig);
  const env = { NODE_OPTIONS: `--require=${foreignScript}`, OPENSSL_CONF: join(directory, 'openssl') };
  for (const args of [
    [],
    [`--require=${foreignScript}`],
    [`--node-options=--require=${foreignScript}`],
    ['--eval', '0'],
  ])
    expect((await run(program, args, { env })).stdout).toBe('ours\n');
});

describe('--node', () => {
  const directoryOf = (binary: string) => dirname(dirname(binary));

  async function expectRefusal(args: readonly string[], message: string): Promise<void> {
    const { code, stderr } = await run(process.execPath, args, { cwd: ROOT }).catch((error) => error);
    expect(stderr.split('\n')).toEqual([expect.stringContaining(message), '']);
    expect(code).toBe(1);
  }

  it("embeds the operator's Node, which also ignores NODE_OPTIONS", async () => {
    const directory = await scratchDirectory();
    const [program, script] = [join(directory, 'program'), join(directory, 'start.cjs')];
    await writeFile(script, 'console.log(process.version)');

    await makeExecutable(program, await loadOwnNode(directoryOf(await nodeBinary('26.10.0'))), script);

    const env = { NODE_OPTIONS: '--require=/nonexistent' };
    expect(await run(program, { env })).toEqual({ stdout: 'v26.10.0\n', stderr: '' });
  });

  it.each(['scripts/binary.ts', 'scripts/package.ts'])('refuses an old Node in %s', async (script) => {
    const directory = directoryOf(await nodeBinary('22.18.0'));
    await expectRefusal([script, '--node', directory], 'Node 22.18.0 is too old. Unpack Node');
  });

  it("refuses conda-forge's Node, which is only a launcher for a shared library", async () => {
    const directory = directoryOf(await serverBinary(CONDA_NODE));
    await expectRefusal(['scripts/binary.ts', '--node', directory], 'keeps parts in shared libraries');
  });

  it('refuses a Node for another architecture', async () => {
    const directory = await scratchDirectory();
    const header = (await readFile(process.execPath)).subarray(0, 64);
    const riscV = 243;
    header.writeUInt16LE(riscV, 18);
    await mkdir(join(directory, 'bin'));
    await writeFile(join(directory, 'bin/node'), header, { mode: 0o755 });
    await expectRefusal(
      ['scripts/binary.ts', '--node', directory],
      `not a program for linux-${process.arch}`,
    );
  });

  it('refuses a directory without Node', async () => {
    await expectRefusal(['scripts/binary.ts', '--node', await scratchDirectory()], 'bin/node does not exist');
  });

  it('refuses to build packages for both architectures', async () => {
    const args = ['scripts/package.ts', 'x64', 'arm64', '--node', INSTALLED_NODE.directory];
    await expectRefusal(args, "--node only builds for this host's architecture");
  });
});
