// Runs commands in a user namespace, as a user who is not in /etc/passwd.

import { execFile } from 'node:child_process';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { FakeS3 } from '../../support/fakes/s3/fake-s3.ts';
import { createCliFixture, startFakeLeader } from '../../support/fixtures/cli-fixture.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { ROOT } from '../../support/repository/root.ts';
import { bucketSettings } from '../../support/servers/storage/s3-server.ts';
import '../../support/program/program.ts';

it('takes a snapshot as a user without a name or home directory, as in many containers', async () => {
  const { address } = await startFakeLeader();
  const { config } = await createCliFixture({ settings: { addr: address } });
  const { stdout } = await runAsNamelessUser('snapshot', '--config', config);
  expect(stdout).toMatch(/^NAME +AT +SIZE +LOCATION\nraft_snapshot-/);
});

it('reads from S3 as such a user, like the temporary user of the drill timer', async () => {
  const s3 = await FakeS3.start();
  onTestFinished(() => s3.stop());
  const server = { endpoint: s3.endpoint, accessKeyId: 'id', secretAccessKey: 'secret' };
  const aws_storage = bucketSettings(server, 'snapshots');
  const { address } = await startFakeLeader();
  const { config } = await createCliFixture({ settings: { addr: address, aws_storage } });
  await runAsNamelessUser('list', '--config', config).catch(() => undefined);
  expect(s3.requests).not.toEqual([]);
});

async function runAsNamelessUser(...args: readonly string[]) {
  const program = [join(ROOT, 'bin/vault-snapshotd'), ...args];
  const env = { PATH: `${dirname(process.execPath)}:/usr/bin:/bin` };
  return await promisify(execFile)('unshare', ['--user', '--map-user=54321', ...program], { env });
}
