// Vitest runs this file before each test file, in the worker.

import { afterAll } from 'vitest';
import { countStarts } from './start-counter.ts';

const stopCounting = countStarts();
// biome-ignore lint/correctness/noEmptyPattern: vitest requires that the first parameter is destructured.
afterAll(({}, file) => {
  file.meta.starts = stopCounting();
});
