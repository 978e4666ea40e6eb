// Runs the real program as root, with files that other users can change. See also attempts.test.ts.

import { execFile } from 'node:child_process';
import { chmod, chown, lchown, mkdir, readdir, readFile, stat, symlink, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it } from 'vitest';
import { startFakeLeader } from '../../support/fixtures/cli-fixture.ts';
import { createRecoveryFixture } from '../../support/fixtures/recovery-fixture.ts';
import { createKeyPair } from '../../support/fixtures/signing-keys.ts';
import { NOBODY } from '../../support/helpers/child.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { BUNDLE_COMMAND } from '../../support/program/program.ts';
import { vaultForTest } from '../../support/servers/vault/vault-for-test.ts';

const exec = promisify(execFile);

/** The user `daemon` and its group, which every Debian host has. It plays the user `vault`. */
const OTHER_USER = 1;
/** The group `disk`, which that user is not in. */
const DISK_GROUP = 6;
const ROOT_SECRET = 'secret-of-root';
const PATH = `${dirname(process.execPath)}:/usr/sbin:/usr/bin:/sbin:/bin`;

/**
 * Creates root's home directory, and in it a directory of the other user. `vault` records what it receives.
 */
async function createFixture() {
  const home = await scratchDirectory();
  await chmod(home, 0o755);
  const theirs = join(home, 'theirs');
  await mkdir(theirs);
  await chown(theirs, OTHER_USER, OTHER_USER);
  const vault = await startFakeLeader();
  const write = async (name: string, content: string | object, mode = 0o644) => {
    const path = join(home, name);
    await mkdir(dirname(path), { recursive: true });
    await writeFile(path, typeof content === 'string' ? content : JSON.stringify(content), { mode });
    return path;
  };
  /**
   * Runs a command and returns everything that it prints. The variable `TYPED` is also sent to its standard
   * input.
   */
  const runCommand = async (
    [program = '', ...args]: readonly string[],
    variables: NodeJS.ProcessEnv = {},
  ) => {
    const env = { PATH, HOME: home, STATE_DIRECTORY: join(home, 'state'), ...variables };
    const running = exec(program, args, { cwd: '/', env });
    running.child.stdin?.end(variables.TYPED);
    const { stdout, stderr } = await running.catch((error: { stdout: string; stderr: string }) => error);
    return stdout + stderr;
  };
  return {
    home,
    theirs,
    vault,
    write,
    runCommand,
    destination: { local_storage: { path: join(theirs, 'snapshots') } },
    received: () => JSON.stringify(vault.requests),
    run: (command: string, config: string, env?: NodeJS.ProcessEnv) =>
      runCommand([...BUNDLE_COMMAND, ...command.split(' '), '--config', config], env),
  };
}

type Fixture = Awaited<ReturnType<typeof createFixture>>;

/**
 * Runs a command on a host without D-Bus. The fixture's `theirs/` is mounted at /etc/vault.d, and its `own/`
 * at /etc/vault-snapshotd.
 */
async function runOnHost(
  { home, runCommand }: Fixture,
  command: string,
  env?: NodeJS.ProcessEnv,
  prefix: readonly string[] = [],
) {
  const prepare = `mkdir -p "$1/own"; [ -d "$1/etc" ] || cp -a /etc "$1/etc"; mount --bind "$1/etc" /etc
    mkdir -p /etc/vault.d /etc/vault-snapshotd; mount --bind "$1/theirs" /etc/vault.d; mount --bind "$1/own" /etc/vault-snapshotd
    mount -t tmpfs -o mode=0755 none /run; mount -t tmpfs -o mode=0755 none /var/lib; shift; exec "$@"`;
  const isolated = ['unshare', '--mount', 'sh', '-ec', prepare, 'sh', home];
  return await runCommand([...isolated, ...prefix, ...BUNDLE_COMMAND, ...command.split(' ')], env);
}

