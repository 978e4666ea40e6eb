// Tests how `recover` restores a disabled secrets engine or auth method. KV and transit engines are recovered
// through their API. All others are checked in an isolated server, and then written with `sys/raw`.

import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdir, readFile, writeFile } from 'node:fs/promises';
import { dirname } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import {
  clusterNameOf,
  createRecoveryFixture,
  type RecoveryFixture,
  type RecoveryOutput,
} from '../../../support/fixtures/recovery-fixture.ts';
import { createKeyPair } from '../../../support/fixtures/signing-keys.ts';
import { onTestFinished } from '../../../support/helpers/test-end.ts';
import { until } from '../../../support/helpers/wait.ts';
import { BUNDLE_COMMAND } from '../../../support/program/program.ts';
import { passThrough } from '../../../support/proxies/proxy.ts';
import { proxyForTest } from '../../../support/proxies/proxy-for-test.ts';
import { OPENBAO, TESTED_PROGRAM, TESTED_SERVER } from '../../../support/servers/install/binaries.ts';
import { removeVault, startVault } from '../../../support/servers/vault/vault.ts';
import { createToken, rekey } from '../../../support/servers/vault/vault-data.ts';
import { vaultForTest } from '../../../support/servers/vault/vault-for-test.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';

type ResponseData = Record<string, string>;

const plaintext = Buffer.from('order 4711').toString('base64');
const outcomesOf = ({ rows }: RecoveryOutput) =>
  rows.map(({ path, in_vault, result }) => [path, in_vault, result]);

