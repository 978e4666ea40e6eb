// This folder lets a contributor run the storage contract in a real bucket, with `npm run test:bucket`. The
// bucket can contain other data, so a run only touches a new prefix and removes it afterwards.
//
// `scripts/test-bucket.ts` reads its arguments with target.ts, runs this file with vitest.config.ts, and
// cleans up with remove-all.ts. s3.ts, gcs.ts and azure.ts implement service.ts for each provider. The test
// files test the command itself against local servers, with the helpers in harness.ts.

import { afterAll } from 'vitest';
import { describeBucket } from '../../../support/storage/contract.ts';
import { destinationIn, SERVICES, type Target } from './target.ts';

const target: Target = JSON.parse(process.env.VAULT_SNAPSHOTD_TEST_TARGET ?? '');
const { scheme, bucket, limits } = target;
const inventory = await SERVICES[scheme].connect(bucket, process.env);
afterAll(() => inventory.close());

let testCount = 0;

describeBucket(
  `${scheme}://${bucket.name}`,
  async () => {
    const destination = destinationIn(target, String(++testCount), process.env);
    return { destination, leftovers: async () => (await inventory.listUploads?.(destination.root)) ?? [] };
  },
  limits,
);
