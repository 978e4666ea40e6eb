import { defineConfig } from 'vitest/config';
import { summaryReporter } from '../../../../scripts/summary.ts';
import base from '../../../../vitest.config.ts';

// The global setup would hide the credentials for the bucket.
const { projects: _projects, globalSetup: _globalSetup, ...sharedSettings } = base.test ?? {};

export default defineConfig({
  test: {
    ...sharedSettings,
    include: ['test/integration/drivers/real-bucket/suite.ts'],
    // A real bucket can be slow, so this shows each result right away.
    reporters: ['verbose', summaryReporter],
  },
});