describe('recover', () => {
  let node: VaultNode;
  let confirmFlags: readonly string[];

  beforeAll(async () => {
    node = await startVault({ shares: 3, threshold: 2, extraConfig: 'raw_storage_endpoint = true' });
    confirmFlags = ['--confirm', await clusterNameOf(node)];
  });

  afterAll(() => node && removeVault(node));

  const argsOf = ({ config }: RecoveryFixture, ...args: readonly string[]) => [
    'recover',
    '--json',
    '--config',
    config,
    ...args,
  ];
  const recover = (fixture: RecoveryFixture, ...args: readonly string[]) =>
    fixture.call(argsOf(fixture, ...confirmFlags, ...args));
  /** Returns the paths of all secrets engines, joined by commas. */
  const listMounts = async () => Object.keys((await request('GET', 'sys/mounts')).data).join();
  /** Sends a request with the root token. `path` can begin with a namespace. */
  const request = async (method: string, path: string, body?: object) => {
    const { json, status, text } = await node.request(method, path, body, node.rootToken);
    return { status, text, data: (json.data ?? {}) as ResponseData, auth: json.auth };
  };
  const enable = async (mount: string, type: string, options = {}) => {
    await node.write(mount, { type, ...options });
    await until('the new mount', async () => {
      const { status, data } = await request('GET', mount);
      return status === 200 && data.uuid;
    });
  };

  it('recovers disabled KV and transit engines without sys/raw', async () => {
    const fixture = await createRecoveryFixture(node);
    await enable('sys/mounts/shop', 'kv', { options: { version: '2' }, description: 'our shop' });
    await enable('sys/mounts/plain', 'kv');
    await enable('sys/mounts/keys', 'transit', { config: { max_lease_ttl: '100h' } });
    for (const name of ['db', 'team/api']) await node.write(`shop/data/${name}`, { data: { name } });
    await node.write('plain/a', { number: 1 });
    await node.write('keys/keys/orders');
    const { data: encrypted } = await request('PUT', 'keys/encrypt/orders', { plaintext });
    const source = await fixture.take();
    for (const mount of ['shop', 'plain', 'keys']) await request('DELETE', `sys/mounts/${mount}`);
    // The latest snapshot has none of these engines.
    await fixture.take();

    const planned = await recover(fixture, 'shop/', '--dry-run');
    expect(outcomesOf(planned), planned.stderr).toEqual([['shop/', 'missing', 'recoverable']]);
    expect((await request('GET', 'sys/mounts/shop')).status).toBe(400);
    expect((await recover(fixture, 'shop/team/')).problems[0]?.fix).toContain(
      'vault-snapshotd recover shop/"',
    );
    // As for a restore, only the name of the cluster confirms the recovery of an engine.
    expect(await fixture.call(argsOf(fixture, 'shop/', '--yes'))).toMatchObject({ code: 5 });
    expect(await fixture.call(argsOf(fixture, 'shop/'), {}, async () => 'y')).toMatchObject({ code: 5 });
    const done = await recover(fixture, 'shop/', 'plain/', 'keys/');
    expect(done.stderr).toContain(`current state saved: ${fixture.destination}`);
    const saved = (await readdir(`${fixture.destination}/manifests`)).sort().at(-1);
    const { keep } = JSON.parse(await readFile(`${fixture.destination}/manifests/${saved}`, 'utf8'));
    expect(keep.also).toContain(source);
    expect(outcomesOf(done), done.stderr).toEqual([
      ['shop/', 'missing', 'recovered'],
      ['plain/', 'missing', 'recovered'],
      ['keys/', 'missing', 'recovered'],
    ]);
    expect((await request('GET', 'shop/data/team/api')).data).toMatchObject({ data: { name: 'team/api' } });
    expect((await request('GET', 'plain/a')).data).toEqual({ number: 1 });
    expect((await request('PUT', 'keys/decrypt/orders', encrypted)).data).toEqual({ plaintext });
    expect((await request('GET', 'sys/mounts/shop')).data).toMatchObject({ description: 'our shop' });
    expect((await request('GET', 'sys/mounts/keys')).data.config).toMatchObject({ max_lease_ttl: 360_000 });
  });

  it('recovers other engines and auth methods with everything in them', async () => {
    const fixture = await createRecoveryFixture(node, {}, { isOperatorRoot: true });
    await enable('sys/mounts/pki', 'pki', { config: { max_lease_ttl: '9000h' } });
    await enable('sys/mounts/ssh', 'ssh', { seal_wrap: true });
    await enable('sys/auth/roles', 'approle');
    await enable('sys/auth/people', 'userpass');
    await node.write('sys/auth/people/tune', { user_lockout_config: { lockout_threshold: '2' } });
    const root = { common_name: 'root', issuer_name: 'first', ttl: '8000h' };
    const { data: ca } = await request('PUT', 'pki/root/generate/internal', root);
    await node.write('pki/roles/web', { allow_any_name: true });
    const { data: revoked } = await request('PUT', 'pki/issue/web', { common_name: 'a' });
    await node.write('pki/revoke', { serial_number: revoked.serial_number });
    const { data: ssh } = await request('PUT', 'ssh/config/ca', { generate_signing_key: true });
    await node.write('auth/roles/role/web', { token_policies: 'default' });
    const { data: role } = await request('GET', 'auth/roles/role/web/role-id');
    const { data: secret } = await request('PUT', 'auth/roles/role/web/secret-id');
    await node.write('auth/people/users/ada', { password: 'of ada' });
    await fixture.take();
    for (const mount of ['mounts/pki', 'mounts/ssh', 'auth/roles', 'auth/people'])
      await request('DELETE', `sys/${mount}`);

    const done = await recover(fixture, 'pki/', 'ssh/', 'auth/roles/', 'auth/people/');
    expect(
      done.rows.map(({ result }) => result),
      done.stderr,
    ).toEqual(Array(4).fill('recovered'));
    expect((await request('GET', 'pki/issuer/first')).data).toMatchObject({ issuer_id: ca.issuer_id });
    expect((await request('PUT', 'pki/issue/web', { common_name: 'b' })).status).toBe(200);
    const { data: crl } = await request('GET', 'pki/cert/crl');
    const listed = execFileSync('openssl', ['crl', '-noout', '-text'], { input: crl.certificate }).toString();
    expect(listed).toContain(revoked.serial_number?.replaceAll(':', '').toUpperCase());
    expect((await request('GET', 'ssh/config/ca')).data.public_key).toBe(ssh.public_key);
    expect((await request('PUT', 'auth/roles/login', { ...role, secret_id: secret.secret_id })).status).toBe(
      200,
    );
    expect((await request('PUT', 'auth/people/login/ada', { password: 'of ada' })).status).toBe(200);
    expect(await listMounts()).not.toContain('incomplete');
    expect((await request('GET', 'sys/mounts/ssh')).data.seal_wrap).toBe(true);
    expect(done.problems.filter(({ message }) => message.includes('user_lockout_config'))).toHaveLength(1);
    expect(done.problems[1]?.message).toMatch(/^certificates revoked after 20.*Z are valid again$/);
    expect(done.summary?.[2]).toMatch(new RegExp(`^to undo this, .*: ${TESTED_PROGRAM} auth disable roles$`));
    expect(await fixture.logged()).toMatch(
      /^ada writes pki\/ from raft_snapshot-\d+\.snap to .* with sys\/raw$/m,
    );
    expect(await recover(fixture, 'pki/')).toMatchObject({
      code: 5,
      problems: [
        {
          message: 'pki/: is in use; nothing was written to Vault',
          fix: expect.stringContaining('#a-new-engine-is-in-the-way'),
        },
      ],
    });
  });

  it('finds the old engine behind a new one that was moved away, and explains wrong paths', async () => {
    const fixture = await createRecoveryFixture(node);
    await enable('sys/mounts/app/notes', 'kv');
    await node.write('app/notes/a', { old: true });
    await fixture.take();
    await request('DELETE', 'sys/mounts/app/notes');
    const fixFor = async (...args: string[]) => (await recover(fixture, ...args)).problems[0]?.fix;
    expect(await fixFor('app/notes')).toContain('slash at the end');
    expect(await fixFor('Notes/')).toBe('check the path. Snapshots have app/notes/');
    expect(await fixFor('app/notes/', '--to', 'other/')).toContain('leave out --to');
    await enable('sys/mounts/app/notes', 'kv');
    await fixture.take();
    await node.write('sys/remount', { from: 'app/notes', to: 'newer' });
    await until('the move', async () => (await listMounts()).includes('newer/'));
    const { stderr, problems } = await recover(fixture, 'app/notes/');
    expect((await request('GET', 'app/notes/a')).data).toEqual({ old: true });
    expect(stderr).toContain('contains app/notes/ with 1 secret');
    expect(problems[0]?.fix).not.toContain('config');
  });

  it('does not mention the canary, and saves a snapshot that passes a check without one', async () => {
    await enable('sys/mounts/birds', 'kv');
    await enable('sys/mounts/cages', 'kv');
    const fixture = await createRecoveryFixture(node, { canary: 'birds/canary' });
    await fixture.take();
    await fixture.take();
    expect(await recover(fixture, 'birds/')).toMatchObject({
      code: 0,
      problems: [{ message: expect.stringMatching(/^no value was deleted or overwritten/) }],
    });
    await request('DELETE', 'sys/mounts/cages');
    await recover(fixture, 'cages/');
    const verify = ['verify', '--json', '--config', fixture.config, '--keys', `${fixture.directory}/keys`];
    expect(await fixture.call(verify)).toMatchObject({ code: 0, problems: [] });
  });

  it('pins the source snapshot, even if this host cannot sign', async () => {
    const { publicKey, signingKey } = createKeyPair();
    const public_key = publicKey.export({ type: 'spki', format: 'der' }).toString('base64');
    const fixture = await createRecoveryFixture(node, { public_key });
    const config = `${fixture.directory}/signing.json`;
    const file = `${fixture.directory}/key`;
    await writeFile(file, (await signingKey.read()).reveal(), { mode: 0o600 });
    const base = JSON.parse(await readFile(`${fixture.directory}/snapshot.json`, 'utf8'));
    const settings = { ...base, signing_key: { file }, public_key, frequency: '720h', retain: 1 };
    await writeFile(config, JSON.stringify(settings), { mode: 0o600 });
    await enable('sys/mounts/signed', 'transit');
    const daemon = spawn(BUNDLE_COMMAND[0], [BUNDLE_COMMAND[1], '--config', config], { stdio: 'ignore' });
    onTestFinished(() => void daemon.kill('SIGKILL'));
    const list = () => fixture.call(['list', '--json', '--config', config]);
    await until('a snapshot', async () => (await list()).rows[0]?.state === 'verified');
    await request('DELETE', 'sys/mounts/signed');
    expect((await recover(fixture, 'signed/')).stderr).toContain('current state saved');
    await until('the catalog', async () => (await list()).rows[1]?.kept_until !== undefined);
    expect((await list()).rows.map(({ state }) => state)).toEqual(['verified', 'verified']);
  });

  it('refuses damaged records, because the engine fails in an isolated server', async () => {
    const fixture = await createRecoveryFixture(node, {}, { isOperatorRoot: true });
    await enable('sys/mounts/broken', 'ssh');
    const { uuid } = (await request('GET', 'sys/mounts/broken')).data;
    await node.write(`sys/raw/logical/${uuid}/roles/dev`, { value: btoa('{"key_type":"ca"}') });
    await fixture.take();
    await request('DELETE', 'sys/mounts/broken');
    const { code, problems } = await recover(fixture, 'broken/');
    expect([code, problems[0]?.message]).toEqual([
      5,
      expect.stringContaining('broken/roles/dev: status 500'),
    ]);
    expect(await listMounts()).not.toContain('broken');
    await enable('sys/mounts/broken', 'kv');
    expect((await recover(fixture, 'broken/')).problems[0]?.message).toContain('is in use, but was');
  });

  it.each([
    ['identity/', 'is built in'],
    ['auth/token/', 'is built in'],
    ['gone/../sys/', 'write paths without'],
    ['gone/', 'your token cannot recover it'],
  ])('refuses %s before it reads a snapshot', async (path, message) => {
    const fixture = await createRecoveryFixture(node);
    const VAULT_TOKEN = await createToken(
      node,
      {},
      'path "sys/mounts*" { capabilities = ["read", "update"] }',
    );
    const { problems } = await fixture.call(argsOf(fixture, path), { VAULT_TOKEN });
    expect(problems[0]?.message).toContain(message);
  });

  it('recovers an auth method in a namespace, even if the namespace was created again', async () => {
    // Vault's community edition has no namespaces.
    if (TESTED_SERVER !== OPENBAO) return;
    const fixture = await createRecoveryFixture(node, {}, { isOperatorRoot: true });
    await node.write('sys/namespaces/team');
    await enable('team/sys/auth/people', 'userpass');
    await node.write('team/auth/people/users/ada', { password: 'of ada' });
    await fixture.take();
    await until('no namespace', async () => {
      await request('DELETE', 'sys/namespaces/team');
      return (await request('GET', 'sys/namespaces/team')).status === 404;
    });
    await node.write('sys/namespaces/team');
    const done = await recover(fixture, 'auth/people/', '--namespace', 'team');
    expect(outcomesOf(done), done.stderr).toEqual([['auth/people/', 'missing', 'recovered']]);
    expect((await request('PUT', 'team/auth/people/login/ada', { password: 'of ada' })).status).toBe(200);
  });

  it('shows an incomplete engine under another path if it is killed', async () => {
    let blocksRawWrites = true;
    const rawWriteBlocked = Promise.withResolvers<void>();
    const proxy = await proxyForTest(node.address, async (exchange) => {
      if (blocksRawWrites && exchange.method === 'POST' && exchange.path.startsWith('/v1/sys/raw/'))
        rawWriteBlocked.resolve();
      else await passThrough(exchange);
    });
    const fixture = await createRecoveryFixture(node, { addr: proxy.address }, { isOperatorRoot: true });
    await enable('sys/mounts/totp', 'totp');
    for (const name of ['ada', 'zoe']) {
      const key = { generate: true, issuer: 'us', account_name: name };
      await node.write(`totp/keys/${name}`, key);
    }
    await fixture.take();
    await request('DELETE', 'sys/mounts/totp');
    const [program, ...programArgs] = BUNDLE_COMMAND;
    const env = { PATH: `${dirname(process.execPath)}:/usr/bin:/bin`, HOME: fixture.directory };
    const args = [...programArgs, ...argsOf(fixture, 'totp/', ...confirmFlags)];
    const child = spawn(program, args, { env: { ...env, VAULT_TOKEN: node.rootToken } });
    await rawWriteBlocked.promise;
    child.kill('SIGKILL');
    await once(child, 'close');
    blocksRawWrites = false;
    expect(await listMounts()).not.toContain('totp/');

    const retried = await recover(fixture, 'totp/');
    const [, leftover] =
      new RegExp(`run "${TESTED_PROGRAM} secrets disable (totp-incomplete-\\w+)"`).exec(
        retried.problems[0]!.fix,
      ) ?? [];
    await request('DELETE', `sys/mounts/${leftover}`);
    expect(outcomesOf(await recover(fixture, 'totp/'))).toEqual([['totp/', 'missing', 'recovered']]);
    expect((await request('GET', 'totp/code/zoe')).status).toBe(200);
  });

  it('recovers an engine from before a rekey and a rotation, with the old keys', async () => {
    const fixture = await createRecoveryFixture(node, {}, { isOperatorRoot: true });
    await enable('sys/auth/former', 'userpass');
    await node.write('auth/former/users/ada', { password: 'of ada' });
    await fixture.take();
    await request('DELETE', 'sys/auth/former');
    await rekey(node);
    await node.write('sys/rotate');
    const done = await recover(fixture, 'auth/former/');
    expect(outcomesOf(done), done.stderr).toEqual([['auth/former/', 'missing', 'recovered']]);
    expect((await request('PUT', 'auth/former/login/ada', { password: 'of ada' })).status).toBe(200);
  });

  it('changes nothing if it needs sys/raw and the leader has disabled that endpoint', async () => {
    const otherNode = await vaultForTest();
    const fixture = await createRecoveryFixture(otherNode, {}, { isOperatorRoot: true });
    await otherNode.write('sys/mounts/ssh', { type: 'ssh' });
    await fixture.take();
    await otherNode.request('DELETE', 'sys/mounts/ssh', undefined, otherNode.rootToken);
    expect(await recover(fixture, 'ssh/')).toMatchObject({
      code: 5,
      problems: [
        {
          message: expect.stringContaining('sys/raw'),
          fix: expect.stringContaining('docs/recover-engines.md'),
        },
      ],
    });
    const { json } = await otherNode.request('GET', 'sys/mounts', undefined, otherNode.rootToken);
    expect(JSON.stringify(json)).not.toContain('ssh');
  });
});
