// Follows the README word by word, and the setup in docs/getting-started.md. The tests only fill in the
// placeholders, answer the questions, and supply the S3 endpoint.

import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { beforeAll, expect, it } from 'vitest';
import { until } from '../../support/helpers/wait.ts';
import { type Block, blocksOf, missingLines } from '../../support/repository/docs-blocks.ts';
import { ROOT } from '../../support/repository/root.ts';
import {
  ALERTS_FILE,
  BUCKET,
  CA_FILE,
  FIRST_NODE,
  ReadmeHost,
  S3_ENDPOINT,
  S3_KEYS,
  WEBHOOK_URL,
} from './readme-host.ts';
import { Workstation } from './workstation.ts';

const README = readFileSync(join(ROOT, 'README.md'), 'utf8');
const RECOVERY_POLICY = `path "secret/data/team/db" { capabilities = ["create", "read", "update"] }
path "secret/metadata/team/db" { capabilities = ["create", "read", "update"] }`;

const GUIDE = blocksOf(readFileSync(join(ROOT, 'docs/getting-started.md'), 'utf8'));
const [, INIT_S3, RUN_SCRIPT, COPY, CHECK, RESTART, VERIFY] = GUIDE;
const [RENAME, INIT_LOCAL, DESTROY, REMOVE] = GUIDE.slice(-4);
const [INSTALL, CREATE_ROLE, CONFIGURE, START, ON_LEADER, ON_STANDBY, ...OTHER_BLOCKS] = blocksOf(
  README,
).filter(({ notRun }) => notRun === undefined);
const [BUILD = '', ...INSTALL_COMMANDS] = INSTALL!.commands.split('\n');
const PLACEHOLDERS = {
  '<CA file>': CA_FILE,
  '<bucket>': BUCKET,
  '<region>': 'eu-central-1',
};
const SMALLEST_CONFIG = '/etc/vault.d/snapshot.json';
const OLD_CONFIG = '/etc/vault-snapshotd/old-config';
const NEW_CONFIG = '/etc/vault-snapshotd/snapshot.json';
const RUN_DONE = 'sudo journalctl --unit vault-snapshotd --grep event=run_done';

// The guide allows building on another host. The booted one has neither npm nor a network.
beforeAll(async () => void (await promisify(execFile)('sh', ['-c', BUILD], { cwd: ROOT })));

it('leads from the smallest setup on two nodes to a recovered secret', async () => {
  expect(OTHER_BLOCKS).toEqual([]);
  const { leader, standby } = await startSmallestSetup();
  await leader.must("sudo sh -c 'ls /var/backups/vault-snapshotd/*.snap'");
  expect(missingLines(ON_STANDBY!.shown, await follow(leader, ON_LEADER!))).toHaveLength(1);
  expect(missingLines(ON_LEADER!.shown, await follow(standby, ON_STANDBY!))).toHaveLength(1);
  await leader.must('vault secrets enable -path=secret kv-v2');
  await expectRecoveryToWork(leader);
  expect((await standby.type('sudo vault-snapshotd download /root/a.snap')).stderr).toContain(
    'try any other nodes',
  );
  await expectTokenFileToWork(leader);
  for (const node of [leader, standby]) await expectNoWarnings(node);
  await expectNoteOnOtherHost(standby);
});

