// Tests the canary on a real Vault. The canary is a value that the daemon writes to a KV secrets engine
// before a snapshot.

import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../src/base/async/timeout.ts';
import { checkVault } from '../../../src/check/check-vault.ts';
import type { CanaryPath } from '../../../src/core/vault/canary.ts';
import { ProgramHost } from '../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import { createProgramFixture } from '../../support/fixtures/program-fixture.ts';
import {
  expectSnapshotError,
  openVaultClient,
  testSecret,
} from '../../support/fixtures/vault-client-fixture.ts';
import { until } from '../../support/helpers/wait.ts';
import { runInProcess } from '../../support/program/in-process.ts';
import { manifestsIn } from '../../support/program/log-lines.ts';
import { OPENBAO, TESTED_SERVER } from '../../support/servers/install/binaries.ts';
import { removeVault, startVault } from '../../support/servers/vault/vault.ts';
import { appRole, createToken, rekey, SNAPSHOT_POLICY } from '../../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';

const CAPABILITIES = '{ capabilities = ["create", "update", "read"] }';

describe('a canary', () => {
  let vault: VaultNode;

  beforeAll(async () => {
    vault = await startVault();
    for (const [mount, version] of [
      ['secret', '2'],
      ['teams/deep', '2'],
      ['strict', '2'],
      ['legacy', '1'],
    ]) {
      await vault.write(`sys/mounts/${mount}`, { type: 'kv', options: { version } });
    }
    // Vault responds before a version 2 mount is ready.
    for (const mount of ['secret', 'teams/deep', 'strict']) {
      await until(
        mount,
        async () =>
          (await vault.request('GET', `${mount}/data/none`, undefined, vault.rootToken)).status === 404,
      );
    }
  });

  afterAll(() => removeVault(vault));

  /** Checks and writes a canary with a token that has this policy. Returns the version of the KV engine. */
  async function checkAndWrite(location: Partial<CanaryPath>, policy: string) {
    const client = openVaultClient({
      addr: vault.address,
      token: testSecret(await createToken(vault, {}, `${SNAPSHOT_POLICY}${policy}`)),
    });
    const canary = { mount: 'secret', path: 'check_timestamp', ...location };
    const checked = await checkVault(client, { canary }, NEVER_ABORTED);
    const version = await client.writeCanary(canary, { value: 'now' }, NEVER_ABORTED);
    expect(checked).toContainEqual(expect.objectContaining({ check: 'canary', result: 'ok' }));
    return version;
  }

  it.each([
    { what: 'version 2', location: {}, path: 'secret/data/check_timestamp', version: 2 },
    {
      what: 'version 1',
      location: { mount: 'legacy', path: 'ops/check' },
      path: 'legacy/ops/check',
      version: 1,
    },
    {
      what: 'version 2 with a longer path',
      location: { mount: 'teams/deep', path: 'a/b' },
      path: 'teams/deep/data/a/b',
      version: 2,
    },
  ] as const)('is written with the documented policy to KV $what', async ({ location, path, version }) => {
    expect(await checkAndWrite(location, `path "${path}*" ${CAPABILITIES}`)).toBe(version);
    const stored = (await vault.request('GET', path, undefined, vault.rootToken)).json.data as {
      readonly data?: object;
    };
    expect(version === 2 ? stored.data : stored).toEqual({ value: 'now' });
  });

  it.each([
    {
      what: 'the policy does not allow it',
      location: { path: 'other' },
      policy: `path "secret/data/check_timestamp" ${CAPABILITIES}`,
      code: 'vault_denied',
    },
    {
      what: 'the mount does not exist',
      location: { mount: 'nowhere' },
      policy: 'path "nowhere/*" { capabilities = ["update"] }',
      code: 'vault_denied',
    },
    {
      what: 'the mount is not a KV secrets engine',
      location: { mount: 'cubbyhole' },
      policy: 'path "cubbyhole/*" { capabilities = ["read"] }',
      code: 'vault_error',
    },
  ] as const)('fails with a fix if $what', async ({ location, policy, code }) => {
    const advice = expect.stringMatching(/token's policy|KV secrets engine/);
    expect(await expectSnapshotError(checkAndWrite(location, policy))).toMatchObject({ code, advice });
  });

  async function createHost(canary: string, policy: string, policyName?: string): Promise<ProgramHost> {
    const token = await createToken(vault, {}, `${SNAPSHOT_POLICY}${policy}`, policyName);
    return await ProgramHost.create(vault, {
      ...(await SnapshotDirectory.create()).settings(),
      token,
      canary,
    });
  }

  it('is written with the documented policy if the engine has "cas_required", even after a deletion', async () => {
    await vault.write('strict/config', { cas_required: true });
    const host = await createHost('strict/canary', `path "strict/data/canary*" ${CAPABILITIES}`);
    const expectCleanRun = async () =>
      expect(await host.run('--once')).toMatchObject({
        problems: [],
        stderr: expect.not.stringContaining('canary_failed'),
      });

    await expectCleanRun();
    await vault.request('DELETE', 'strict/data/canary', undefined, vault.rootToken);
    await expectCleanRun();

    expect((await host.run('check')).code).toBe(0);
    expect((await vault.request('GET', 'strict/data/canary', undefined, vault.rootToken)).json).toMatchObject(
      {
        data: { data: { round_id: expect.any(String) }, metadata: { version: 2 } },
      },
    );
  });

  it.each([
    ['', 'snapshots have no canary'],
    ['-latest', 'other nodes cannot see the latest snapshot'],
  ])('is a problem until "PATH%s" can be written', async (suffix, effect) => {
    const name = `partial${suffix}-canary`;
    const allowed = `path "legacy/${name}*" ${CAPABILITIES}`;
    const readOnly = `path "legacy/${name}${suffix}" { capabilities = ["read"] }`;
    const host = await createHost(`legacy/${name}`, `${allowed}\n${readOnly}`, name);

    expect(await host.run('--once')).toMatchObject({
      code: 0,
      problems: [{ topic: 'canary', message: `${effect}: the token cannot write legacy/${name}${suffix}` }],
    });
    expect((await host.run('check')).problems).toMatchObject([
      { message: `cannot write legacy/${name}${suffix}` },
    ]);

    await vault.write(`sys/policies/acl/${name}`, { policy: `${SNAPSHOT_POLICY}${allowed}` });
    expect((await host.run('--once')).problems).toEqual([]);
  });

  it('fails "check" if Vault rejects a write that the capabilities allow', async () => {
    const rule = '{ capabilities = ["create", "update", "read"], denied_parameters = { "*" = [] } }';
    const host = await createHost('legacy/restricted', `path "legacy/restricted*" ${rule}`);

    expect((await host.run('check')).problems).toMatchObject([{ subject: 'canary', code: 'vault_denied' }]);
  });

  it('is still read after its engine was upgraded to version 2', async () => {
    await vault.write('sys/mounts/upgraded', { type: 'kv', options: { version: '1' } });
    const client = openVaultClient({ addr: vault.address, token: testSecret(vault.rootToken) });
    const paths = ['written', 'unwritten'].map((path) => ({ mount: 'upgraded', path }));
    const readBoth = () => Promise.all(paths.map((path) => client.readCanary(path, NEVER_ABORTED)));
    await client.writeCanary(paths[0]!, { value: 'now' }, NEVER_ABORTED);
    expect(await readBoth()).toEqual([{ value: 'now' }, {}]);
    await vault.write('sys/mounts/upgraded/tune', { options: { version: '2' } });
    await vault.write('upgraded/data/ready', { data: { ready: true } });
    expect(await readBoth()).toEqual([{ value: 'now' }, {}]);
  });

  it('can be in an OpenBao namespace', async () => {
    const response = await vault.request('PUT', 'sys/namespaces/team', {}, vault.rootToken);
    // Vault only supports namespaces in Enterprise.
    if (TESTED_SERVER !== OPENBAO) {
      expect(response.status).toBe(404);
      return;
    }
    expect(response.status, response.text).toBe(200);
    await vault.write('team/sys/mounts/kv', { type: 'kv', options: { version: '1' } });
    expect(
      await checkAndWrite(
        { namespace: 'team', mount: 'kv' },
        `path "team/kv/check_timestamp*" ${CAPABILITIES}`,
      ),
    ).toBe(1);
    expect(
      (await vault.request('GET', 'team/kv/check_timestamp', undefined, vault.rootToken)).json.data,
    ).toEqual({ value: 'now' });
  });

  it('is recorded in the manifest, with a fingerprint of the unseal keys', async () => {
    const role = await appRole(vault, {
      policy: `${SNAPSHOT_POLICY}path "secret/data/check_timestamp*" ${CAPABILITIES}`,
    });
    const fixture = await createProgramFixture(vault.address, role, { canary: { mount: 'secret' } });
    const takeSnapshot = async () => {
      const { code, stderr } = await runInProcess(['--once', '--config', fixture.config]);
      expect(code, stderr).toBe(0);
    };
    await takeSnapshot();
    await rekey(vault);
    await takeSnapshot();
    await takeSnapshot();
    const manifests = await manifestsIn(fixture.destination);
    const [before, ...after] = manifests.map(({ seal_fingerprint }) => seal_fingerprint);
    expect(after).toEqual([after[0], after[0]]);
    expect(before).not.toBe(after[0]);
    expect(manifests[0]).toMatchObject({
      canary: { mount: 'secret', kv_version: 2 },
      notes: [],
      suspicious: [],
    });
  });
});
