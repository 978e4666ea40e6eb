// Tests that a wait for a server or a daemon outlasts neither that process nor its test.

import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { ServerChild } from '../../support/helpers/child.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { runWithDeadline, until, untilWhileRunning } from '../../support/helpers/wait.ts';
import { startProgram } from '../../support/program/program.ts';

const never = async () => false;

async function startScript(script: string): Promise<ServerChild> {
  const child = await ServerChild.start('sh', ['-c', script], join(await scratchDirectory(), 'log'));
  onTestFinished(() => child.kill());
  return child;
}

it('ends a wait when its server has ended, and shows the log and the last error', async () => {
  const server = await startScript('echo "address in use" >&2; exit 1');
  const refusal = new Error('connection refused');

  await expect(server.until('a response', () => Promise.reject(refusal))).rejects.toMatchObject({
    message: 'the process ended while the test waited for a response. The log ends with:\naddress in use',
    cause: refusal,
  });
});

it('ends a wait when its daemon has ended, and shows the log', async () => {
  const daemon = startProgram(['--config', join(await scratchDirectory(), 'missing.json')]);

  await expect(daemon.until('a snapshot', never)).rejects.toThrow(
    /^the process ended while the test waited for a snapshot\..*missing\.json/s,
  );
});

it('sees what a process did just before it ended', async () => {
  const file = join(await scratchDirectory(), 'result');
  const server = await startScript(`touch ${file}`);
  await server.exited;

  expect(await server.until('the result', async () => existsSync(file))).toBe(true);
});

it('shows the log of a server that hangs', async () => {
  const server = await startScript('echo "waiting for a lock"; exec sleep infinity');
  await server.until('its first line', async () => (await server.readLog()) !== '');

  await expect(untilWhileRunning(server, 'a response', never, 1)).rejects.toThrow(
    'timed out waiting for a response. The log ends with:\nwaiting for a lock',
  );
});

it('ends a wait before its test times out, even if the check hangs', async () => {
  const hang = () => new Promise<never>(() => undefined);

  await expect(runWithDeadline(1, () => until('a response', hang))).rejects.toThrow(
    'timed out waiting for a response',
  );
});
