// Tests that a bug in our own code, such as a TypeError, is logged and printed with its stack trace.

import { expect, it } from 'vitest';
import { toDestinationNote } from '../../../../src/base/note.ts';
import { printResult } from '../../../../src/cli/render/print.ts';
import { forEachDestination, type Job } from '../../../../src/core/cluster/jobs/job.ts';
import { FakeClock } from '../../../support/fakes/fake-clock.ts';
import { FakeHost } from '../../../support/fakes/fake-host.ts';
import { MemoryStorage } from '../../../support/fakes/memory-storage.ts';
import {
  addSnapshot,
  checkNow,
  createClusterFixture,
  destinationOf,
  startLoop,
} from '../../../support/fixtures/cluster-fixture.ts';

function faultyFunction(): never {
  throw new TypeError('x is not a function');
}

const STACK = expect.arrayContaining([expect.stringContaining('faultyFunction')]);

async function createFixture() {
  const clock = new FakeClock();
  const storage = new MemoryStorage({ name: 'aws', now: () => clock.now() });
  const destination = destinationOf(storage);
  return { storage, destination, fixture: await createClusterFixture([destination], { clock }) };
}

it.each(['as a whole', 'at a destination'])('logs the stack trace if a job has a bug %s', async (where) => {
  const { fixture } = await createFixture();
  const job: Job = {
    name: 'verification',
    trigger: { dueAt: ({ since }) => since },
    runsOn: 'every node',
    run: async (task) =>
      where === 'as a whole' ? faultyFunction() : forEachDestination(fixture.cluster, task, faultyFunction),
  };
  const loop = startLoop(fixture, [job]);
  await fixture.clock.advance(1_000);
  await loop.stop();
  expect(fixture.log.of('job_failed')).toMatchObject([{ level: 'error', fields: { stack: STACK } }]);
});

it('logs a bug in a listing once, and prints it with its stack trace', async () => {
  const { fixture, storage, destination } = await createFixture();
  addSnapshot(storage, fixture.clock.now());
  destination.cache.keys = faultyFunction;
  await checkNow(fixture);
  const { destinations } = await checkNow(fixture);
  const failure = destinations[0]?.failure ?? expect.fail();
  expect(fixture.log.of('job_failed')).toMatchObject([{ fields: { destination: 'aws', stack: STACK } }]);
  const result = { rows: [], problems: [toDestinationNote('aws', failure)] };
  const host = new FakeHost({});
  printResult(result, false, host);
  expect(host.stdout).toMatch(/\(internal\)\n +at .*faultyFunction/);
});
