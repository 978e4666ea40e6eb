// Follows "Run it on your cluster" in the README word by word. The test only fills in the placeholders, and
// supplies the S3 endpoint and credentials.

import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { until } from '../../support/helpers/wait.ts';
import { type Block, blocksOf, missingLines } from '../../support/repository/docs-blocks.ts';
import { ROOT } from '../../support/repository/root.ts';
import { BUCKET, CA_FILE, ReadmeHost, S3_VARIABLES } from './readme-host.ts';

const README = readFileSync(join(ROOT, 'README.md'), 'utf8');
const RECOVERY_POLICY = `path "secret/data/team/db" { capabilities = ["create", "read", "update"] }
path "secret/metadata/team/db" { capabilities = ["create", "read", "update"] }`;

it('leads from a clone to a healthy daemon that logs no warnings', async () => {
  const [install, createRole, ...remaining] = blocksOf(README).filter(({ notRun }) => notRun === undefined);
  const [build = '', ...installCommands] = install!.commands.split('\n');
  // The README allows building on another host. The booted one has neither npm nor a network.
  const [host] = await Promise.all([
    ReadmeHost.boot(),
    promisify(execFile)('sh', ['-c', build], { cwd: ROOT }),
  ]);
  await host.copyCheckout();
  await host.must(installCommands.join('\n'));
  // This needs a host without any configuration. A recovery needs no daemon, so its fix is not `init`.
  expect(await host.must('sudo vault-snapshotd diff 1d 2>&1 || true')).toContain(
    "fix: write Vault's URL and the destination to /etc/vault-snapshotd/recovery.json",
  );

  await writeConfiguration(host, await follow(host, createRole!));
  await followAdviceAboutVariables(host);
  for (const block of remaining) await follow(host, block);

  // One snapshot is from the service, and one from --once. By chance, the next hourly one can be due already.
  const { rows } = JSON.parse(await host.must('sudo vault-snapshotd list --json'));
  expect(rows.length).toBeOneOf([2, 3]);
  for (const { name } of rows.slice(-2))
    await host.must(`sudo ls /var/backups/vault-snapshotd/${name} /srv/s3/${BUCKET}/raft_snapshots/${name}`);
  await host.must('sudo vault-snapshotd verify --all');
  expect(await host.must('sudo vault-snapshotd status')).toContain(': all good: ');
  expect(await host.must('systemctl is-enabled vault-snapshotd')).toBe('enabled\n');
  for (const command of ['status', 'list'])
    expect(await host.must(`vault-snapshotd ${command} 2>&1 || true`)).toContain(
      'run this command with sudo',
    );
  await expectOwnDaemonToBeFound(host);
  await expectRecoveryToWork(host);
  // Alerts take the names of secrets engines from the manifests, which needs `sys/mounts` in the policy.
  await host.must(`sudo grep -rF '"secret/"' /var/backups/vault-snapshotd/manifests`);
  await host.must('sudo systemctl stop vault-snapshotd && sudo journalctl --sync');
  expect(await host.must('sudo journalctl --unit vault-snapshotd --priority warning --quiet')).toBe('');
  await expectSnapshotsToOutliveState(host, rows[0].name);
});

/**
 * The README's setup is enough for the recovery that it shows, although the user `vault` owns /etc/vault.d.
 * The token has only the permissions that the README names.
 */
async function expectRecoveryToWork(host: ReadmeHost): Promise<void> {
  await host.must('vault secrets enable -path=secret kv-v2');
  await until('the new engine', () => host.must('vault kv put secret/team/db password=old'));
  await host.must('sudo vault-snapshotd snapshot && vault kv metadata delete secret/team/db');
  await host.must(`echo '${RECOVERY_POLICY}' | vault policy write team -`);
  const token = await host.must('vault token create -policy=team -field=token');

  const { commands, shown } = blocksOf(README).find((block) =>
    block.commands.startsWith('sudo vault-snapshotd recover'),
  )!;
  const terminal = host.openTerminal(commands);
  await terminal.until('Your Vault token: ');
  terminal.type(`${token}\n`);
  for (const key of host.unsealKeys) {
    await terminal.until(' of 3: ');
    terminal.type(`${key}\n`);
  }
  await terminal.until('[y/N] ');
  terminal.type('y\n');
  expect(await terminal.ended, terminal.screen).toBe(0);
  expect(missingLines(shown, terminal.screen), terminal.screen).toEqual([]);
  expect(await host.must('vault kv get -field=password secret/team/db')).toBe('old');
  expect(await host.must('sudo vault-snapshotd check')).not.toContain('recoveries will refuse');
}

/** Deleting the state directory neither deletes a snapshot, nor hides that one is missing. */
async function expectSnapshotsToOutliveState(host: ReadmeHost, name: string): Promise<void> {
  await host.must('sudo systemctl clean --what=state vault-snapshotd && test ! -e /var/lib/vault-snapshotd');
  await host.must(`sudo rm /var/backups/vault-snapshotd/${name} && sudo systemctl start vault-snapshotd`);
  await until('a problem about the missing snapshot', async () => {
    expect((await host.type('sudo vault-snapshotd status')).stdout).toContain('local: 1 snapshot is missing');
    return true;
  });
}

/**
 * An ordinary user can run a daemon beside the service, although the service's state directory is closed to
 * them.
 */
async function expectOwnDaemonToBeFound(host: ReadmeHost): Promise<void> {
  const settings = JSON.stringify({ local_storage: { path: '/home/engineer/own' } });
  await host.must(`echo '${settings}' >own.json; setsid -f vault-snapshotd --config own.json >own.log 2>&1`);
  await until(
    "the user's own daemon",
    async () => {
      const { stdout, stderr } = await host.type(
        'vault-snapshotd status --config own.json --json || cat own.log',
      );
      expect(stdout, stderr).toContain('/home/engineer/own');
      return true;
    },
    30_000,
  );
}

/** Runs the commands of a block, checks that they print what the README shows, and returns their output. */
async function follow(host: ReadmeHost, { commands, when, shown }: Block): Promise<string> {
  if (when !== undefined) await until(when, () => host.must(when));
  const output = await host.must(commands);
  expect(missingLines(shown, output), output).toEqual([]);
  return output;
}

/** Writes the README's configuration as an editor would, with the IDs that Vault has printed. */
async function writeConfiguration({ system }: ReadmeHost, printed: string): Promise<void> {
  const values: Record<string, string | undefined> = {
    '<CA file>': CA_FILE,
    '<role ID>': /^role_id +(\S+)$/m.exec(printed)?.[1],
    '<secret ID>': /^secret_id +(\S+)$/m.exec(printed)?.[1],
    '<bucket>': BUCKET,
    '<region>': 'eu-central-1',
  };
  const [, path = '', example = ''] = /Write `(\S+)`.*?```json\n(.*?)```/s.exec(README) ?? [];
  const text = example.replaceAll(/<[^>]+>/g, (placeholder) => values[placeholder] ?? placeholder);
  await writeFile(system.path(path), text, { mode: 0o644 });
  await writeFile(system.path('/etc/vault.d/snapshot.env'), S3_VARIABLES, { mode: 0o644 });
}

/** Everyone can read the new `snapshot.env`. The fix for that must not lock the service out. */
async function followAdviceAboutVariables(host: ReadmeHost): Promise<void> {
  const { stdout, stderr } = await host.type('sudo vault-snapshotd check');
  const [, fix] = /fix: run (.*snapshot\.env)$/m.exec(`${stdout}${stderr}`) ?? [];
  expect(fix, `${stdout}${stderr}`).toBeDefined();
  await host.must(`sudo sh -c '${fix}'`);
}
