// Follows the guides about secrets, engines and drills as an ordinary user, in a terminal of 80 columns. The host
// has only what `init` has written. The test types the answers that a transcript shows, and compares its lines.

import { writeFile } from 'node:fs/promises';
import { expect, it } from 'vitest';
import { until } from '../../support/helpers/wait.ts';
import { blocksOf, missingLines } from '../../support/repository/docs-blocks.ts';
import { readRepositoryFile } from '../../support/repository/root.ts';
import { installSmallPackage } from '../packaging/small-packages.ts';
import { BUCKET, CA_FILE, ReadmeHost, S3_ENDPOINT, S3_KEYS } from './readme-host.ts';
import { Workstation } from './workstation.ts';
// This import builds the program if it is out of date.
import '../../support/program/program.ts';

const SECRETS = readRepositoryFile('docs/recover-secrets.md');
const ENGINES = readRepositoryFile('docs/recover-engines.md');
const PREPARE = readRepositoryFile('docs/prepare-recovery.md');
const DIRECTORY = '/etc/vault-snapshotd';
const REGION = 'eu-central-1';
const S3_VARIABLES = `${S3_ENDPOINT}
AWS_ACCESS_KEY_ID=${S3_KEYS.id}
AWS_SECRET_ACCESS_KEY=${S3_KEYS.secret}`;
const KEY_PROMPTS = [1, 2, 3].map((number) => `Unseal or recovery key ${number} of 3:`);
/** The cluster's name in the guides. */
const CLUSTER_NAME = 'production';

it('recovers secrets, a folder, an engine and a role on a node where nothing is prepared', async () => {
  const { host, follow } = await setUpNode();
  const put = (names: string, value: string) =>
    host.must(`for name in ${names}; do vault kv put $name password=${value}; done`);
  const get = (names: string) =>
    host.must(`for name in ${names}; do vault kv get -field=password $name; echo; done`);
  const overwritten = 'secret/team/ci/db secret/team/ci/smtp';
  const folder = `secret/team/ci/api ${overwritten}`;
  await host.must('vault secrets enable -path=apps kv-v2');
  await until('the new engine', () => put('apps/a apps/b', 'good'));
  await put(`secret/team/db secret/team/ldap secret/team/ci/token ${folder}`, 'good');
  await follow(SECRETS, 'vault-snapshotd snapshot');
  // The guides go back by hours or a day, and this host is younger than that.
  const before = new Date().toISOString();
  const fill = { '3h': before, '1d': before };
  await host.must(`echo '${policyIn(SECRETS)}' | vault policy write team -`);
  const token = await host.must('vault token create -policy=team -field=token');

  await host.must('vault kv metadata delete secret/team/db');
  await follow(SECRETS, 'recover secret/team/db', { token });
  await put('secret/team/ldap', 'bad');
  await follow(SECRETS, 'recover secret/team/ldap', { token });
  await put(overwritten, 'bad');
  await host.must('vault kv delete secret/team/ci/api');
  await put('secret/team/ci/token', 'rotated');
  await follow(SECRETS, 'recover secret/team/ci/', { token });
  expect(await get('secret/team/ci/token')).toBe('rotated\n');
  expect(await get(`secret/team/db secret/team/ldap ${folder}`)).toBe('good\n'.repeat(5));

  await put(overwritten, 'worse');
  await host.must('vault secrets disable apps');
  expect(await follow(SECRETS, 'diff', { fill, prompts: KEY_PROMPTS })).toMatch(/apps\/a +removed/);
  const lookAround = { '1d': `${before} -- vault kv get -field=password apps/a` };
  expect(await follow(SECRETS, 'shell', { fill: lookAround, prompts: KEY_PROMPTS })).toContain('good');
  const prompts = ['Your Vault token:', ...KEY_PROMPTS];
  expect(await follow(SECRETS, '--versions', { token, prompts })).toContain('raft_snapshot-');
  await writeFile(host.system.path('/root/unseal-keys'), host.unsealKeys.join('\n'), { mode: 0o600 });
  await follow(SECRETS, '--overwrite --yes', { token, fill, isLoggedIn: true });
  await follow(ENGINES, 'recover apps/');
  expect(await get(`${overwritten} apps/a apps/b`)).toBe('good\n'.repeat(4));

  // single-role.test.ts runs the commands that copy a role in such a shell.
  const copy = 'vault kv get -field=password apps/a | live vault kv put apps/copy password=-';
  await follow(ENGINES, 'shell --before', {
    fill: { '3h': `${before} -- bash -ec '${copy}'` },
    prompts: KEY_PROMPTS,
    isLoggedIn: true,
  });
  expect(await get('apps/copy')).toBe('good\n');
  const listRaw = { '3h': `${before} -- vault list sys/raw/core` };
  expect(
    await follow(ENGINES, 'shell --raw', { fill: listRaw, prompts: KEY_PROMPTS, isLoggedIn: true }),
  ).toMatch(/private keys.*key 1 of 3.*mounts/s);
});

