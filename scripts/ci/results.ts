import { writeFileSync } from 'node:fs';
import type { Reporter } from 'vitest/node';
import { type Failure, failuresOf, passedCountOf } from '../summary.ts';

export interface FileResult {
  readonly path: string;
  readonly isPassed: boolean;
  readonly passedCount: number;
  readonly failures: readonly Failure[];
}

/** The results of one vitest run. */
export interface Results {
  readonly files: readonly FileResult[];
  /** The errors that belong to no file, such as an unhandled rejection. */
  readonly otherFailures: readonly Failure[];
}

/** A vitest reporter that writes the results to the file that `VAULT_SNAPSHOTD_TEST_RESULTS` names, if any. */
export const resultsReporter: Reporter = {
  onTestRunEnd(modules, unhandledErrors, reason) {
    const resultsFile = process.env.VAULT_SNAPSHOTD_TEST_RESULTS;
    if (resultsFile === undefined || reason === 'interrupted') return;
    const files = modules.map((module) => ({
      path: module.relativeModuleId,
      isPassed: module.state() === 'passed',
      passedCount: passedCountOf([module]),
      failures: failuresOf([module], []),
    }));
    const results: Results = { files, otherFailures: failuresOf([], unhandledErrors) };
    writeFileSync(resultsFile, JSON.stringify(results));
  },
};
