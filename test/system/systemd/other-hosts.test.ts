// Tests the packaged units for hosts without the daemon: the drill and the watcher. Each test follows the
// unit's guide on a booted systemd, with a snapshot that another host has stored in S3.

import { cp, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { WebReceiver } from '../../support/fakes/web-receiver.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { runProgram } from '../../support/program/program.ts';
import { blocksOf, missingLines } from '../../support/repository/docs-blocks.ts';
import { readRepositoryFile } from '../../support/repository/root.ts';
import { systemdRoot } from '../../support/servers/hosts/systemd-root.ts';
import { OPENBAO, TESTED_SERVER } from '../../support/servers/install/binaries.ts';
import { type Minio, startMinio } from '../../support/servers/storage/minio.ts';
import { bucketSettings, makeBucket } from '../../support/servers/storage/s3-server.ts';
import { newBucket } from '../../support/storage/buckets.ts';
import { SystemdFixture } from './systemd-fixture.ts';

let fixture: SystemdFixture;
let minio: Minio;

beforeAll(async () => {
  // Creating the root file system has its own hook, because the first run takes a minute or two.
  await systemdRoot();
});

beforeAll(async () => {
  fixture = await SystemdFixture.boot();
  minio = await startMinio();
});

afterAll(() => Promise.all([fixture?.end(), minio?.stop()]));

// The drill's temporary user has no passwd entry, and its state directory is a symbolic link.
it('restores a snapshot from S3 with the drill unit, and stores the record', async () => {
  const { system, vault } = fixture;
  const unit = 'vault-snapshotd-drill';
  const { aws_storage, name, config } = await storeSnapshot();
  await cp(vault.settings.binary, system.path(`/usr/bin/${TESTED_SERVER === OPENBAO ? 'bao' : 'vault'}`));

  // This is "Drill every week" in docs/prepare-recovery.md, for snapshots that are not signed.
  const settings = { aws_storage, recovery: { shares: [{ credential: 'unseal-keys' }] } };
  await writeAsRoot('/etc/vault-snapshotd/keys', vault.keys.join('\n'));
  await writeAsRoot('/etc/vault-snapshotd/drill.json', JSON.stringify(settings));
  await fixture.dropIn(
    ['[Service]', 'LoadCredential=unseal-keys:/etc/vault-snapshotd/keys'],
    `${unit}.service`,
  );
  await system.must('systemctl', 'enable', '--now', `${unit}.timer`);

  const { code } = await system.run('systemctl', 'start', unit);
  expect(code, await journalOf(unit)).toBe(0);
  const report = await runProgram(['report', '--json', '--config', config]);
  expect(JSON.parse(report.stdout).rows).toContainEqual(
    expect.objectContaining({ name, result: 'restored and read' }),
  );
});

it('verifies a snapshot in S3 with the watcher unit', async () => {
  const { system } = fixture;
  const unit = 'vault-snapshotd-watch';
  const { aws_storage, name } = await storeSnapshot();

  const [check, start] = blocksOf(readRepositoryFile('docs/watch.md'));
  const type = (commands: string) => system.run('env', '--chdir=/root', 'sh', '-ec', commands);
  const heartbeat = await WebReceiver.start();
  const config = '/etc/vault.d/watch.yaml';
  const notify = { heartbeat: heartbeat.address };
  await writeAsRoot('/root/watch.yaml', JSON.stringify({ frequency: '1h', aws_storage, notify }));
  const checked = await type(check!.commands);
  expect(checked.code, checked.stderr).toBe(0);
  expect(missingLines(check!.shown, checked.stdout), checked.stdout).toEqual([]);
  expect(heartbeat.lines).toEqual(['POST /']);
  // If the directory is closed, the journal has the command that opens it.
  await system.must('chmod', '0750', '/etc/vault.d');
  await cp('/usr/bin/setfacl', system.path('/usr/bin/setfacl'));
  await type(start!.commands);
  const [, fix] = /run this as root: (setfacl .*)/.exec(await journalOf(unit)) ?? [];
  const { code } = await type(`${fix}; ${start!.commands}`);
  onTestFinished(async () => void (await system.must('systemctl', 'stop', unit)));
  expect(code, await journalOf(unit)).toBe(0);

  await expect.poll(() => journalOf(unit)).toContain(`event=snapshot_verified destination=aws name=${name}`);
  expect(await system.must('systemctl', 'is-active', unit)).toBe('active\n');
  expect(await journalOf(unit)).not.toContain('no credentials for Vault');

  await system.must('systemctl', 'reload', unit);
  await writeAsRoot(config, JSON.stringify({ frequncy: '1h', aws_storage }));
  expect((await system.run('systemctl', 'reload', unit)).code).not.toBe(0);
});

/** Stores a snapshot in a new bucket, from outside the booted system. `config` is also outside. */
async function storeSnapshot() {
  const bucket = newBucket();
  await makeBucket(minio, bucket);
  const aws_storage = bucketSettings(minio, bucket);
  const directory = await scratchDirectory();
  const config = join(directory, 'snapshot.json');
  const { address: addr, rootToken: token } = fixture.vault;
  const settings = { addr, token, aws_storage, spool_path: join(directory, 'state') };
  await writeFile(config, JSON.stringify(settings), { mode: 0o600 });
  const { code, stdout, stderr } = await runProgram(['--once', '--json', '--config', config]);
  expect(code, stderr).toBe(0);
  return { aws_storage, name: String(JSON.parse(stdout).rows[0].name), config };
}

async function writeAsRoot(path: string, content: string): Promise<void> {
  await writeFile(fixture.system.path(path), content, { mode: 0o600 });
}

async function journalOf(unit: string): Promise<string> {
  await fixture.system.must('journalctl', '--sync');
  return await fixture.system.must('journalctl', '--unit', unit, '--output', 'cat', '--no-pager');
}