it.each([
  { destination: 'aws', init: INIT_S3! },
  { destination: 'signed', init: INIT_LOCAL! },
])('moves on from a running smallest setup to the destination $destination, with snapshots after each step', async ({
  destination,
  init,
}) => {
  const { leader, standby, ids } = await startSmallestSetup();
  const nodes = [leader, standby];
  const forDestination = (block: Block) => ({
    ...block,
    shown: block.shown.map((line) => line.replace(/\baws\b/, destination)),
  });
  await follow(leader, RENAME!);
  await expectOldDaemonToWork(leader);

  // The reader forgets `addr`, gives up, and later starts again.
  await answerInit(leader, init.commands.replace(/addr=\S+/, ''));
  expect((await leader.type(RUN_SCRIPT!.commands)).stderr).toBe(
    'https://127.0.0.1:8200: the certificate is for another host name\n' +
      'fix: run "init" again with --force and addr=URL, using a name in the certificate\n',
  );
  expect((await leader.type(CHECK!.commands)).code).not.toBe(0);
  await expectOldDaemonToWork(leader);
  await leader.must(`sudo mv ${NEW_CONFIG} /root; sudo mv ${OLD_CONFIG} ${SMALLEST_CONFIG}
    sudo systemctl restart vault-snapshotd`);
  await expectOldDaemonToWork(leader);
  await follow(leader, RENAME!);
  await leader.must(`sudo mv /root/snapshot.json ${NEW_CONFIG}`);

  await answerInit(leader, `${init.commands} --force`);
  await answer(leader, RUN_SCRIPT!.commands, {
    'Your Vault token: ': await leader.must('printf %s "$VAULT_TOKEN"'),
  });
  await expectOldDaemonToWork(leader);

  const workstation = new Workstation(leader.system);
  await workstation.addNode('vault-1');
  await workstation.addNode('vault-2', standby.system, standby.address);
  const copy = COPY!.commands.replace(/'vault-3=.*'/, '');
  // An operator who cancels at either prompt leaves no archive behind.
  for (const prompt of [1, 2]) await workstation.paste(copy, prompt);
  expect(await standby.must('sudo ls /etc/vault-snapshotd')).toBe('');
  await workstation.paste(copy);
  // A copy of the leader's old file would replace the standby's own, if the reader has renamed that, too.
  await standby.must(`sudo test ! -e ${OLD_CONFIG}`);
  for (const node of nodes) {
    const checked = await follow(node, forDestination(CHECK!));
    expect(checked).toMatch(new RegExp(`^connection +ok +https://${node.name}:8200`, 'm'));
    expect(checked).not.toContain('not on this host');
  }
  await expectOldDaemonToWork(leader);

  for (const node of nodes) await follow(node, RESTART!);
  await follow(destination === 'aws' ? standby : leader, forDestination(VERIFY!));
  const logIn = `vault write auth/approle/login role_id=${ids['<role ID>']} secret_id=${ids['<secret ID>']}`;
  await leader.must(logIn);
  await follow(leader, DESTROY!);
  expect((await leader.type(logIn)).stderr).toContain('invalid role or secret ID');
  for (const node of nodes) {
    await follow(node, REMOVE!);
    expect(await node.must('ls /etc/vault.d')).toBe('vault.hcl\n');
    await node.must(`sudo test ! -e ${OLD_CONFIG}`);
    await node.must('sudo vault-snapshotd check');
  }

  await leader.must('sudo vault-snapshotd snapshot && sudo vault-snapshotd verify --all');
  await leader.must("sudo sh -c 'ls /var/backups/vault-snapshotd/*.snap'");
  for (const node of nodes) {
    expect(await node.must('sudo vault-snapshotd status')).toContain(': all good: ');
    expect(await node.must(`sudo grep -v 'test alert' ${ALERTS_FILE} || true`)).toBe('');
    expect(await node.must(`sudo cat ${ALERTS_FILE}`)).toContain('test alert');
  }
  await expectNoWarnings(leader);
  // The standby still had its old file when it was restarted.
  expect(
    await standby.must('sudo journalctl --unit vault-snapshotd --priority warning --output cat'),
  ).toMatch(/^[^\n]*snapshot\.json: ignored[^\n]*\n$/);
});

