import type { Reporter, SerializedError, TestCase, TestModule, TestSuite } from 'vitest/node';
import { countStarts, formatStarts } from '../test/support/start-counter.ts';

interface Failure {
  readonly name: string;
  /** The first line of the first error. */
  readonly message: string;
}

/**
 * A vitest reporter that prints the failures and totals at the end, so that even a truncated log contains
 * them. It also fails a run in which no test has run, such as one with a misspelled `-t`.
 */
export const summaryReporter: Reporter = {
  onTestRunEnd(modules, unhandledErrors) {
    const passedCount = modules.flatMap((module) => [...module.children.allTests('passed')]).length;
    const failures = failuresOf(modules, unhandledErrors);
    if (passedCount === 0 && failures.length === 0) {
      failures.push({ name: 'the run', message: 'no test has run' });
      process.exitCode = 1;
    }
    for (const { name, message } of failures) console.log(`FAILED ${name}: ${message}`);
    console.log(`${passedCount} passed, ${failures.length} failed`);
  },
};

const PROGRESS_LINES = 10;

/** Returns a vitest reporter that prints a line after each tenth of the files, instead of one for each file. */
export function createProgressReporter(): Reporter {
  let fileCount = 0;
  let doneCount = 0;
  return {
    onTestRunStart(files) {
      fileCount = files.length;
      doneCount = 0;
    },
    onTestModuleEnd() {
      doneCount += 1;
      const isDue = doneCount % Math.ceil(fileCount / PROGRESS_LINES) === 0;
      if (isDue && doneCount < fileCount) console.log(`${doneCount} of ${fileCount} test files done`);
    },
  };
}

/** Returns a vitest reporter that prints how often the run has started the program and each server. */
export function createStartsReporter(): Reporter {
  // The shared servers are children of this process. The workers report their counts in each file's metadata.
  const stopCounting = countStarts();
  return {
    onTestRunEnd(modules) {
      console.log(formatStarts([stopCounting(), ...modules.map((module) => module.meta().starts ?? {})]));
    },
  };
}

function failuresOf(modules: readonly TestModule[], unhandledErrors: readonly SerializedError[]): Failure[] {
  const tests = modules.flatMap((module) => [...module.children.allTests()]);
  // A suite fails without a failed test if it is empty or cannot be prepared.
  const suites = modules.flatMap((module) => [...module.children.allSuites()]);
  const nameOf = ({ module, fullName }: TestCase | TestSuite) => `${module.relativeModuleId} > ${fullName}`;
  return [
    ...tests.flatMap((test) => firstFailure(nameOf(test), test.result().errors)),
    ...suites.flatMap((suite) => firstFailure(nameOf(suite), suite.errors())),
    // Files that failed to load have no tests.
    ...modules.flatMap((module) => firstFailure(module.relativeModuleId, module.errors())),
    ...unhandledErrors.flatMap((error) => firstFailure('outside a test', [error])),
  ];
}

function firstFailure(name: string, errors: readonly SerializedError[] = []): Failure[] {
  // A thrown value that is not an error has no message.
  return errors.slice(0, 1).map(({ message = '' }) => ({ name, message: message.split('\n')[0]! }));
}
