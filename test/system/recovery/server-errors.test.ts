// Tests how the error of an isolated server is quoted. A script plays the server, and prints its output.

import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { SnapshotError } from '../../../src/errors.ts';
import { startIsolatedServer } from '../../../src/recovery/sandbox/isolated-server.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { serverBinary, TESTED_SERVER } from '../../support/servers/install/binaries.ts';

const TIME = '2026-01-02T03:04:05.678Z';
const BANNER = `==> Vault server configuration:

             Api Address: http://127.0.0.1:8200
                 Storage: raft (HA available)

==> Vault server started! Log data will stream in below:

`;
const NOISE = `${TIME} [INFO]  core: successfully mounted: type=kv path=secret/\n`.repeat(60);
const LONG_REASON = `AccessDenied: ${'a long explanation, '.repeat(40)}and its end`;

async function createFailingServer(output: string): Promise<string> {
  const binary = join(await scratchDirectory(), 'vault');
  await writeFile(binary, `#!/bin/sh\ncat >&2 <<'END'\n${output}END\nexit 1\n`, { mode: 0o755 });
  return binary;
}

async function waitForFailure(binary: string, text: string): Promise<SnapshotError> {
  const options = { directory: await scratchDirectory(), ownCommand: ['true'] };
  await mkdir(join(options.directory, 'data'));
  const failure = Promise.withResolvers<SnapshotError>();
  const { stop } = await startIsolatedServer(binary, { text, targets: [] }, options, failure.resolve);
  onTestFinished(stop);
  return await failure.promise;
}

it.each([
  {
    what: 'a long error from its beginning',
    output: `Error configuring seal "awskms": ${LONG_REASON}\n${NOISE}`,
    error: `Error configuring seal "awskms": ${LONG_REASON}`,
  },
  {
    what: 'an error of several lines',
    output: `${NOISE}Error configuring seal "transit": Error making API request.\n\nCode: 403. Errors:\n\n* permission denied\n`,
    error:
      'Error configuring seal "transit": Error making API request. Code: 403. Errors: * permission denied',
  },
  {
    what: 'a logged error without its time and escaped quotes',
    output: `${BANNER}${NOISE}${TIME} [ERROR] core: post-unseal setup failed: error="cannot mount \\"pki/\\""\n${TIME} [ERROR] core: shutting down\n`,
    error: 'core: post-unseal setup failed: cannot mount "pki/"',
  },
  {
    what: 'a logged error of several lines',
    output: `${TIME} [ERROR] core: cannot start:\n  error=\n  | 1 error occurred:\n  | \\t* no space left\n  | \n  \n${NOISE}`,
    error: 'core: cannot start: 1 error occurred: * no space left',
  },
  {
    what: 'a crash without its stack traces',
    output: `${NOISE}fatal error: out of memory\n\n${'goroutine 1 [running]:\nmain.main()\n\tmain.go:1\n\n'.repeat(4000)}`,
    error: 'fatal error: out of memory',
  },
  { what: 'no harmless line', output: `${BANNER}${NOISE}`, error: 'stopped without an error message' },
  {
    what: 'no secret',
    output: `Error: "open-sesame" and hvs.${'a'.repeat(24)} are invalid for key unseal\n`,
    error: 'Error: "[secret]" and [secret] are invalid for key unseal',
  },
  { what: 'no secret key', output: 'Error: bad key abracadabra\n', error: 'Error: bad key [secret]' },
])('quotes $what', async ({ output, error }) => {
  const binary = await createFailingServer(output);
  const stanzas =
    'seal "transit" {\n  token = "open-sesame"\n  secret_key = "abracadabra"\n  key_name = "unseal"\n}';
  expect((await waitForFailure(binary, stanzas)).message).toBe(`isolated server: ${error}`);
});

it('quotes the syntax error of a real server, but not the secret that lacks its quotes', async () => {
  const { message } = await waitForFailure(
    await serverBinary(TESTED_SERVER),
    'seal "transit" { token = sesame }',
  );
  expect(message).toMatch(/^isolated server: error loading configuration from .* IDENT \[secret\]$/);
});

it('names the unit for drills if another unit does not allow an isolated server', async () => {
  // This is what setpriv prints under the system call filter of the daemon's unit.
  const refusal = 'setpriv: activate capabilities: Operation not permitted';
  expect(await waitForFailure(await createFailingServer(`${refusal}\n`), '')).toMatchObject({
    message: `isolated server: ${refusal}`,
    advice: expect.stringContaining('vault-snapshotd-drill.service'),
  });
});