it('prepares a host without the daemon, and drills there by hand and with the timer', async () => {
  const { host, follow } = await setUpNode();
  await host.must('sudo vault-snapshotd snapshot');
  await follow(PREPARE, 'tar -czC');
  expect(await host.must('stat -c %a ~/*.tar.gz; tar -tzf ~/*.tar.gz')).toMatch(
    /^600\n.*^vault-snapshotd\/snapshot-signing-key$/ms,
  );

  // This host also plays the host for drills, so the node's files move to where only "ssh" finds them.
  const { public_key } = JSON.parse(await host.must(`sudo cat ${DIRECTORY}/snapshot.json`));
  const workstation = new Workstation(host.system);
  await workstation.addNode('drill-1');
  await workstation.addViewOfHost('vault-1');
  await host.must(`sudo sh -ec 'mv ${DIRECTORY}/* /nodes/vault-1; rm -rf /var/lib/vault-snapshotd'`);
  const fill = {
    'vault.example.com': '127.0.0.1',
    '<CA file>': CA_FILE,
    '<bucket>': BUCKET,
    '<region>': REGION,
    '<public key>': public_key,
  };
  await workstation.paste(blocksOf(PREPARE).find(({ commands }) => commands.includes('scp'))!.commands);
  await follow(PREPARE, 'recovery.json <<', { fill });
  await writeFile(host.system.path(`${DIRECTORY}/recovery.env`), S3_VARIABLES, { mode: 0o600 });
  expect(await follow(PREPARE, 'list --config')).toContain('raft_snapshot-');
  await follow(PREPARE, 'drill --keys -');

  await writeFile(host.system.path(`${DIRECTORY}/keys`), host.unsealKeys.join('\n'), { mode: 0o600 });
  await follow(PREPARE, 'drill.json <<', { fill });
  await follow(PREPARE, 'vault-snapshotd-drill.timer');
  await follow(PREPARE, 'report --config');
  await expectTimerToReadSealFile(host);
  await host.must('ln -s /usr/bin/vault ~/vault-new');
  expect(await follow(PREPARE, '--rehearse', { prompts: KEY_PROMPTS })).toContain('restored and read');
});

it('shows the same policy for secrets in both guides', () => {
  expect(policyIn(SECRETS)).toBe(policyIn(PREPARE));
});

/** This cluster has no KMS, so the file has no stanza. The drill still fails if it cannot read the file. */
async function expectTimerToReadSealFile({ system }: ReadmeHost): Promise<void> {
  const [, credential, path] = /`(LoadCredential=seal[^`]+)`.*?`(\/run\/[^`]+)`/s.exec(PREPARE) ?? [];
  await writeFile(system.path(`${DIRECTORY}/seal.hcl`), '# no stanza\n', { mode: 0o600 });
  const commands = `echo ${credential} >>/etc/systemd/system/vault-snapshotd-drill.service.d/keys.conf
sed -i '1a "drill": { "seal_file": "${path}" },' ${DIRECTORY}/drill.json
systemctl daemon-reload
systemctl start vault-snapshotd-drill || { journalctl --unit vault-snapshotd-drill >&2; exit 1; }`;
  await system.must('sh', '-ec', commands);
}

function policyIn(page: string): string {
  return /```hcl\n(path "secret\/[^`]+)```/.exec(page)![1]!;
}

interface StepOptions {
  /** The user's token. The default is the root token. */
  readonly token?: string;
  /** Whether the token is in the user's environment. */
  readonly isLoggedIn?: boolean;
  /** Replacements for the placeholders in the commands. */
  readonly fill?: Readonly<Record<string, string>>;
  /** The prompts of a block that shows no output. */
  readonly prompts?: readonly string[];
}

/** Boots a node, and sets it up with `init`. */
async function setUpNode() {
  const host = await ReadmeHost.boot(process.execPath);
  await installSmallPackage(host.system);
  const rootToken = await host.must('printf %s "$VAULT_TOKEN"');
  await host.must(`sudo vault-snapshotd init s3 s3_bucket=${BUCKET} s3_region=${REGION} tls.ca_cert=${CA_FILE}
echo "$VAULT_TOKEN" | sudo ${DIRECTORY}/create-role.sh
echo '${S3_VARIABLES}' | sudo tee -a ${DIRECTORY}/snapshot.env`);
  const clusterName = JSON.parse(await host.must('vault status -format=json')).cluster_name;

  /** Runs the first block of the page that contains this text, and returns what the terminal shows. */
  async function follow(page: string, text: string, options: StepOptions = {}): Promise<string> {
    const { token = rootToken, isLoggedIn = false, fill = {}, prompts = [] } = options;
    const { commands, shown } = blocksOf(page).find((block) => block.commands.includes(text))!;
    const filled = Object.entries(fill).reduce((result, pair) => result.replaceAll(...pair), commands);
    const login = isLoggedIn ? `export VAULT_TOKEN=${token}` : '';
    const terminal = host.openTerminal(`set -e; cd; ${login}\n${filled}`, 80);
    for (const line of [...prompts, ...shown]) {
      const [, question, answer] = /(\[y\/N\]|quit\]|or n\]|\):) (\S+|all but .+)$/.exec(line) ?? [];
      const secret = line === 'Your Vault token:' ? token : host.unsealKeys[KEY_PROMPTS.indexOf(line)];
      const input = secret ?? answer?.replace(CLUSTER_NAME, clusterName);
      if (input === undefined) continue;
      await terminal.until(`${question ?? line} `);
      terminal.type(`${input}\n`);
    }
    expect(await terminal.ended, terminal.screen).toBe(0);
    // A progress message ends with a carriage return, and the next text replaces it.
    const lines = terminal.lines.map((line) => line.split('\r').at(-1));
    // Whether a change has one time or two depends on whether its writes fall into the same second.
    const withOneTime = (text: string) => text.replaceAll(/between (\S+ \S+Z) and .*/g, 'at $1');
    const output = withOneTime(lines.join('\n').replaceAll(clusterName, CLUSTER_NAME));
    expect(missingLines(shown.map(withOneTime), output), output).toEqual([]);
    return output;
  }
  return { host, follow };
}
