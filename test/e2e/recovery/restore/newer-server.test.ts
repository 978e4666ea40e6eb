import { describe, expect, it } from 'vitest';
import {
  clusterNameOf,
  createRecoveryFixture,
  mountSecret,
  runRestore,
  secretOf,
} from '../../../support/fixtures/recovery-fixture.ts';
import { ALLOW_GENERATE_ROOT, UNREACHABLE_ADDRESS } from '../../../support/recovery/external-server.ts';
import { MOVED_SEAL, NEW_FILE_AND_DATABASE, newerServers } from '../../../support/recovery/newer-server.ts';
import { emptyVaultForTest, vaultForTest } from '../../../support/servers/vault/vault-for-test.ts';

describe.each([
  ['a new file and another database', NEW_FILE_AND_DATABASE],
  ['its seal in other records', MOVED_SEAL],
])('a snapshot with %s', (_what, extension) => {
  it('passes a drill, bootstraps a server, and is restored', async () => {
    const [vault, drillServer, newServer] = await Promise.all([
      vaultForTest(),
      emptyVaultForTest(ALLOW_GENERATE_ROOT),
      emptyVaultForTest(),
    ]);
    await mountSecret(vault);
    await vault.write('app/secret', { value: 'before' });
    const makeNewer = newerServers(vault, extension);
    const { address: addr } = await makeNewer(vault.address);
    const drill = { server: (await makeNewer(drillServer.address)).address, probe: [UNREACHABLE_ADDRESS] };
    const fixture = await createRecoveryFixture(vault, { drill, canary: 'app/canary' }, { addr });
    await fixture.take();

    const drilled = await fixture.call(['drill', '--json', '--config', fixture.config]);
    expect(drilled, JSON.stringify(drilled)).toMatchObject({
      code: 0,
      rows: [{ result: 'restored and read', canary: expect.any(String) }],
      problems: [{ message: expect.stringMatching(/^unknown format in state.bin/) }],
    });

    const newHost = await createRecoveryFixture(vault, {
      addr: (await makeNewer(newServer.address)).address,
      local_storage: { path: fixture.destination },
    });
    const bootstrapped = await newHost.call(['bootstrap', '--json', '--config', newHost.config]);
    expect(bootstrapped.code, JSON.stringify(bootstrapped)).toBe(0);
    expect(JSON.stringify(bootstrapped).includes('not checked for a forgery')).toBe(extension === MOVED_SEAL);
    const { json } = await newServer.request('GET', 'app/secret', undefined, vault.rootToken);
    expect(json).toMatchObject({ data: { value: 'before' } });

    await vault.write('app/secret', { value: 'after' });
    const restored = await runRestore(fixture, '--confirm', await clusterNameOf(vault));
    expect(restored.code, JSON.stringify(restored)).toBe(0);
    expect(await secretOf(vault)).toBe('before');
  });
});
