// Tests snapshots of a cluster that was initialized before Vault 1.3, and has never been rekeyed.

import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect } from 'vitest';
import { loseCluster } from '../../e2e/recovery/bootstrap/lost-cluster.ts';
import { isInitialized } from '../../e2e/recovery/bootstrap/sidecar.ts';
import { createRecoveryFixture, secretOf } from '../../support/fixtures/recovery-fixture.ts';
import { itConcurrent } from '../../support/helpers/test-end.ts';
import { ForgedArchive } from '../../support/recovery/forged-archive.ts';
import { OPENBAO, serverBinary, VAULT } from '../../support/servers/install/binaries.ts';
import { emptyVaultForTest, vaultForTest } from '../../support/servers/vault/vault-for-test.ts';

async function loseLegacyCluster() {
  const binary = await serverBinary(VAULT);
  const [source, server] = await Promise.all([
    vaultForTest({ binary, shares: 3, threshold: 2 }),
    emptyVaultForTest({ binary }),
  ]);
  const host = await loseCluster(source, server, { drill: { server: binary } });
  const archive = await ForgedArchive.from(host.snapshotFile, source);
  archive.useLegacyShamir();
  const file = join(host.fixture.directory, 'legacy.snap');
  await writeFile(file, archive.build());
  return { ...host, server, file };
}

itConcurrent('bootstraps Vault after a restart, and OpenBao after a rekey', async () => {
  const { bootstrap, server, file } = await loseLegacyCluster();
  expect(await bootstrap('--snapshot', file)).toMatchObject({
    problems: [
      { message: expect.stringContaining('before Vault 1.3'), fix: expect.stringMatching(/^restart/) },
    ],
  });
  await server.terminate();
  await server.start();
  expect(await bootstrap('--snapshot', file)).toMatchObject({ code: 0, rows: [{ result: 'restored' }] });
  expect(await secretOf(server)).toBe('kept');

  // The snapshot brings Vault's audit device, so OpenBao must not declare one with the same path.
  const openbao = await emptyVaultForTest({ binary: await serverBinary(OPENBAO), isBare: true });
  const moveToOpenBao = async () => {
    const { take, call, config } = await createRecoveryFixture(server, { addr: openbao.address });
    await take();
    return await call(['bootstrap', '--product', 'openbao', '--json', '--config', config]);
  };
  expect(await moveToOpenBao()).toMatchObject({
    code: 5,
    problems: [{ fix: expect.stringContaining('vault operator rekey') }],
  });
  expect(await isInitialized(openbao)).toBe(false);

  const { nonce } = await server.write('sys/rekey/init', { secret_shares: 1, secret_threshold: 1 });
  await server.write('sys/rekey/update', { nonce, key: server.keys[0] });
  const { keys_base64: keys } = await server.write('sys/rekey/update', { nonce, key: server.keys[1] });
  openbao.adopt(Object.assign(server, { keys, threshold: 1 }));
  expect(await moveToOpenBao()).toMatchObject({ code: 0, rows: [{ result: 'restored' }] });
  expect(await secretOf(openbao)).toBe('kept');
});

itConcurrent('fails a drill, and asks for a rekey', async () => {
  const { fixture, file } = await loseLegacyCluster();
  expect(
    await fixture.call(['drill', '--snapshot', file, '--json', '--config', fixture.config]),
  ).toMatchObject({
    problems: [{ fix: expect.stringMatching(/^run "vault operator rekey"/) }],
  });
});