it('leads from a clone to a healthy daemon that logs no warnings, with the guide', async () => {
  const host = await bootAndInstall(FIRST_NODE);
  // This needs a host without any configuration. A recovery needs no daemon, so its fix is not `init`.
  expect(await host.must('sudo vault-snapshotd diff 1d 2>&1 || true')).toMatch(
    /fix: put back your saved copy of \/etc\/vault-snapshotd .*disaster-recovery.* to \S+\/recovery\.json/,
  );

  const printed = await answerInit(host, INIT_S3!.commands);
  const [files, createRole, copy, start, ...rest] = printed.slice(printed.indexOf('FILES')).split('\n\n');
  expect(files).toContain(NEW_CONFIG);
  expect(createRole).toContain(RUN_SCRIPT!.commands);
  expect(rest).toEqual([]);
  const token = await host.must('printf %s "$VAULT_TOKEN"');
  await answer(host, createRole!, { 'Your Vault token: ': token });
  const workstation = new Workstation(host.system);
  await workstation.addThreeNodes();
  await expectCopyToSetAddr(host, workstation, copy!);
  expect(missingLines(CHECK!.shown, await host.must(start!))).toEqual([]);
  await follow(host, VERIFY!);
  await takeSecondSnapshot(host);
  expect(await host.must(`sudo cat ${ALERTS_FILE}`)).toMatch(/^POST \/secret-hook [^\n]*test alert[^\n]*\n$/);
  expect(await host.must('sudo stat -c "%U:%G %a" /etc/vault-snapshotd/snapshot.env')).toBe(
    'root:vault-snapshotd 640\n',
  );
  await expectRotationToWork(host, workstation, token);

  const checked = await host.must('sudo vault-snapshotd check');
  expect(checked).toMatch(/^signatures +ok +the signing key matches/m);
  expect(checked).toMatch(/^canary +ok +can write/m);
  expect(checked).not.toContain('/etc/vault.d');
  expect(await host.must('systemctl show --value --property=DropInPaths vault-snapshotd')).toBe('\n');
  // One snapshot is from the service, and one from `snapshot`. By chance, the next hourly one can be due already.
  const { rows } = JSON.parse(await host.must('sudo vault-snapshotd list --json'));
  expect(rows.length).toBeOneOf([2, 3]);
  for (const { name } of rows.slice(-2)) await host.must(`sudo ls /srv/s3/${BUCKET}/raft_snapshots/${name}`);
  await host.must('sudo vault-snapshotd verify --all');
  const status = await host.must('sudo vault-snapshotd status');
  expect(status).toContain(': all good: ');
  expect(status + checked).not.toContain('only reach');
  expect(await host.must('systemctl is-enabled vault-snapshotd')).toBe('enabled\n');
  for (const command of ['status', 'list'])
    expect(await host.must(`vault-snapshotd ${command} 2>&1 || true`)).toContain(
      'run this command with sudo',
    );
  await expectOwnDaemonToBeFound(host);
  await expectRecoveryToWork(host);
  await expectNoWarnings(host);
  await expectVaultsUserToBeIgnored(host);
});

it('runs a hand-written configuration, and recommends a safer place for it', async () => {
  const host = await bootAndInstall();
  await host.must('sudo touch /etc/vault.d/snapshot.env');
  expect((await host.type('sudo vault-snapshotd init local')).stderr).toContain(
    'snapshot.env: already exists',
  );
  await host.must('sudo rm /etc/vault.d/snapshot.env');

  await host.must(findCommands('secrets.md', 'vault policy write'));
  await writeConfiguration(host, await host.must(findCommands('secrets.md', 'vault auth enable approle')));
  await addVariables(host);
  const checked = await host.must(findCommands('moving-over.md', 'mv -T'));
  expect(checked).toContain('fix: move the configuration to /etc/vault-snapshotd');
  await host.must('sudo vault-snapshotd check --send-alert && sudo systemctl enable --now vault-snapshotd');
  await takeSecondSnapshot(host);
  const [{ name }] = JSON.parse(await host.must('sudo vault-snapshotd list --json')).rows;
  await host.must(`sudo ls /var/backups/vault-snapshotd/${name} /srv/s3/${BUCKET}/raft_snapshots/${name}`);
  expect((await host.type('vault-snapshotd list')).stderr).toContain('run this command with sudo');
  expect((await host.type('sudo vault-snapshotd init local')).stderr).toContain(
    '/etc/vault.d/snapshot.json: already exists',
  );

  await host.must('vault secrets enable -path=secret kv-v2');
  await expectRecoveryToWork(host);
  // Alerts take the names of secrets engines from the manifests, which needs `sys/mounts` in the policy.
  await host.must(`sudo grep -rF '"secret/"' /var/backups/vault-snapshotd/manifests`);
  await expectNoWarnings(host);

  await host.must('sudo chown -R vault /etc/vault.d && sudo systemctl start vault-snapshotd');
  await until('a warning about the new owner', () =>
    host.must('sudo journalctl --unit vault-snapshotd --priority warning --grep "recoveries will refuse"'),
  );

  const move = findCommands('config.md', 'iflag=nofollow');
  await host.must(`${move}\n${move.replaceAll('.json', '.env')}`);
  await host.must('sudo systemctl stop vault-snapshotd');
  await expectSecretsToBeHidden(host);
  expect(await host.must('sudo vault-snapshotd check')).not.toContain('/etc/vault.d');
  await expectSnapshotsToOutliveState(host, name);
});