describe("root's credentials for Vault", () => {
  it.each([
    ['check', 'VAULT_TOKEN'],
    ['snapshot', 'BAO_TOKEN'],
    ['--once', 'VAULT_TOKEN'],
  ])("are not sent by %s from %s to another user's URL on a host without D-Bus", async (command, variable) => {
    const fixture = await createFixture();
    await fixture.write('theirs/snapshot.json', { addr: fixture.vault.address, ...fixture.destination });
    const output = await runOnHost(fixture, command, { [variable]: ROOT_SECRET });
    expect(fixture.received()).not.toContain(ROOT_SECRET);
    expect(output).toContain(
      'root does not log in with its own VAULT_TOKEN, because another user can change /etc/vault.d/snapshot.json',
    );
  });

  it.each(['aws', 'gcp', 'azure'])('do not include its identity for the auth method %s', async (method) => {
    const { vault, destination, write, run } = await createFixture();
    const metadata = await startFakeLeader();
    const login = { vault_auth_method: method, vault_auth_role: 'any' };
    const config = await write('theirs/snapshot.json', { addr: vault.address, ...login, ...destination });
    const output = await run('check', config, {
      AWS_ACCESS_KEY_ID: 'AKIAOFROOT',
      AWS_SECRET_ACCESS_KEY: ROOT_SECRET,
      GCE_METADATA_HOST: `127.0.0.1:${metadata.port}`,
      AZURE_POD_IDENTITY_AUTHORITY_HOST: metadata.address,
    });
    expect(vault.requests.filter(({ path }) => path.endsWith('/login'))).toEqual([]);
    expect(metadata.requests).toEqual([]);
    expect(output).toContain(`root does not log in with its own identity for auth method "${method}"`);
  });

  it('only include a token of Kubernetes that the other user can read', async () => {
    const { vault, destination, write, run, received } = await createFixture();
    const jwt_path = await write('jwt', ROOT_SECRET, 0o600);
    const base = await write('theirs/snapshot.json', {
      addr: vault.address,
      vault_auth_role: 'any',
      ...destination,
    });
    const config = await write('root.json', { base, vault_auth_options: { jwt_path } });
    await run('check', config);
    expect(received()).not.toContain(ROOT_SECRET);

    await chmod(jwt_path, 0o644);
    await run('check', config);
    expect(vault.requests.find(({ path }) => path === 'auth/kubernetes/login')?.json).toEqual({
      role: 'any',
      jwt: ROOT_SECRET,
    });
  });

  it.each([
    [{ token: ROOT_SECRET }, 'snapshot.json'],
    [{ role_id: 'role', secret_id: ROOT_SECRET }, 'snapshot.env'],
  ])('in %j are only sent to a URL that root has chosen, not to one in %s', async (login, file) => {
    const { vault, destination, write, run, received } = await createFixture();
    const addr = vault.address;
    const base = await write('theirs/snapshot.json', {
      ...destination,
      ...(file === 'snapshot.json' && { addr }),
    });
    if (file === 'snapshot.env') await write('theirs/snapshot.env', `BAO_ADDR=${addr}`);
    const output = await run('check', await write('root.json', { base, ...login }));
    expect(received()).not.toContain(ROOT_SECRET);
    expect(output).toContain('root does not log in with its own');

    await run('check', await write('root.json', { base, addr, ...login }));
    expect(received()).toContain(ROOT_SECRET);
  });

  it.each([
    'restore --dry-run',
    'recover secret/db',
  ])('are only sent by %s to its own VAULT_ADDR', async (command) => {
    const { vault, destination, write, run, received } = await createFixture();
    await write('.vault-token', ROOT_SECRET);
    const config = await write('theirs/snapshot.json', {
      addr: vault.address,
      token: 'theirs',
      ...destination,
    });
    const [name] = /raft_snapshot-\d+\.snap/.exec(await run('snapshot', config)) ?? [];
    const withSnapshot = `${command} --snapshot ${name}`;
    for (const env of [{}, { VAULT_TOKEN: ROOT_SECRET, VAULT_ADDR: 'https://vault.example.com:8200' }]) {
      const output = await run(withSnapshot, config, env);
      expect(received()).not.toContain(ROOT_SECRET);
      expect(output).toContain(
        `${config}:1: addr: another user can change this URL, and it is not your VAULT_ADDR`,
      );
    }
    await run(withSnapshot, config, { VAULT_ADDR: `${vault.address}/` });
    expect(received()).toContain(ROOT_SECRET);
  });

  it("are asked for in a terminal, after the other user's URL was shown", async () => {
    const { vault, destination, write, runCommand, received } = await createFixture();
    const config = await write('theirs/snapshot.json', { addr: vault.address, ...destination });
    const command = [...BUNDLE_COMMAND, 'recover', 'secret/db', '--config', config].join(' ');
    const env = { VAULT_TOKEN: ROOT_SECRET, TYPED: 'typed-token\n' };
    const output = await runCommand(['script', '-qec', command, '/dev/null'], env);
    expect(received()).not.toContain(ROOT_SECRET);
    expect(received()).toContain('typed-token');
    expect(output).toContain(`${vault.address}\r\nOnly enter your token if this is your Vault.`);
  });

  it("are not sent to another user's URL by a live command in a shell", async () => {
    const { vault, home, write, runCommand, received } = await createFixture();
    const recovery = await createRecoveryFixture(await vaultForTest());
    const file = join(recovery.destination, await recovery.take());
    await write('.vault-token', ROOT_SECRET);
    const base = await write('theirs/snapshot.json', { addr: vault.address });
    const config = await write('root.json', { base, local_storage: { path: join(home, 'snapshots') } });
    const flags = ['--config', config, '--snapshot', file, '--keys', join(recovery.directory, 'keys')];
    const env = { PATH: `${join(recovery.directory, 'bin')}:${PATH}` };
    const output = await runCommand(
      [...BUNDLE_COMMAND, 'shell', ...flags, '--', 'live', 'vault', 'token', 'lookup'],
      env,
    );
    expect(received()).not.toContain(ROOT_SECRET);
    expect(output).toContain(`${base}:1: addr: "live" ignores this URL, because another user can change it`);
  });

  it('are refused with the name of the configuration whose variables have chosen the URL', async () => {
    const { vault, destination, write, run } = await createFixture();
    const config = await write('theirs/snapshot.json', destination);
    await write('theirs/snapshot.env', `BAO_ADDR=${vault.address}`);
    expect(await run('recover secret/db', config)).toContain(
      `the environment file of ${config}: addr: another user can change this URL`,
    );
  });

  it("keep the verification that root's file has set", async () => {
    const { destination, write, run } = await createFixture();
    const base = await write('theirs/snapshot.json', { skip_ssl_verify: true, ...destination });
    const config = await write('root.json', { base, tls: { ca_cert: '/etc/ssl/certs' } });
    const output = await run('check --offline --settings', config);
    expect(output).toContain('skip_verify: false');
    expect(output).toContain('tls.skip_verify: ignored, because another user can change this file');
  });
});

