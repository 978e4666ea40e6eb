// Tests how long a recovery waits after the status 429. test/e2e/recovery/rate-limit.test.ts uses real quotas.

import { expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { MINUTE_MS } from '../../../../src/base/units.ts';
import * as api from '../../../../src/core/vault/api.ts';
import { RateLimitRetrier } from '../../../../src/core/vault/http/rate-limit.ts';
import { connect } from '../../../../src/core/vault/http/server.ts';
import { SnapshotError } from '../../../../src/errors.ts';
import { FakeClock } from '../../../support/fakes/fake-clock.ts';
import { startHttpVault, type VaultReply } from '../../../support/fakes/vault/http-vault.ts';
import { expectSnapshotError, ok } from '../../../support/fixtures/vault-client-fixture.ts';

const WRITE = { method: 'POST', path: 'app/secret', body: { value: 'a' } } as const;

function rateLimited(retryAfterSeconds: number): VaultReply {
  const headers = { 'Retry-After': String(retryAfterSeconds) };
  return { status: 429, json: { errors: ['rate limit quota exceeded'] }, headers };
}

async function createFixture(...replies: VaultReply[]) {
  const { address, requests } = await startHttpVault(() => replies.shift());
  const clock = new FakeClock();
  const printed: string[] = [];
  const server = connect(address);
  server.rateLimitRetrier = new RateLimitRetrier((line) => printed.push(line), clock);
  return { server, requests, clock, printed };
}

it('repeats a write after the time in Retry-After, and says once why it waits', async () => {
  const { server, requests, clock, printed } = await createFixture(rateLimited(30), rateLimited(20), ok({}));
  const writing = server.call(WRITE, NEVER_ABORTED);
  expect([await clock.passWait(), await clock.passWait()]).toEqual([30_000, 20_000]);
  await writing;
  expect(requests.map(({ json }) => json)).toEqual([WRITE.body, WRITE.body, WRITE.body]);
  expect(printed).toEqual([
    'waiting up to 5 minutes for a rate limit: vault: app/secret: status 429, rate limit quota exceeded',
  ]);
});

it('fails if nothing gets through for five minutes, and does not wait again for the next request', async () => {
  const { server, clock } = await createFixture(rateLimited(200), rateLimited(200), rateLimited(200));
  const failing = expectSnapshotError(server.call(WRITE, NEVER_ABORTED));
  await clock.passWait();
  expect((await failing).httpStatus).toBe(429);
  expect((await expectSnapshotError(server.call(WRITE, NEVER_ABORTED))).httpStatus).toBe(429);
});

it('keeps waiting while other requests get through', async () => {
  const { server, clock } = await createFixture(rateLimited(200), ok({}), rateLimited(200), ok({}));
  const writing = server.call(WRITE, NEVER_ABORTED);
  await clock.untilAsleep();
  await server.call(WRITE, NEVER_ABORTED);
  expect((await clock.passWait()) + (await clock.passWait())).toBeGreaterThan(5 * MINUTE_MS);
  await writing;
});

it('stops waiting when it is interrupted', async () => {
  const { server, requests, clock } = await createFixture(rateLimited(30));
  const controller = new AbortController();
  const failing = expectSnapshotError(server.call(WRITE, controller.signal));
  await clock.untilAsleep();
  controller.abort(new SnapshotError('stopped', 'interrupted'));
  expect((await failing).code).toBe('stopped');
  expect(requests).toHaveLength(1);
});

it('does not take the health report of a standby for a rate limit', async () => {
  const { server } = await createFixture({ status: 429, json: { sealed: false, standby: true } });
  expect(await server.run(api.health(), NEVER_ABORTED)).toMatchObject({ standby: true });
});
