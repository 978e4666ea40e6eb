import { expect, it } from 'vitest';
import { HOUR_MS } from '../../../../src/base/units.ts';
import { withRunEnded } from '../../../../src/core/cluster/state/record.ts';
import {
  ACCESS_DENIED,
  ago,
  exampleDestination,
  exampleJob,
  NOW,
} from '../../../support/fixtures/example-states.ts';

it('keeps the failure of a newer run when an older run succeeds', () => {
  const failed = { failure: ACCESS_DENIED, failures: 2, succeeded_at: ago(5 * HOUR_MS) };
  const older = {
    started_at: ago(4 * HOUR_MS),
    before: exampleJob(),
    destinations: [exampleDestination('slow')],
  };
  expect(withRunEnded(exampleJob(failed), older, NOW)).toMatchObject(failed);
});
