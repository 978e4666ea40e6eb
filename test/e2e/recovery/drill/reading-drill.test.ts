// Tests drills that have no unseal keys: when they must read the restored data, and which alerts they resolve.

import { readFile } from 'node:fs/promises';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { createRecoveryFixture, type RecoveryFixture } from '../../../support/fixtures/recovery-fixture.ts';
import { UNREACHABLE_ADDRESS } from '../../../support/recovery/external-server.ts';
import { readRepositoryFile } from '../../../support/repository/root.ts';
import { appRole } from '../../../support/servers/vault/vault-data.ts';
import { emptyVaultForTest, vaultForTest } from '../../../support/servers/vault/vault-for-test.ts';
import { type AutoUnsealed, startAutoUnsealed } from '../auto-unsealed.ts';

let cluster: AutoUnsealed;

beforeAll(async () => {
  cluster = await startAutoUnsealed();
});

afterAll(() => cluster?.remove());

async function startServer(extraConfig = '') {
  return { server: (await emptyVaultForTest({ extraConfig })).address, probe: [UNREACHABLE_ADDRESS] };
}

const startServerWithKms = async () => await startServer(await readFile(cluster.sealFile, 'utf8'));

const run = (host: RecoveryFixture, args: readonly string[], env = {}) =>
  host.call([...args, '--json', '--config', host.config], { VAULT_TOKEN: undefined, ...env });

it('fails if its login fails, and a drill without credentials does not resolve that alert', async () => {
  const login = { role_id: 'deleted-role', secret_id: 'deleted-secret' };
  const drill = { ...(await startServerWithKms()), ...login };
  const host = await createRecoveryFixture(cluster.source, { drill, recovery: undefined });
  await host.take();

  const failed = await run(host, ['drill', '--scheduled']);

  const message = expect.stringContaining('unsealed, but cannot log in');
  expect(failed, JSON.stringify(failed)).toMatchObject({
    code: 11,
    rows: [],
    problems: [{ code: 'not_opened', message, fix: expect.stringContaining('"drill.role_id"') }],
  });

  const otherHost = await createRecoveryFixture(cluster.source, {
    base: undefined,
    recovery: undefined,
    spool_path: host.state,
    drill: await startServerWithKms(),
  });
  const env = { VAULT_SNAPSHOTD_LOCAL_STORAGE_PATH: host.destination };
  const accepted = await run(otherHost, ['drill', '--scheduled'], env);

  expect(accepted, JSON.stringify(accepted)).toMatchObject({
    code: 0,
    rows: [{ result: 'accepted, not opened' }],
    problems: [
      {
        message: 'not opened: unsealed, but cannot log in: no credentials configured',
        fix: expect.stringContaining('"drill.role_id"'),
      },
    ],
  });
  expect((await run(host, ['list'])).problems).toMatchObject([{ topic: 'drill', message }]);
});

it('says that its role cannot read the canary, and otherwise only needs the documented policy', async () => {
  await cluster.source.write('sys/mounts/app', { type: 'kv' });
  const policy = readRepositoryFile('docs/drill-policy.hcl');
  const role = await appRole(cluster.source, { policy, settings: { token_no_default_policy: true } });
  const drill = { ...(await startServerWithKms()), role_id: role.roleId, secret_id: role.secretId };
  const host = await createRecoveryFixture(cluster.source, {
    drill,
    canary: 'app/canary',
    recovery: undefined,
  });
  await host.take();

  const failed = await run(host, ['drill']);

  expect(failed, JSON.stringify(failed)).toMatchObject({
    code: 77,
    problems: [
      {
        message: 'canary app/canary: the role of the drill cannot read it',
        fix: expect.stringContaining('docs/drill-policy.hcl'),
      },
    ],
  });
});

it('says which keys are missing, and leaves the alert of a drill that had them', async () => {
  const [vault, drill] = await Promise.all([vaultForTest(), startServer()]);
  const host = await createRecoveryFixture(vault, { drill: { server: '/missing' } });
  await host.take();
  await run(host, ['drill', '--scheduled']);
  const local_storage = { path: host.destination };
  const otherHost = await createRecoveryFixture(vault, { drill, local_storage, recovery: undefined });

  const accepted = await run(otherHost, ['drill', '--scheduled']);
  // This drill fails, because the server is no longer empty. The next one could resolve such an alert.
  await run(otherHost, ['drill', '--scheduled']);

  expect((await run(host, ['list'])).problems).toMatchObject([
    { topic: 'drill', message: expect.stringContaining('/missing: not found') },
  ]);
  expect(accepted, JSON.stringify(accepted)).toMatchObject({
    code: 0,
    rows: [{ result: 'accepted, not opened' }],
    problems: [
      {
        message: expect.stringMatching(/^not opened: needs 1 of 1 unseal keys/),
        fix: expect.stringContaining('--keys'),
      },
    ],
  });
  expect(accepted.stderr).toContain('stop this server and delete its data');
});

it('fails without the unseal keys if it has to read "drill.paths"', async () => {
  const [vault, server] = await Promise.all([vaultForTest(), startServer()]);
  const drill = { ...server, paths: ['app/secret'] };
  const host = await createRecoveryFixture(vault, { drill, recovery: undefined });
  await host.take();

  expect(await run(host, ['drill'])).toMatchObject({
    code: 11,
    problems: [{ code: 'not_opened', message: expect.stringContaining('needs 1 of 1 unseal keys') }],
  });
});
