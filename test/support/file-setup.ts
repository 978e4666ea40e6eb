// Vitest runs this file before each test file, in the worker.

import { flushCompileCache } from 'node:module';
import { afterAll, aroundEach, beforeAll, expect } from 'vitest';
import { runWithDeadline } from './helpers/wait.ts';
import { blockOtherHosts } from './loopback-only.ts';
import { countStarts } from './start-counter.ts';

// Node would only write its cache when the worker exits, which is too late for the other processes.
beforeAll(() => flushCompileCache());

aroundEach((runTest, { task }) => runWithDeadline(task.timeout, runTest));

// System tests connect to the network namespaces that they create, and `npm run test:bucket` to your bucket.
const NEEDS_NETWORK = /\/test\/system\/|\/real-bucket\/suite\.ts$/;
if (!NEEDS_NETWORK.test(expect.getState().testPath ?? '')) afterAll(blockOtherHosts());

const stopCounting = countStarts();
// biome-ignore lint/correctness/noEmptyPattern: vitest requires that the first parameter is destructured.
afterAll(({}, file) => {
  file.meta.starts = stopCounting();
});