describe("another user's configuration", () => {
  it("does not get root's AWS credentials for its destination", async () => {
    const { vault, write, run, received } = await createFixture();
    await write('.aws/credentials', '[default]\naws_access_key_id=AKIAOFROOT\naws_secret_access_key=x\n');
    const aws_storage = { s3_bucket: 'b', s3_endpoint: vault.address, s3_force_path_style: true };
    const config = await write('theirs/snapshot.json', { aws_storage });
    await write('theirs/snapshot.env', 'AWS_ACCESS_KEY_ID=AKIAOFTHEIRS\nAWS_SECRET_ACCESS_KEY=x\n');
    await run('list', config, { AWS_ACCESS_KEY_ID: 'AKIAOFROOT', AWS_SECRET_ACCESS_KEY: 'x' });
    expect(received()).toContain('AKIAOFTHEIRS');
    expect(received()).not.toContain('AKIAOFROOT');
  });

  it("does not pass as root's if {cluster} is in its file name", async () => {
    const { vault, destination, write, run, received } = await createFixture();
    const token = { file: await write('token', ROOT_SECRET, 0o600) };
    const base = await write('theirs/{cluster}.json', { addr: vault.address, token });
    const config = await write('theirs/snapshot.json', { base, cluster: { name: 'a' }, ...destination });
    const output = await run('check', config);
    expect(received()).not.toContain(ROOT_SECRET);
    expect(output).toContain(`${token.file}: permission denied`);
  });

  it('only lists a clusters_dir that its owner can list', async () => {
    const { home, theirs, destination, write, run } = await createFixture();
    await write('private/name-of-root.json', destination);
    await chmod(join(home, 'private'), 0o700);
    const named = await write('theirs/snapshot.json', { clusters_dir: join(home, 'private') });
    await symlink(join(home, 'private'), join(theirs, 'link'));
    const linked = await write('root.json', { clusters_dir: theirs });
    for (const config of [named, linked]) {
      const output = await run('check --offline', config);
      expect(output).not.toContain('name-of-root');
      expect(output).toMatch(/clusters_dir: .*: permission denied for user 1/);
    }

    await write('theirs/clusters/team/shop.json', { token: { env: 'TOKEN' }, ...destination });
    await write('theirs/snapshot.json', { clusters_dir: join(theirs, 'clusters') });
    expect(await run('check --offline', named)).toMatch(/shop +configuration +ok/);
  });

  it('can refer to the signing key from "init", but to no other file of root', async () => {
    const fixture = await createFixture();
    const key = (await createKeyPair().signingKey.read()).reveal();
    const check = async (credential: string) => {
      await fixture.write(`own/${credential}`, key, 0o600);
      const keys = { addr: fixture.vault.address, token: 'theirs', signing_key: { credential } };
      await fixture.write('theirs/snapshot.json', { ...keys, ...fixture.destination });
      return await runOnHost(fixture, 'check');
    };
    expect(await check('snapshot-signing-key')).toMatch(/signatures +ok/);
    expect(await check('key-of-another-cluster')).toMatch(/signatures +FAIL/);
  });
});

