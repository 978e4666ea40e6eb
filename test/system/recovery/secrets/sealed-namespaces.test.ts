// In OpenBao, a namespace can have its own seal, and then the cluster's unseal keys do not decrypt its data.
// These tests check how the recovery commands handle that. The namespaces `tenant/` and `eu/bank/` have their
// own seals, and `tenant/child/` is inside a namespace that has one.

import { readFileSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import {
  clusterNameOf,
  createRecoveryFixture,
  type RecoveryFixture,
  type RecoveryOutput,
} from '../../../support/fixtures/recovery-fixture.ts';
import { until } from '../../../support/helpers/wait.ts';
import { blocksOf } from '../../../support/repository/docs-blocks.ts';
import { ROOT } from '../../../support/repository/root.ts';
import { OPENBAO, serverBinary } from '../../../support/servers/install/binaries.ts';
import { removeVault, startVault } from '../../../support/servers/vault/vault.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';

const NAMESPACES = ['', 'eu/', 'eu/bank/', 'tenant/', 'tenant/child/'];

interface FixValues {
  /** The namespace whose unseal key the operator types. */
  readonly namespace: string;
  /** The time or the name that selects the snapshot. */
  readonly snapshot?: string;
  /** The shell commands to run after the namespace is unsealed. */
  readonly commands: string;
}

describe('with a namespace that has its own seal', () => {
  let node: VaultNode;
  /** The unseal key of each namespace that has its own seal, by the path of the namespace. */
  const unsealKeys = new Map<string, string>();

  beforeAll(async () => {
    node = await startVault({ binary: await serverBinary(OPENBAO) });
    await node.write('sys/namespaces/eu');
    await createSealedNamespace('eu/', 'bank');
    await createSealedNamespace('', 'tenant');
    await node.write('tenant/sys/namespaces/child');
    for (const namespace of NAMESPACES) {
      await node.write(`${namespace}sys/mounts/kv`, { type: 'kv', options: { version: '2' } });
      await until('the KV engine', () => node.write(`${namespace}kv/data/first`, { data: {} }));
    }
  });

  afterAll(() => node && removeVault(node));

  async function createSealedNamespace(parent: string, name: string): Promise<void> {
    const parentFlag = `-namespace=${parent || '/'}`;
    const flags = ['-key-shares=1', '-key-threshold=1', '-format=json'];
    const { stdout } = await node.cli(['namespace', 'create', parentFlag, ...flags, name]);
    const [key] = JSON.parse(stdout).key_shares;
    await node.cli(['namespace', 'unseal', parentFlag, name, key]);
    unsealKeys.set(`${parent}${name}/`, key);
  }

  /** Writes the secret `kv/NAME` and the policy `NAME` in every namespace. */
  async function writeEverywhere(name: string): Promise<void> {
    for (const namespace of NAMESPACES) {
      await node.write(`${namespace}kv/data/${name}`, { data: { owner: `/${namespace}` } });
      await node.write(`${namespace}sys/policies/acl/${name}`, { policy: `# /${namespace}` });
    }
  }

  async function deleteEverywhere(name: string): Promise<void> {
    for (const namespace of NAMESPACES)
      for (const path of [`kv/metadata/${name}`, `sys/policies/acl/${name}`])
        await remove(`${namespace}${path}`);
  }

  const remove = (path: string) => node.request('DELETE', path, undefined, node.rootToken);
  const read = async (path: string) => (await node.request('GET', path, undefined, node.rootToken)).json.data;

  async function prepareHost(
    settings: Readonly<Record<string, unknown>> = {},
    paths: readonly string[] = [],
  ) {
    return await createRecoveryFixture(node, { drill: { server: node.settings.binary, paths }, ...settings });
  }

  const call = (host: RecoveryFixture, ...args: readonly string[]) =>
    host.call([...args, '--json', '--config', host.config]);
  const keysFlag = (host: RecoveryFixture) => ['--keys', join(host.directory, 'keys')];

  /**
   * Runs the two commands that a fix quotes, then `commands` in the same shell. Returns what `commands` have
   * printed.
   */
  async function followFix(
    host: RecoveryFixture,
    fix: string,
    { namespace, snapshot = '', commands }: FixValues,
  ): Promise<string> {
    const [, shell = '', unseal] =
      /"vault-snapshotd (shell[^"]*)".*"(bao namespace unseal [^"]*)"/.exec(fix) ?? [];
    expect(unseal, fix).toBeDefined();
    const args = shell.replace(/TIME|NAME/, snapshot).split(' ');
    return await runInShell(host, args, `${unseal} ${unsealKeys.get(namespace)} >&2\n${commands}`);
  }

  async function runInShell(
    host: RecoveryFixture,
    args: readonly string[],
    commands: string,
  ): Promise<string> {
    const output = join(host.directory, 'output');
    const script = `exec >${output} 2>${output}.errors\n${commands}`;
    // An operator who has just tried to recover something in a namespace might still have this variable.
    const env = { BAO_ADDR: node.address, BAO_NAMESPACE: 'tenant' };
    const { code, stderr } = await host.call(
      [...args, '--config', host.config, '--', 'sh', '-euc', script],
      env,
    );
    expect(code, `${stderr}${await readFile(`${output}.errors`, 'utf8')}`).toBe(0);
    return await readFile(output, 'utf8');
  }

  /** Checks that the command has failed because of the seal of `namespace`, and returns the suggested fix. */
  function expectRefusal(
    { code, problems, stderr }: RecoveryOutput,
    path: string,
    namespace: string,
  ): string {
    expect(problems, stderr).toEqual([
      expect.objectContaining({
        code: 'check_failed',
        message: expect.stringContaining(
          `${path}: cannot be decrypted, because the namespace ${namespace} has its own seal`,
        ),
      }),
    ]);
    expect(code).toBe(1);
    expect(stderr).not.toContain('skipped');
    return problems[0]!.fix;
  }

  it('diff compares everything outside of it, and names what it cannot compare', async () => {
    const host = await prepareHost();
    const first = await host.take();
    await writeEverywhere('new');
    const snapshot = await host.take();

    const { code, rows, problems, stderr } = await call(host, 'diff', first, ...keysFlag(host));

    expect(code, `${stderr}${JSON.stringify(problems)}`).toBe(0);
    expect(rows.filter(({ change }) => change === 'added').map(({ path }) => path)).toEqual([
      'eu/bank/sys/policies/acl/new',
      'eu/kv/new',
      'eu/sys/policies/acl/new',
      'kv/new',
      expect.stringMatching(/^namespaces\/[0-9a-f-]{36}\/sys\/policies\/acl\/new$/),
      'sys/policies/acl/new',
      'tenant/sys/policies/acl/new',
    ]);
    const message = 'secrets and settings not compared: this namespace has its own seal';
    expect(problems).toMatchObject([
      { subject: 'eu/bank/', message },
      { subject: 'tenant/', message },
    ]);
    const commands = 'bao kv list -namespace=eu/bank kv';
    expect(await followFix(host, problems[0]!.fix, { namespace: 'eu/bank/', snapshot, commands })).toContain(
      'new',
    );
  });

  it('diff counts other entries in nested namespaces, unless they have their own seal', async () => {
    await node.write('eu/sys/namespaces/shop');
    const namespaces = ['eu/', 'eu/shop/', 'eu/bank/'];
    for (const namespace of namespaces) await node.write(`${namespace}sys/auth/cert`, { type: 'cert' });
    const host = await prepareHost();
    const first = await host.take();
    for (const namespace of namespaces) {
      await node.write(`${namespace}auth/cert/config`, { disable_binding: true });
      await node.write(`${namespace}auth/token/create`, { policies: ['default'] });
    }
    await host.take();

    expect((await call(host, 'diff', first)).rows).toMatchObject([
      { path: 'eu/auth/cert/', entries_added: 1 },
      { path: 'eu/shop/auth/cert/', entries_added: 1 },
    ]);
  });

  it('diff does not say that nothing has changed if only a secret in it has', async () => {
    await node.write('tenant/sys/mounts/plain', { type: 'kv' });
    await node.write('tenant/plain/db', { password: 'old' });
    const host = await prepareHost();
    const first = await host.take();
    await node.write('tenant/plain/db', { password: 'new' });
    await host.take();

    const { summary } = await call(host, 'diff', first);

    expect(summary).toEqual([
      expect.stringMatching(/: no changes found outside of eu\/bank\/, tenant\/$/),
      expect.stringMatching(/^not compared: /),
    ]);
  });

  it('diff does not call a secret removed if its namespace was created again with a seal', async () => {
    const fill = async () => {
      await node.write('moved/sys/mounts/plain', { type: 'kv' });
      await node.write('moved/plain/db', { password: 'same' });
    };
    await node.write('sys/namespaces/moved');
    await fill();
    const host = await prepareHost();
    const first = await host.take();
    await removeNamespace('moved');
    await createSealedNamespace('', 'moved');
    await fill();
    await host.take();
    await removeNamespace('moved');

    const { rows, problems } = await call(host, 'diff', first);

    expect(rows.filter(({ change }) => change)).toEqual([]);
    expect(problems.map(({ subject }) => subject)).toEqual(['eu/bank/', 'moved/', 'tenant/']);
  });

  it('diff shows the policies of such a namespace as removed if it was deleted', async () => {
    await createSealedNamespace('', 'gone');
    await node.write('gone/sys/policies/acl/app', { policy: 'path "app" { capabilities = ["read"] }' });
    const host = await prepareHost();
    const first = await host.take();
    await removeNamespace('gone');
    await host.take();

    const { rows } = await call(host, 'diff', first);

    expect(rows).toContainEqual(
      expect.objectContaining({ path: 'gone/sys/policies/acl/app', change: 'removed' }),
    );
  });

  async function removeNamespace(name: string): Promise<void> {
    await remove(`sys/namespaces/${name}`);
    await until(`${name} to be deleted`, async () => (await read(`sys/namespaces/${name}`)) === undefined);
  }

  it('recover finds secrets, policies and engines outside of it, even in an older snapshot', async () => {
    const host = await prepareHost();
    await writeEverywhere('lost');
    await node.write('sys/mounts/disabled', { type: 'kv' });
    await node.write('disabled/db', { password: 'old' });
    await host.take();
    await deleteEverywhere('lost');
    await remove('sys/mounts/disabled');
    await host.take();

    for (const flags of [[], ['--namespace', 'eu']]) {
      const result = await call(host, 'recover', 'kv/lost', 'sys/policies/acl/lost', '--yes', ...flags);
      expect(result).toMatchObject({ code: 0, problems: [] });
    }
    const clusterName = await clusterNameOf(node);
    expect(await call(host, 'recover', 'disabled/', '--confirm', clusterName)).toMatchObject({ code: 0 });

    expect(await read('eu/kv/data/lost')).toMatchObject({ data: { owner: '/eu/' } });
    expect(await read('sys/policies/acl/lost')).toMatchObject({ policy: '# /' });
    expect(await read('disabled/db')).toEqual({ password: 'old' });
    const versions = await call(host, 'recover', 'sys/policies/acl/', '--versions');
    expect(versions).toMatchObject({ code: 0, problems: [] });
  });

  it.each([
    ['a policy', 'tenant/', 'sys/policies/acl/first', []],
    ['a secret', 'tenant/', 'kv/gone', []],
    ['a folder', 'tenant/', 'kv/', []],
    ['a disabled engine', 'tenant/', 'pki/', ['--dry-run']],
    ['the versions of a policy', 'tenant/', 'sys/policies/acl/default', ['--versions']],
    ['a policy of a child namespace', 'tenant/child/', 'sys/policies/acl/default', []],
  ])('recover says why it cannot read %s in it', async (_, namespace, path, flags) => {
    await node.write('tenant/sys/policies/acl/first', { policy: '# first' });
    const host = await prepareHost();
    await host.take();

    const result = await call(host, 'recover', path, '--namespace', namespace, ...flags);

    expectRefusal(result, `${namespace}${path}`, 'tenant/');
  });

  it('the fix of recover leads to a deleted policy', async () => {
    const host = await prepareHost();
    await writeEverywhere('bank');
    await host.take();
    const snapshot = new Date().toISOString();
    await deleteEverywhere('bank');
    await host.take();

    const result = await call(host, 'recover', 'sys/policies/acl/bank', '--namespace', 'eu/bank');

    const fix = expectRefusal(result, 'eu/bank/sys/policies/acl/bank', 'eu/bank/');
    const commands = 'bao policy read -namespace=eu/bank bank';
    expect(await followFix(host, fix, { namespace: 'eu/bank/', snapshot, commands })).toBe('# /eu/bank/\n');
  });

  it('the commands in the documentation copy a secret and a policy back', async () => {
    const host = await prepareHost();
    for (const name of ['db', 'team']) await writeEverywhere(name);
    await host.take();
    const time = new Date().toISOString();
    for (const name of ['db', 'team']) await deleteEverywhere(name);
    await host.take();
    const [, section = ''] = readFileSync(join(ROOT, 'docs/openbao.md'), 'utf8').split(
      '## Namespaces with their own',
    );
    const commands = blocksOf(section)[0]!.commands.replace(/unseal .*/, `$& ${unsealKeys.get('tenant/')}`);

    await runInShell(host, ['shell', '--before', time], commands);

    expect(await read('tenant/kv/data/db')).toMatchObject({ data: { owner: '/tenant/' } });
    expect(await read('tenant/sys/policies/acl/team')).toMatchObject({ policy: '# /tenant/\n' });
  });

  const NOT_CHECKED = ['eu/bank/', 'tenant/'].map((subject) => ({
    subject,
    message: 'not checked: this namespace has its own seal',
  }));

  it('verify and drill check a canary outside of it, and name it as not checked', async () => {
    const host = await prepareHost({ canary: 'kv/canary' });
    await host.take();

    const verified = await call(host, 'verify', ...keysFlag(host));
    const drilled = await call(host, 'drill');

    const canary = expect.stringMatching(/^20/);
    const rows = [{ result: 'intact' }, { result: 'opens with these keys', canary }];
    expect(verified).toMatchObject({ code: 0, rows, problems: NOT_CHECKED });
    expect(drilled).toMatchObject({
      code: 0,
      rows: [{ result: 'restored and read', canary }],
      problems: NOT_CHECKED,
    });
    const commands = 'bao kv list -namespace=tenant/child kv';
    expect(await followFix(host, drilled.problems[1]!.fix, { namespace: 'tenant/', commands })).toContain(
      'first',
    );
  });

  it('verify and drill say that they cannot check a canary in it', async () => {
    const host = await prepareHost({ canary: { mount: 'kv', path: 'canary', namespace: 'tenant/child' } });
    await host.take();

    const verified = await call(host, 'verify', ...keysFlag(host));
    const drilled = await call(host, 'drill');

    const note = {
      subject: 'canary',
      message: 'not checked: the namespace tenant/ has its own seal',
      fix: 'set "canary" to a path outside of tenant/',
    };
    const problems = [...NOT_CHECKED, note];
    expect(verified).toMatchObject({
      code: 0,
      rows: [{ result: 'intact' }, { canary: 'not checked' }],
      problems,
    });
    expect(drilled).toMatchObject({ code: 0, problems });
    expect(drilled.rows[0]).not.toHaveProperty('canary');
  });

  it('drill fails for a path in it, and says how to fix that', async () => {
    const host = await prepareHost({}, ['tenant/kv/data/first', 'eu/kv/data/first']);
    await host.take();

    const { code, problems } = await call(host, 'drill');

    expect(code).toBe(1);
    expect(problems.filter((problem) => problem.code)).toEqual([
      {
        subject: 'drill.paths',
        code: 'check_failed',
        message: 'tenant/kv/data/first: cannot be read: the namespace tenant/ has its own seal',
        fix: 'remove it from "drill.paths"',
      },
    ]);
  });
});
