// The built program loads this file first, so that a test can run it under another host name, on an earlier
// day, or with a clock that the test advances.

import { readFileSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import os from 'node:os';

const { TEST_HOSTNAME: hostname, TEST_CLOCK_OFFSET_MS: offset, TEST_CLOCK_FILE: clockFile } = process.env;
let offsetMs = Number(offset ?? 0);
const RealDate = Date;
const now = () => RealDate.now() + offsetMs;

/**
 * Replaces `Date.parse`, and shifts the dates in HTTP headers, too. Otherwise, the program would notice that
 * its clock differs from Vault's.
 */
function parse(text: string): number {
  return RealDate.parse(text) + (String(text).endsWith(' GMT') ? offsetMs : 0);
}

globalThis.Date = new Proxy(RealDate, {
  construct: (target, args, subclass) =>
    Reflect.construct(target, args.length > 0 ? args : [now()], subclass),
  get(target, property) {
    if (property === 'now') return now;
    return property === 'parse' ? parse : Reflect.get(target, property);
  },
});

/**
 * Reads the offset from this file, now and after each SIGUSR2. Then the program's schedules continue from the
 * new time.
 */
function followClockFile(path: string): void {
  const realMonotonicMs = performance.now.bind(performance);
  performance.now = () => realMonotonicMs() + offsetMs;

  // Only the waits of `Clock.waitUntil` end early. Timeouts do not, so that a request in progress survives
  // the jump. That includes the timeout of `fetchSecret`, although it uses `waitUntil`.
  const waits = new Set<() => void>();
  globalThis.setTimeout = new Proxy(setTimeout, {
    apply(target, self, args: [callback: () => void, ms: number]) {
      const { stack = '' } = new Error();
      if (stack.includes('waitUntil') && !stack.includes('fetchSecret')) waits.add(args[0]);
      return Reflect.apply(target, self, args);
    },
  });

  const readOffset = () => {
    offsetMs = Number(readFileSync(path, 'utf8'));
    for (const wake of waits) wake();
    waits.clear();
  };
  readOffset();
  process.on('SIGUSR2', readOffset);
}

if (clockFile !== undefined) followClockFile(clockFile);

if (hostname !== undefined) {
  os.hostname = () => hostname;
  syncBuiltinESMExports();
}