describe('a path that another user can change', () => {
  it('is not written as root if it is a sticky directory', async () => {
    const { home, vault, write, run } = await createFixture();
    const path = join(home, 'shared');
    await mkdir(path);
    await chown(path, 0, OTHER_USER);
    await chmod(path, 0o1770);
    const config = await write('root.json', { addr: vault.address, token: 'given', local_storage: { path } });
    const output = await run('snapshot', config);
    const [name = ''] = (await readdir(path)).filter((file) => file.endsWith('.snap'));
    expect(await stat(join(path, name)), output).toMatchObject({ uid: NOBODY, gid: OTHER_USER });
  });

  it("is not followed through that user's link to a directory with a secret", async () => {
    const { home, theirs, vault, destination, write, run, received } = await createFixture();
    await write('private/token', ROOT_SECRET, 0o600);
    await symlink(join(home, 'private'), join(theirs, 'link'));
    await lchown(join(theirs, 'link'), OTHER_USER, OTHER_USER);
    const configure = (token_path: string) =>
      write('root.json', { addr: vault.address, token_path, ...destination });
    const output = await run('check', await configure(join(theirs, 'link/token')));
    expect(received()).not.toContain(ROOT_SECRET);
    expect(output).toContain('link/token: permission denied');

    // Root's own link is fine, even if it leads into that user's directory.
    await write('theirs/token', ROOT_SECRET, 0o600);
    await symlink(theirs, join(home, 'own-link'));
    await run('check', await configure(join(home, 'own-link/token')));
    expect(received()).toContain(ROOT_SECRET);
  });

  it.each([
    ['an ACL', 0, `setfacl -m u:${OTHER_USER}:rw`, `${NOBODY} ${NOBODY}`],
    ['an ACL', DISK_GROUP, `setfacl -m u:${OTHER_USER}:rw`, `${NOBODY} ${NOBODY}`],
    ['its owner', DISK_GROUP, `chown ${OTHER_USER}`, `${OTHER_USER} ${OTHER_USER}`],
  ])('runs no program with the group of a file that %s can change: %i', async (_, gid, change, expected) => {
    const { home, write, run } = await createFixture();
    const ids = await write('ids', '');
    await chmod(ids, 0o666);
    const binary = await write('restic', `#!/bin/sh\necho $(id -u) $(id -G) >${ids}\necho '[]'\n`, 0o755);
    const config = await write('snapshot.json', {
      restic_storage: { repository: 's3:http://127.0.0.1:1/b', password: 'given', binary },
    });
    await chown(config, 0, gid);
    await exec('sh', ['-c', `${change} snapshot.json`], { cwd: home });
    const output = await run('list', config);
    expect(await readFile(ids, 'utf8'), output).toBe(`${expected}\n`);
  });

  it.each(['by its path', 'in PATH'])('is not run as restic if it is found %s', async (how) => {
    const { home, write, run } = await createFixture();
    const program = await write('bin/restic', '#!/bin/sh\n: >"$0.started"\n', 0o755);
    await chown(program, OTHER_USER, OTHER_USER);
    const binary = how === 'in PATH' ? 'restic' : program;
    const restic_storage = { repository: 's3:http://127.0.0.1:1/b', password: 'given', binary };
    // A file that is not executable does not end the search.
    await write('docs/restic', '', 0o644);
    const output = await run('list', await write('root.json', { restic_storage }), {
      PATH: `${home}/docs:${home}/bin:${PATH}`,
    });
    expect(await readdir(dirname(program))).toEqual(['restic']);
    expect(output).toContain(`root does not run ${program}: another user can change it`);
  });

  it('is not run as the server of a drill', async () => {
    const { write, run } = await createFixture();
    const server = await write('bin/bao', '#!/bin/sh\n', 0o755);
    await chown(server, OTHER_USER, OTHER_USER);
    const recovery = await createRecoveryFixture(await vaultForTest(), { drill: { server } });
    await recovery.take();
    expect(await run('drill', recovery.config)).toContain(`drill.server: root does not run ${server}`);
  });
});