/** Follows the README on two nodes, whose certificates only have DNS names. */
async function startSmallestSetup() {
  const nodes = await ReadmeHost.bootCluster();
  const [leader, standby] = nodes;
  await Promise.all(nodes.map(install));
  const ids = readIds(await follow(leader, CREATE_ROLE!));
  for (const node of nodes) {
    await configure(node, ids);
    await follow(node, START!);
  }
  return { leader, standby, ids };
}

async function bootAndInstall(name?: string): Promise<ReadmeHost> {
  const host = await ReadmeHost.boot(undefined, name);
  await install(host);
  return host;
}

async function install(host: ReadmeHost): Promise<void> {
  await host.copyCheckout();
  await host.must(INSTALL_COMMANDS.join('\n'));
}

/** Installs the example, which must be what the README shows, and fills it in with sed as the editor. */
async function configure(host: ReadmeHost, ids: ReturnType<typeof readIds>): Promise<void> {
  const values = { ...PLACEHOLDERS, ...ids };
  const edits = Object.entries({ ...values, '127.0.0.1': host.name }).map(
    ([name, value]) => `s|${name}|${value}|`,
  );
  await writeFile(host.system.path('/tmp/edits'), edits.join('\n'));
  await host.must(`export EDITOR='sed -i -f /tmp/edits'\n${CONFIGURE!.commands}`);
  const [, example = ''] = /```json\n(.*?)```/s.exec(README) ?? [];
  expect(await host.must(`sudo cat ${SMALLEST_CONFIG}`)).toBe(
    fill(example, values).replace('127.0.0.1', host.name),
  );
  expect(await host.must(`stat -c '%U %a' /etc/vault.d ${SMALLEST_CONFIG}`)).toBe('vault 755\nroot 640\n');
}

/** Replaces the AppRole with the README's `token_path`, for both `--once` and the service. */
async function expectTokenFileToWork(host: ReadmeHost): Promise<void> {
  const [setting, path] = /"token_path": "(.*?)"/.exec(README) ?? [];
  await host.must(`sudo systemctl stop vault-snapshotd
    vault token create -policy=vault-snapshotd -period=1h -field=token |
      sudo install -D -m 0640 -g vault-snapshotd /dev/stdin ${path}
    sudo sed -i '/"role_id"/d; s|"secret_id".*|${setting},|' ${SMALLEST_CONFIG}`);
  for (const block of [START!, ON_LEADER!]) await follow(host, block);
  expect(await host.must('sudo vault-snapshotd check')).toMatch(/^auth method +ok +token/m);
}

