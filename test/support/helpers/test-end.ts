// This folder has small tools that know nothing about the daemon: cleanup after a test (this file), temporary
// directories, ports, certificates, child processes, HTTP clients and servers, and waiting.
//
// Vitest's `onTestFinished` finds the current test through a global variable, which is wrong if tests run
// concurrently. This file remembers the test for each asynchronous call chain instead.

import { AsyncLocalStorage } from 'node:async_hooks';
import { it, onTestFinished as onVitestTestFinished, type TestContext } from 'vitest';

const currentTest = new AsyncLocalStorage<TestContext>();

/**
 * Registers cleanup for the current test. It also works in a concurrent test that uses `runInTestContext`.
 */
export function onTestFinished(work: () => void | Promise<void>): void {
  const context = currentTest.getStore();
  if (context === undefined) onVitestTestFinished(work);
  else context.onTestFinished(work);
}

/** Runs the body of a concurrent test, so that `onTestFinished` knows which test is calling it. */
export function runInTestContext<Result>(context: TestContext, test: () => Promise<Result>): Promise<Result> {
  return currentTest.run(context, test);
}

/** Defines a concurrent test in which `onTestFinished` works. */
export function itConcurrent(name: string, test: () => Promise<void>, timeoutMs?: number): void {
  it.concurrent(name, (context) => runInTestContext(context, test), timeoutMs);
}
