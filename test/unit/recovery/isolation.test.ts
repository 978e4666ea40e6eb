import { expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../src/base/async/timeout.ts';
import { requireIsolation } from '../../../src/recovery/sandbox/require-isolation.ts';
import { FakeClock } from '../../support/fakes/fake-clock.ts';

it('refuses a drill server whose name only begins like a loopback address', async () => {
  await expect(
    requireIsolation('127.example.test', { addresses: [], vaultHosts: [] }, NEVER_ABORTED),
  ).rejects.toThrow('drill.server: 127.example.test might have access to another network');
});

it('names a probe that does not resolve, instead of asking for one', async () => {
  const addresses = ['vault-0', 'db.example.test'].map((host) => ({ host, port: 5432 }));
  const tryAddress = async () => 'unresolved' as const;
  await expect(
    requireIsolation('127.0.0.1', { addresses, vaultHosts: ['vault-0'] }, NEVER_ABORTED, { tryAddress }),
  ).rejects.toMatchObject({
    message: 'drill.probe: cannot resolve db.example.test, so the isolation cannot be verified',
    advice: 'correct the name, or use an IP address',
  });
});

it.each([
  [3_000, 'isolated'],
  [60_000, 'drill.server: can reach db.example.test:5432'],
])('waits a moment for a network policy that applies after %i ms: %s', async (delayMs, expected) => {
  const clock = new FakeClock();
  const policyMs = clock.monotonicMs() + delayMs;
  const tryAddress = async () => (clock.monotonicMs() < policyMs ? ('open' as const) : ('blocked' as const));
  const forbidden = { addresses: [{ host: 'db.example.test', port: 5432 }], vaultHosts: [] };
  const result = requireIsolation('127.0.0.1', forbidden, NEVER_ABORTED, { clock, tryAddress }).then(
    () => 'isolated',
    (error: Error) => error.message,
  );

  while (await Promise.race([result.then(() => false), clock.untilAsleep().then(() => true)]))
    await clock.advance(1_000, 0);
  expect(await result).toBe(expected);
});
