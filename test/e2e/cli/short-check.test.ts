// A healthy `check` with one destination fits a terminal with 24 lines of 80 columns.

import { execFileSync } from 'node:child_process';
import { symlink, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { systemClock } from '../../../src/base/time/clock.ts';
import { run } from '../../../src/cli/run.ts';
import { FakeHost } from '../../support/fakes/fake-host.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { runInProcess } from '../../support/program/in-process.ts';
import { readRepositoryFile } from '../../support/repository/root.ts';
import { serverBinary, TESTED_SERVER } from '../../support/servers/install/binaries.ts';
import { makeBucket } from '../../support/servers/storage/s3-server.ts';
import { sharedSeaweedfs } from '../../support/servers/storage/seaweedfs.ts';
import { startCluster } from '../../support/servers/vault/cluster.ts';
import { newBucket } from '../../support/storage/buckets.ts';

const BUCKET = newBucket();
const [cluster, s3] = await Promise.all([startCluster(2), sharedSeaweedfs()]);
afterAll(() => cluster.remove());
const leader = await cluster.leader();

it('fits the screen with the configuration of "init" for S3', async () => {
  await makeBucket(s3, BUCKET);
  const directory = await initialize();
  const keys = `AWS_ACCESS_KEY_ID=${s3.accessKeyId}\nAWS_SECRET_ACCESS_KEY=${s3.secretAccessKey}\n`;
  await writeFile(join(directory, 'snapshot.env'), keys);
  await expectCheckToFit(directory, 24);
});

it('fits the screen with config.example.json', async () => {
  const directory = await initialize();
  const config = {
    ...JSON.parse(readRepositoryFile('config.example.json')),
    tls: undefined,
    role_id: { file: join(directory, 'snapshot-role-id') },
    secret_id: { file: join(directory, 'snapshot-secret-id') },
    local_storage: { path: await scratchDirectory() },
  };
  await writeFile(join(directory, 'snapshot.json'), JSON.stringify(config));
  // On a real host, the note about the owner of /etc/vault.d takes four more lines.
  await expectCheckToFit(directory, 20);
});

/** Runs `init` and its script, and returns the directory with their files. */
async function initialize(): Promise<string> {
  const [out, bin] = [await scratchDirectory(), await scratchDirectory()];
  const bucket = [`s3_bucket=${BUCKET}`, `s3_endpoint=${s3.endpoint}`, `s3_region=${s3.region}`];
  await runInProcess(['init', 's3', ...bucket, `addr=${leader.address}`, '--out', out]);
  await symlink(await serverBinary(TESTED_SERVER), join(bin, 'vault'));
  const env = { PATH: `${bin}:/usr/bin:/bin`, HOME: bin, VAULT_TOKEN: leader.rootToken };
  execFileSync(join(out, 'create-role.sh'), { env, stdio: 'pipe' });
  return out;
}

async function expectCheckToFit(directory: string, maxLines: number): Promise<void> {
  const config = join(directory, 'snapshot.json');
  for (const node of cluster.nodes) {
    const host = new FakeHost({
      argv: ['check', '--config', config],
      env: { NO_COLOR: '1', STATE_DIRECTORY: await scratchDirectory(), VAULT_SNAPSHOTD_ADDR: node.address },
      clock: systemClock,
      isStdoutTerminal: true,
      columns: () => 80,
    });
    const code = await run(host);
    // The length of a temporary path depends on the machine.
    const screen = `${host.stderr}${host.stdout}`.replace(/\s+\S+snapshot\.json$/m, '');
    const lines = screen.trimEnd().split('\n');
    expect(code, screen).toBe(0);
    expect(screen).toMatch(node === leader ? /^leadership +ok +leader/m : /^leadership +ok +standby/m);
    expect(lines.length, screen).toBeLessThanOrEqual(maxLines);
    // A word that is too long for its column would begin at the left edge.
    expect(lines.filter((line) => line.length > 80 || /^ {2}\S/.test(line))).toEqual([]);
  }
}