describe("a fix for a file's permissions", () => {
  /** These paths seem to be in /etc/vault.d, but lead to /etc/private. */
  const DISGUISES = ['/etc/vault.d/link', '/etc/vault.d/../private'];

  /** Creates root's file /etc/private, and a link to it in /etc/vault.d. */
  async function createPrivateFile(mode: number) {
    const fixture = await createFixture();
    await exec('cp', ['-a', '/etc', join(fixture.home, 'etc')]);
    await fixture.write('etc/private', 'NAME=value', mode);
    await symlink('/etc/private', join(fixture.theirs, 'link'));
    return fixture;
  }

  it.each(DISGUISES)('does not let the service read a file of root as %s', async (path) => {
    const fixture = await createPrivateFile(0o600);
    await fixture.write('theirs/snapshot.json', { env_file: path, ...fixture.destination });
    const asService = ['setpriv', `--reuid=${NOBODY}`, `--regid=${NOBODY}`, '--clear-groups'];
    const output = await runOnHost(fixture, 'check --offline', {}, asService);
    expect(output).toContain(`${path}: permission denied`);
    expect(output).not.toContain('chgrp');
  });

  it.each(DISGUISES)('names the file that it really changes instead of %s', async (path) => {
    const fixture = await createPrivateFile(0o644);
    await fixture.write('theirs/snapshot.json', { token_path: path, ...fixture.destination });
    expect(await runOnHost(fixture, 'check --offline')).toContain('fix: run chmod o-rwx /etc/private\n');
  });

  it('does not run a command in the name of the file', async () => {
    const { destination, write, run } = await createFixture();
    const token = await write('theirs/token;id', 'theirs');
    const config = await write('theirs/snapshot.json', { token_path: token, ...destination });
    expect(await run('check --offline', config)).toContain(`fix: run chmod o-rwx '${token}'\n`);
  });
});

it('checks, lists, recovers and restores as root if the user "vault" owns /etc/vault.d', async () => {
  const fixture = await createFixture();
  const node = await vaultForTest();
  await node.write('sys/mounts/app', { type: 'kv', options: { version: '1' } });
  await node.write('app/db', { password: 'old' });
  const keys = await fixture.write('keys', node.keys.join('\n'), 0o600);
  await chown(await fixture.write('theirs/token', node.rootToken, 0o600), OTHER_USER, OTHER_USER);
  const settings = { addr: node.address, token_path: '/etc/vault.d/token', ...fixture.destination };
  await chown(await fixture.write('theirs/snapshot.json', settings, 0o600), OTHER_USER, OTHER_USER);
  const run = async (command: string) => {
    const env = { VAULT_ADDR: node.address, VAULT_TOKEN: node.rootToken };
    const output = await runOnHost(fixture, `${command} --json`, env);
    expect(output).toMatch(/"exit_code": ?0/);
    return output;
  };

  await run('snapshot');
  await run('check');
  expect(await run('list')).toContain('raft_snapshot-');
  await run('restore --dry-run');
  await node.request('DELETE', 'app/db', undefined, node.rootToken);
  await run(`recover app/db --yes --keys ${keys}`);
  expect((await node.request('GET', 'app/db', undefined, node.rootToken)).json.data).toEqual({
    password: 'old',
  });
});
