// Tests that the daemon keeps its token valid on a real Vault. No token comes close to its end in real time,
// so a busy machine cannot let one expire.

import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { HOUR_MS, MINUTE_MS } from '../../src/base/units.ts';
import { FakeClock } from '../support/fakes/fake-clock.ts';
import { MemoryStorage } from '../support/fakes/memory-storage.ts';
import { createClusterFixture, destinationOf, startLoop } from '../support/fixtures/cluster-fixture.ts';
import {
  type StartedDaemon,
  sharedVault,
  snapshotsIn,
  startIdleDaemon,
} from '../support/fixtures/program-fixture.ts';
import { openVaultClient, testSecret } from '../support/fixtures/vault-client-fixture.ts';
import { scratchDirectory } from '../support/helpers/scratch.ts';
import { until } from '../support/helpers/wait.ts';
import { runProgram } from '../support/program/program.ts';
import { appRole, createToken } from '../support/servers/vault/vault-data.ts';

const { vault, role } = await sharedVault();

describe('the daemon', () => {
  it('renews the token from its AppRole login', async () => {
    // The secret_id only works once, so a second login cannot hide a missing renewal.
    const settings = { token_ttl: '1h', secret_id_num_uses: 1 };
    const { roleId, secretId } = await appRole(vault, { role: 'single-use', settings });
    const login = { addr: vault.address, role_id: testSecret(roleId), secret_id: testSecret(secretId) };
    const clock = new FakeClock(new Date().toISOString());
    const bucket = new MemoryStorage({ now: () => clock.now() });
    const changes = { clock, vault: openVaultClient(login, { clock }) };
    const { snapshots, stop } = startLoop(await createClusterFixture([destinationOf(bucket)], changes));
    onTestFinished(stop);

    // The loop and the renewal of the token wait for the clock.
    await passTime(clock, 90 * MINUTE_MS, 2);

    expect((await snapshots.request()).stored).toHaveLength(1);
    expect(await tokensOfRole('single-use'), 'the token was not renewed').toMatchObject([
      { last_renewal_time: expect.any(Number) },
    ]);
  });

  it('renews the token in token_path whenever a third of its TTL is left', async () => {
    const token = await createToken(vault, { ttl: '3h' });
    const shortenLife = () => vault.write('auth/token/renew', { token, increment: '30m' });
    const hoursLeft = async () => Math.round((await lookUp({ token })).ttl / 3600);
    const clock = new FakeClock(new Date().toISOString());
    // The client runs without the loop of a cluster, whose check of the credentials also renews the token.
    const client = openVaultClient({ addr: vault.address, token_path: testSecret(token) }, { clock });

    await shortenLife();
    client.keepAlive();
    await passTime(clock, MINUTE_MS, 1);
    expect(await hoursLeft(), 'a token that was almost used up at the start was not renewed').toBe(3);

    await shortenLife();
    await passTime(clock, 2 * HOUR_MS, 1);
    expect(await hoursLeft(), 'the token was not renewed in the background').toBe(3);
  });

  it('uses a new token from token_path, and never revokes it', async () => {
    const file = join(await scratchDirectory(), 'token');
    const firstToken = await createToken(vault);
    await writeFile(file, `${firstToken}\n`, { mode: 0o600 });
    const login = { role_id: undefined, secret_id: undefined, token_path: file };
    const daemon = await startIdleDaemon(vault.address, role, login);
    await requestSnapshot(daemon);

    const secondToken = await createToken(vault);
    await writeFile(file, `${secondToken}\n`);
    await vault.write('auth/token/revoke', { token: firstToken });
    await requestSnapshot(daemon);

    expect(await snapshotsIn(daemon.fixture.destination)).toHaveLength(3);
    daemon.program.signal('SIGTERM');
    const { code, stderr } = await daemon.program.ended;
    expect(code).toBe(0);
    expect(await isValid(secondToken)).toBe(true);
    expect(stderr).not.toContain(firstToken);
    expect(stderr).not.toContain(secondToken);
  });
});

/** Advances the clock. Without a limit, that would hang if the renewal were not among the sleepers. */
async function passTime(clock: FakeClock, ms: number, sleeperCount: number): Promise<void> {
  let hasPassed = false;
  void clock.advance(ms, sleeperCount).then(() => {
    hasPassed = true;
  });
  await until('the background renewal of the token, which does not seem to run', async () => hasPassed);
}

interface TokenDetails {
  /** The remaining time, in seconds. */
  readonly ttl: number;
  readonly meta: { readonly role_name?: string } | null;
}

async function lookUp(
  query: { readonly token: string } | { readonly accessor: string },
): Promise<TokenDetails> {
  const path = 'token' in query ? 'auth/token/lookup' : 'auth/token/lookup-accessor';
  return (await vault.write(path, query)).data as TokenDetails;
}

async function tokensOfRole(name: string): Promise<readonly TokenDetails[]> {
  const { json } = await vault.request('GET', 'auth/token/accessors?list=true', undefined, vault.rootToken);
  const { keys } = json.data as { readonly keys: readonly string[] };
  const tokens = await Promise.all(keys.map((accessor) => lookUp({ accessor })));
  return tokens.filter(({ meta }) => meta?.role_name === name);
}

async function isValid(token: string): Promise<boolean> {
  return (await vault.request('GET', 'auth/token/lookup-self', undefined, token)).status === 200;
}

async function requestSnapshot({ fixture, program }: StartedDaemon): Promise<void> {
  const { code, stdout, stderr } = await runProgram(['snapshot', '--config', fixture.config]);
  expect(code, `${stdout}${stderr}`).toBe(0);
  await program.line(/run done/);
}