/** The daemon of the smallest setup still logs in, and stores a snapshot in its own directory. */
async function expectOldDaemonToWork(leader: ReadmeHost): Promise<void> {
  // Without its token, the daemon needs the old secret ID again.
  await leader.must('vault lease revoke -sync -prefix auth/approle/login');
  const [name] = /raft_snapshot-\d+\.snap/.exec(await leader.must('sudo vault-snapshotd snapshot')) ?? [];
  await leader.must(`sudo test -s /var/backups/vault-snapshotd/${name}`);
  await until('the daemon to log the snapshot', () =>
    leader.must(`sudo journalctl --unit vault-snapshotd --grep ${name}`),
  );
}

/** `check` notes that the daemon's `addr` names the other node, but not for a list or a recovery. */
async function expectNoteOnOtherHost(standby: ReadmeHost): Promise<void> {
  const note = '"addr" is not on this host';
  expect(await standby.must('sudo vault-snapshotd check')).not.toContain(note);
  await standby.must(`sudo sed -i s/${standby.name}/${FIRST_NODE}/ ${SMALLEST_CONFIG}`);
  expect(await standby.must('sudo vault-snapshotd check')).toContain(note);

  const recovery = '/etc/vault-snapshotd/recovery.json';
  await standby.must(`sudo install -m 0600 ${SMALLEST_CONFIG} ${recovery}`);
  expect(await standby.must(`sudo vault-snapshotd check --config ${recovery}`)).not.toContain(note);
  await standby.must(`sudo sed -i 's/"https[^"]*"/[&]/' ${SMALLEST_CONFIG}`);
  expect(await standby.must('sudo vault-snapshotd check')).not.toContain(note);
}

/** The guide has the commands that `init` prints. They also set an IP address, and change nothing else. */
async function expectCopyToSetAddr(host: ReadmeHost, workstation: Workstation, printed: string) {
  const commands = printed.slice(printed.indexOf('ssh -t')).replaceAll('THIS_NODE', 'vault-1');
  const [list = ''] = /'vault-2=.*?(?=; do)/s.exec(COPY!.commands) ?? [];
  expect(commands.replace("'NODE=URL'", list)).toBe(COPY!.commands);

  const urls = { 'vault-2': 'https://192.0.2.2:8200', 'vault-3': 'https://[2001:db8::3]:8300' };
  const entries = Object.entries(urls).map(([node, url]) => `'${node}=${url}'`);
  await workstation.paste(commands.replace("'NODE=URL'", entries.join(' ')));
  const original = JSON.parse(await host.must(`sudo cat ${NEW_CONFIG}`));
  for (const [node, addr] of Object.entries(urls)) {
    const file = `/nodes/${node}/snapshot.json`;
    expect(JSON.parse(await host.must(`sudo cat ${file}`))).toEqual({ ...original, addr });
    expect(await host.must(`sudo stat -c '%U:%G %a' ${file}`)).toBe('root:vault-snapshotd 640\n');
  }
  await workstation.expectCopies('snapshot-* snapshot.env create-role.sh');
}

/** Answers the questions of `init`, adds the S3 endpoint, and returns the output. */
async function answerInit(host: ReadmeHost, commands: string): Promise<string> {
  if (commands.includes('init local')) return await answer(host, commands, { 'Webhook URL': WEBHOOK_URL });
  const output = await answer(host, commands, {
    'Webhook URL': WEBHOOK_URL,
    'S3 access key ID': S3_KEYS.id,
    'S3 secret access key': S3_KEYS.secret,
  });
  const endpoint = S3_ENDPOINT.replace('127.0.0.1', host.address);
  await host.must(`echo ${endpoint} | sudo tee -a /etc/vault-snapshotd/snapshot.env`);
  return output;
}

/** Runs the commands in a terminal with a strict umask, and returns the output, which must show no answer. */
async function answer(host: ReadmeHost, commands: string, answers: Record<string, string>): Promise<string> {
  const terminal = host.openTerminal(`set -e; umask 077\n${commands}`);
  for (const [question, secret] of Object.entries(answers)) {
    await terminal.until(question);
    terminal.type(`${secret}\n`);
  }
  expect(await terminal.ended, terminal.screen).toBe(0);
  for (const secret of Object.values(answers)) expect(terminal.screen).not.toContain(secret);
  return terminal.lines.join('\n');
}

