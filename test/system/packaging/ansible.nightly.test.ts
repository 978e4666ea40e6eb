// Follows "Ansible" in docs/installing.md, with a cluster of three nodes on three booted hosts.

import { execFile } from 'node:child_process';
import { cp, mkdir, readFile, symlink, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { until } from '../../support/helpers/wait.ts';
import { type HostedNode, startHostedCluster } from '../../support/program/hosted-cluster.ts';
import { blocksOf } from '../../support/repository/docs-blocks.ts';
import { ROOT } from '../../support/repository/root.ts';
import type { ShellResult } from '../../support/servers/hosts/booted-systemd.ts';
import {
  ANSIBLE,
  ANSIBLE_PYTHON,
  installDirectory,
  TESTED_SERVER,
} from '../../support/servers/install/binaries.ts';
import { installServer } from '../../support/servers/install/install.ts';
import { makeSmallPackages } from './small-packages.ts';
// This import builds the program if it is out of date.
import '../../support/program/program.ts';

const exec = promisify(execFile);
const PROGRAM = '/opt/program/bin/vault-snapshotd';
const JOIN = `vault operator raft join -leader-ca-cert=@/etc/vault.d/ca.pem https://vault-2.example.com:8200
vault operator unseal`;
/** On a busy machine, seven runs of the playbook take longer than the usual timeout. */
const TIMEOUT_MS = 1_800_000;
const INLINE_SECRET = 'a-secret-in-the-configuration';
const VARIABLE_SECRET = 'a-secret-in-the-environment-file';

it('sets up three nodes with one command, logs no secret, and changes nothing in a second run', {
  timeout: TIMEOUT_MS,
}, async ({ signal }) => {
  const [{ nodes }] = await Promise.all([
    startHostedCluster(TESTED_SERVER, JOIN),
    installServer(ANSIBLE, console.error, signal),
    installServer(ANSIBLE_PYTHON, console.error, signal),
  ]);
  const [first, leader] = nodes;
  const directory = await prepareControlNode(nodes);
  const secrets = await generateFiles(leader, join(directory, 'vault-snapshotd-setup'));
  const runPlaybook = async (flags = '') => {
    const { code, stdout, stderr } = await runDocumentedCommand(directory, `-vvv --diff ${flags}`);
    for (const secret of secrets) expect(`${stdout}${stderr}`.includes(secret), secret).toBe(false);
    const changes = [...stdout.matchAll(/^vault-\d +: ok=\d+ +changed=(\d+)/gm)].map(([, count]) =>
      Number(count),
    );
    return { code, changes, tail: `${stdout.slice(-5_000)}${stderr}` };
  };
  const readProcessIds = () =>
    Promise.all(nodes.map(({ must }) => must('systemctl show --value --property=MainPID vault-snapshotd')));

  const installed = await runPlaybook();
  expect(installed.code, installed.tail).toBe(0);
  await until('a snapshot', () => leader.must('ls /var/backups/vault-snapshotd/manifests/*.json'));
  expect(await leader.must('vault-snapshotd verify')).toContain('intact');
  for (const node of nodes) {
    await node.must('systemctl is-enabled vault-snapshotd');
    const line = node === leader ? 'Successfully created local snapshot' : 'Not running on leader node';
    await until(line, () => node.must(`journalctl --unit vault-snapshotd --grep '${line}'`));
    const journal = await node.must('journalctl');
    for (const secret of secrets) expect(journal.includes(secret), secret).toBe(false);
  }

  const processIds = await readProcessIds();
  expect(await runPlaybook()).toMatchObject({ code: 0, changes: [0, 0, 0] });

  // A failed check stops at the first node. Once its cause is gone, the next run applies the waiting change.
  const config = join(directory, 'vault-snapshotd-setup/snapshot.json');
  const text = await readFile(config, 'utf8');
  await writeFile(config, text.replace('"1h"', '"2h"'));
  await first.must('chmod 0600 /etc/vault.d/ca.pem');
  expect(await runPlaybook()).toMatchObject({
    code: 2,
    changes: [1],
    tail: expect.stringContaining('ca.pem'),
  });
  expect(await readProcessIds()).toEqual(processIds);
  await first.must('chmod 0644 /etc/vault.d/ca.pem');
  expect(await runPlaybook('--limit vault-1')).toMatchObject({ code: 0 });
  expect((await readProcessIds())[0]).not.toBe(processIds[0]);

  // The notes of a successful check are shown without -v.
  const settings = { addr: first.address, local_storage: { path: '/var/lib/vault-snapshotd/snapshots' } };
  const variables = JSON.stringify({ vault_snapshotd_settings: settings });
  expect(await runDocumentedCommand(directory, `--limit vault-1 -e '${variables}'`)).toMatchObject({
    code: 0,
    stdout: expect.stringMatching(/note.*state directory/),
  });

  // The installation of a package shows why another unit cannot start.
  await first.must(`install -m 0600 /etc/vault-snapshotd/snapshot.json /etc/vault.d/watch.json
    dpkg --remove vault-snapshotd
    ln -s /usr/lib/systemd/system/vault-snapshotd-watch.service /etc/systemd/system/multi-user.target.wants`);
  expect(await runPlaybook('--limit vault-1')).toMatchObject({
    code: 2,
    tail: expect.stringContaining('watch.json: permission denied'),
  });

  // The message about a syntax error must not quote the file.
  await writeFile(config, text.replace(`${INLINE_SECRET}"`, INLINE_SECRET));
  expect(await runPlaybook('--check')).toMatchObject({ code: 2, changes: [0] });
});

/** Gives Python to the nodes. Returns a directory like the operator's clone, with a package and an inventory. */
async function prepareControlNode(nodes: readonly HostedNode[]): Promise<string> {
  const directory = await scratchDirectory();
  await symlink(join(ROOT, 'packaging'), join(directory, 'packaging'));
  await makeSmallPackages(join(directory, 'packages'), `#!/bin/sh\nexec ${PROGRAM} "$@"\n`);
  const hosts: Record<string, object> = {};
  for (const [index, { system, address }] of nodes.entries()) {
    const python = await installDirectory(ANSIBLE_PYTHON);
    await exec('cp', ['-a', `${python}/usr/.`, `${python}/lib`, system.path('/usr')]);
    await mkdir(system.path('/opt/program'));
    await exec('cp', ['-a', join(ROOT, 'bin'), join(ROOT, 'dist'), system.path('/opt/program')]);

    // The hosts have no SSH server. This script runs the last argument of ssh, which is the command.
    const ssh = join(directory, `ssh-${index + 1}`);
    const enter = `env -i HOME=/root PATH=/usr/sbin:/usr/bin nsenter ${system.nsenterArguments([]).join(' ')}`;
    await writeFile(ssh, `#!/bin/sh\nshift $(($# - 1))\nexec ${enter} sh -c "$1"\n`, { mode: 0o755 });
    hosts[`vault-${index + 1}`] = {
      ansible_ssh_executable: ssh,
      vault_snapshotd_settings: { addr: address },
    };
  }
  const vars = {
    ansible_user: 'root',
    ansible_python_interpreter: '/usr/bin/python3.11',
    ansible_ssh_transfer_method: 'piped',
    ansible_pipelining: true,
  };
  await writeFile(join(directory, 'inventory.yaml'), JSON.stringify({ vault: { hosts, vars } }));
  return directory;
}

/** Runs `init` and its script on a node, which can reach Vault, and moves the files. Returns their secrets. */
async function generateFiles({ system, must }: HostedNode, target: string): Promise<readonly string[]> {
  const init = `${PROGRAM} init local tls.ca_cert=/etc/vault.d/ca.pem --ask heartbeat --out /root/setup`;
  await must(`echo http://127.0.0.1:1/${VARIABLE_SECRET} | ${init}`);
  await must('/root/setup/create-role.sh');
  await cp(system.path('/root/setup'), target, { recursive: true });
  await must('rm -r /root/setup');

  const read = (name: string) => readFile(join(target, name), 'utf8');
  const config = JSON.parse(await read('snapshot.json'));
  config.notify.webhook = `http://127.0.0.1:1/${INLINE_SECRET}`;
  await writeFile(join(target, 'snapshot.json'), JSON.stringify(config, null, 2));
  const [, signingKey = ''] = (await read('snapshot-signing-key')).split('\n');
  return [
    signingKey,
    await read('snapshot-role-id'),
    await read('snapshot-secret-id'),
    INLINE_SECRET,
    VARIABLE_SECRET,
  ];
}

async function runDocumentedCommand(directory: string, flags: string): Promise<ShellResult> {
  const blocks = blocksOf(await readFile(join(ROOT, 'docs/installing.md'), 'utf8'));
  const { commands } = blocks.find((block) => block.commands.startsWith('ansible-playbook'))!;
  const PYTHONPATH = await installDirectory(ANSIBLE);
  const PATH = `${dirname(join(PYTHONPATH, ANSIBLE.path))}:${process.env.PATH}`;
  const options = {
    cwd: directory,
    env: { PATH, PYTHONPATH, HOME: directory, LC_ALL: 'C.UTF-8' },
    maxBuffer: 2 ** 26,
  };
  return await exec('sh', ['-c', `${commands} ${flags}`], options).then(
    (output) => ({ code: 0, ...output }),
    (failure: ShellResult) => failure,
  );
}
