// Tests the advice for a drill in a systemd unit that does not allow an isolated server.

import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { SnapshotError } from '../../../src/errors.ts';
import { startIsolatedServer } from '../../../src/recovery/sandbox/isolated-server.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';

/** What setpriv prints under the system call filter of the daemon's unit. */
const REFUSAL = 'setpriv: activate capabilities: Operation not permitted';

it('names the unit for drills if another unit does not allow an isolated server', async () => {
  const binary = join(await scratchDirectory(), 'vault');
  await writeFile(binary, `#!/bin/sh\necho '${REFUSAL}' >&2\nexit 1\n`, { mode: 0o755 });
  const options = { directory: await scratchDirectory(), ownCommand: ['true'] };
  const failure = Promise.withResolvers<SnapshotError>();
  onTestFinished(await startIsolatedServer(binary, { text: '', targets: [] }, options, failure.resolve));
  expect(await failure.promise).toMatchObject({
    message: `isolated server: ${REFUSAL}`,
    advice: expect.stringContaining('vault-snapshotd-drill.service'),
  });
});