async function takeSecondSnapshot(host: ReadmeHost): Promise<void> {
  await until('the first snapshot', () => host.must(RUN_DONE));
  await host.must('sudo vault-snapshotd snapshot && sudo vault-snapshotd verify');
}

function fillNodes(commands: string, otherNodes: string): string {
  return commands.replaceAll('THIS_NODE', 'vault-1').replaceAll('OTHER_NODES', otherNodes);
}

function readIds(printed: string) {
  return {
    '<role ID>': /^role_id +(\S+)$/m.exec(printed)?.[1],
    '<secret ID>': /^secret_id +(\S+)$/m.exec(printed)?.[1],
  };
}

function fill(text: string, values: Record<string, string | undefined> = PLACEHOLDERS): string {
  return text.replaceAll(/<[^>]+>/g, (placeholder) => values[placeholder] ?? placeholder);
}

/** Returns the first block of commands on a page in docs/ that contains this text. */
function findCommands(page: string, text: string): string {
  const blocks = blocksOf(readFileSync(join(ROOT, 'docs', page), 'utf8'));
  return blocks.find(({ commands }) => commands.includes(text))!.commands;
}

/** Stops the daemon, so that its journal is complete. */
async function expectNoWarnings(host: ReadmeHost): Promise<void> {
  await host.must('sudo systemctl stop vault-snapshotd && sudo journalctl --sync');
  expect(await host.must('sudo journalctl --unit vault-snapshotd --priority warning --quiet')).toBe('');
}

/** Follows the guide and the commands that the script prints. The file keeps its owner, mode and ACL. */
async function expectRotationToWork(
  host: ReadmeHost,
  workstation: Workstation,
  token: string,
): Promise<void> {
  const file = '/etc/vault-snapshotd/snapshot-secret-id';
  await host.must(`sudo chown vault-snapshotd:root ${file}`);
  await host.must(`echo 'a+ ${file} - - - - u:nobody:r' | sudo systemd-tmpfiles --create -`);
  const [attributes, oldId] = [`sudo ls -l ${file} | cut -d' ' -f1-4`, await host.must(`sudo cat ${file}`)];
  expect(await host.must(attributes)).toBe('-rw-r-----+ 1 vault-snapshotd root\n');

  const printed = await host.must(`echo ${token} | ${findCommands('secrets.md', '--rotate')}`);
  const [, copy, ...otherSteps] = printed.split('\n\n');
  await workstation.paste(fillNodes(copy!, 'vault-2 vault-3'));
  expect(await host.must('sudo ls -l /nodes/vault-2/snapshot-secret-id')).toContain('-rw-r-----+');
  await workstation.expectCopies('snapshot-*-id');
  await host.must(otherSteps.join('\n'));

  expect(printed).toContain('secret-id-accessor/destroy');
  expect(await host.must(`sudo cat ${file}`)).not.toBe(oldId);
  expect(await host.must(attributes)).toBe('-rw-r-----+ 1 vault-snapshotd root\n');
}

/** The user `vault` can neither read the signing key, nor make the daemon send it. */
async function expectVaultsUserToBeIgnored({ system }: ReadmeHost): Promise<void> {
  const key = '/etc/vault-snapshotd/snapshot-signing-key';
  const asVault = ['runuser', '-u', 'vault', '--', 'sh', '-ec'];
  const addr = 'http://127.0.0.1:1';
  const settings = { addr, role_id: 'any', secret_id: { file: key }, local_storage: { path: '/tmp/any' } };
  await system.must(...asVault, `echo '${JSON.stringify(settings)}' >/etc/vault.d/snapshot.json`);
  await system.must(...asVault, `echo VAULT_SNAPSHOTD_ADDR=${addr} >/etc/vault.d/snapshot.env`);
  expect((await system.run(...asVault, `cat ${key}`)).stderr).toContain('Permission denied');

  await system.must('sh', '-ec', 'systemctl start vault-snapshotd; systemctl reload vault-snapshotd');
  await system.must('vault-snapshotd', 'snapshot');
  const checked = await system.must('vault-snapshotd', 'check');
  for (const name of ['snapshot.json', 'snapshot.env'])
    expect(checked).toContain(`/etc/vault.d/${name}: ignored`);

  await system.must('rm', '/etc/vault-snapshotd/snapshot.json');
  const reloaded = await system.run('vault-snapshotd', '--reload');
  expect(reloaded.stderr).toContain('/etc/vault-snapshotd/snapshot.json: no such file');
}

