// Vitest runs this file once per run, in its main process. The workers inherit the variables that it sets.

import { rmSync } from 'node:fs';
import { chmod, mkdtemp } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { hideCallersVariables } from './environment.ts';
import { offerSharedServers } from './servers/shared-servers.ts';

/** Prepares a run, and returns the function that stops its servers. */
export async function setup(): Promise<() => Promise<void>> {
  hideCallersVariables();
  process.env.TMPDIR = await createTemporaryDirectory();
  // Without this, each child process that imports from src/ would strip the types of all those files again.
  process.env.NODE_COMPILE_CACHE = `${process.env.TMPDIR}/compile-cache`;
  // The modules are loaded on demand, so that a run without storage servers does not load the cloud SDKs.
  const sharedServers = await offerSharedServers({
    seaweedfs: async () => (await import('./servers/storage/seaweedfs.ts')).startSeaweedfs(),
    'seaweedfs-without-signatures': async () =>
      (await import('./servers/storage/seaweedfs.ts')).startSeaweedfs({ checksSignatures: false }),
    azurite: async () => (await import('./servers/storage/azurite.ts')).startAzurite(),
    'fake-gcs': async () => (await import('./servers/storage/fake-gcs.ts')).startFakeGcs(),
  });
  return sharedServers.stop;
}

/**
 * Creates the directory that replaces /tmp for this run, so that no test meets the files of another run. Its
 * name is short, because the path of a Unix socket has at most 107 bytes.
 */
async function createTemporaryDirectory(): Promise<string> {
  const directory = await mkdtemp(`${tmpdir()}/`);
  // It has the same mode as /tmp, because some tests run programs as other users.
  await chmod(directory, 0o1777);
  // Vitest skips the teardown after Ctrl-C, but still exits in order.
  process.once('exit', () => remove(directory));
  return directory;
}

function remove(directory: string): void {
  try {
    rmSync(directory, { recursive: true, force: true });
  } catch (error) {
    // An interrupted test can leave a mount behind, or a process that still writes.
    console.warn(`cannot remove ${directory}: ${error}`);
  }
}
