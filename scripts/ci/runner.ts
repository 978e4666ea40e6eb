import { existsSync, globSync } from 'node:fs';
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { runNode } from '../run.ts';
import { type Failure, printSummary } from '../summary.ts';
import type { FileResult, Results } from './results.ts';

/** Only these tests are repeated, because they depend on the host's kernel, systemd and Kubernetes. */
const REPEATABLE_FOLDER = 'test/system/';

/** Runs tests for `.ci/run`. It repeats a failed system test once. */
export class Runner {
  readonly #root: string;
  readonly #command: readonly string[];

  /** `command` has the arguments with which Node starts vitest. The test files are appended to them. */
  constructor(root: string, command: readonly string[]) {
    this.#root = root;
    this.#command = command;
  }

  /** Runs the tests that match these patterns. Resolves with true if all of them pass. */
  async runTests(patterns: readonly string[], env: NodeJS.ProcessEnv = {}): Promise<boolean> {
    const paths = this.#findTests(patterns);
    return havePassed(paths, await this.#runAndRepeat(paths, env));
  }

  #findTests(patterns: readonly string[]): string[] {
    return patterns.flatMap((pattern) => {
      const paths = globSync(pattern, { cwd: this.#root });
      if (paths.length === 0) throw new Error(`no test matches ${pattern}`);
      return paths;
    });
  }

  /**
   * Repeats whole files in a new process. Vitest's `retry` would repeat a test on the servers that its first
   * attempt has already changed.
   */
  async #runAndRepeat(paths: readonly string[], env: NodeJS.ProcessEnv): Promise<Results> {
    const first = await this.#run(paths, env);
    const failedFiles = first.files.filter(
      ({ path, isPassed }) => !isPassed && path.startsWith(REPEATABLE_FOLDER),
    );
    if (failedFiles.length === 0) return first;

    const failedPaths = failedFiles.map(({ path }) => path);
    console.log(`Repeating once: ${failedPaths.join(' ')}`);
    const second = await this.#run(failedPaths, env);
    const results = {
      files: first.files.map((file) => second.files.find(({ path }) => path === file.path) ?? file),
      otherFailures: [...first.otherFailures, ...second.otherFailures],
    };

    console.log('The result of both runs:');
    const flakyFiles = failedFiles.filter(({ path }) => havePassed([path], second));
    for (const { name, message } of failuresIn(flakyFiles)) console.log(`FLAKY ${name}: ${message}`);
    const passedCount = results.files.reduce((sum, file) => sum + file.passedCount, 0);
    printSummary(passedCount, [...failuresIn(results.files), ...results.otherFailures]);
    return results;
  }

  async #run(paths: readonly string[], env: NodeJS.ProcessEnv): Promise<Results> {
    const directory = await mkdtemp(join(tmpdir(), 'test-results-'));
    const resultsFile = join(directory, 'results.json');
    try {
      const args = [...this.#command, ...paths];
      const exitCode = await runNode(args, { ...env, VAULT_SNAPSHOTD_TEST_RESULTS: resultsFile });
      const crash = { files: [], otherFailures: [{ name: 'the run', message: `exited with ${exitCode}` }] };
      if (!existsSync(resultsFile)) return crash;
      const results: Results = JSON.parse(await readFile(resultsFile, 'utf8'));
      // Vitest can still fail after it has reported its results, for example while it stops the servers.
      return exitCode !== 0 && havePassed(paths, results) ? crash : results;
    } finally {
      await rm(directory, { recursive: true });
    }
  }
}

/** Returns true if each of these files has run and passed. An error outside the files could be from any. */
function havePassed(paths: readonly string[], { files, otherFailures }: Results): boolean {
  const passedPaths = files.filter(({ isPassed }) => isPassed).map(({ path }) => path);
  return otherFailures.length === 0 && paths.every((path) => passedPaths.includes(path));
}

function failuresIn(files: readonly FileResult[]): Failure[] {
  return files.flatMap(({ failures }) => failures);
}