/**
 * The README's setup is enough for the recovery that it shows, although the user `vault` owns /etc/vault.d.
 * The token has only the permissions that the README names.
 */
async function expectRecoveryToWork(host: ReadmeHost): Promise<void> {
  await until('the new engine', () => host.must('vault kv put secret/team/db password=old'));
  await host.must('sudo vault-snapshotd snapshot && vault kv metadata delete secret/team/db');
  await host.must(`echo '${RECOVERY_POLICY}' | vault policy write team -`);
  const token = await host.must('vault token create -policy=team -field=token');

  // The terminal's `screen` joins the lines of a wrapped sentence.
  const { commands, shown } = blocksOf(README.replaceAll(/\n {2}(?=\w)/g, ' ')).find((block) =>
    block.commands.startsWith('sudo vault-snapshotd recover'),
  )!;
  const terminal = host.openTerminal(commands, 80);
  await terminal.until('Your Vault token: ');
  terminal.type(`${token}\n`);
  for (const key of host.unsealKeys) {
    await terminal.until(' of 3: ');
    terminal.type(`${key}\n`);
  }
  await terminal.until('[y/N] ');
  terminal.type('y\n');
  expect(await terminal.ended, terminal.screen).toBe(0);
  const screen = terminal.screen.replaceAll(host.name, '127.0.0.1');
  expect(missingLines(shown, screen), screen).toEqual([]);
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
  const output = await host.must(fill(commands));
  expect(missingLines(shown, output), output).toEqual([]);
  return output;
}

/** Writes the configuration in docs/moving-over.md as an editor would, with the IDs that Vault has printed. */
async function writeConfiguration(host: ReadmeHost, printed: string): Promise<void> {
  const values = { ...PLACEHOLDERS, ...readIds(printed) };
  const guide = readFileSync(join(ROOT, 'docs/moving-over.md'), 'utf8');
  const [, example = ''] = /## Write the file yourself.*?```json\n(.*?)```/s.exec(guide) ?? [];
  await host.must(`cat >snapshot.json <<'EOT'\n${fill(example, values)}EOT`);
}

async function addVariables(host: ReadmeHost): Promise<void> {
  await host.must(`sudo install -m 0640 -g vault-snapshotd /dev/stdin /etc/vault.d/snapshot.env <<'EOT'
${S3_ENDPOINT}
AWS_ACCESS_KEY_ID=${S3_KEYS.id}
AWS_SECRET_ACCESS_KEY=${S3_KEYS.secret}
VAULT_SNAPSHOTD_NOTIFY_WEBHOOK=${WEBHOOK_URL}
EOT`);
}

/** Everyone can read a new `snapshot.env`. The fix for that must not lock the service out. */
async function expectSecretsToBeHidden(host: ReadmeHost): Promise<void> {
  await host.must('sudo sh -c "cd /etc/vault-snapshotd; chmod 0755 .; chown root: *.env; chmod 0644 *.env"');
  const { stdout, stderr } = await host.type('sudo vault-snapshotd check');
  const [, fix] = /fix: run (.*snapshot\.env')$/m.exec(`${stdout}${stderr}`) ?? [];
  expect(fix, `${stdout}${stderr}`).toBeDefined();
  await host.must(fix!);
}
