// Counts how often the tests start the program and the servers. Those starts take most of a run's time, and
// unlike seconds, their number is the same on every machine. Node does not announce synchronous starts, so
// those are not counted, and neither is what a child process starts.

import type { ChildProcess } from 'node:child_process';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';

/** What is counted, with a pattern for its command line. The first match wins. */
const COUNTED_COMMANDS = {
  'vault-snapshotd': /bin\/vault-snapshotd\b|dist\/start\.cjs|src\/main\.ts/,
  'Vault or OpenBao': /\/(vault|bao) server\b/,
  SeaweedFS: /\/weed (server|master)\b/,
  Azurite: /\/azurite\//,
  'fake-gcs-server': /\/fake-gcs-server-/,
};

export type StartCounts = Record<string, number>;

declare module 'vitest' {
  interface TaskMeta {
    starts?: StartCounts;
  }
}

/** Counts the child processes of this process. Returns a function that stops counting and returns the counts. */
export function countStarts(): () => StartCounts {
  const children: ChildProcess[] = [];
  const onSpawn = (message: unknown) => children.push((message as { process: ChildProcess }).process);
  subscribe('child_process', onSpawn);
  return () => {
    unsubscribe('child_process', onSpawn);
    const counts: StartCounts = {};
    for (const { spawnargs = [] } of children) {
      const command = spawnargs.join(' ');
      const [name] = Object.entries(COUNTED_COMMANDS).find(([, pattern]) => pattern.test(command)) ?? [];
      if (name !== undefined) counts[name] = (counts[name] ?? 0) + 1;
    }
    return counts;
  };
}

/** Adds up the counts, and returns them as one line. */
export function formatStarts(allCounts: readonly StartCounts[]): string {
  const totals = Object.keys(COUNTED_COMMANDS).map((name) => {
    const total = allCounts.reduce((sum, counts) => sum + (counts[name] ?? 0), 0);
    return `${name} ${total}`;
  });
  return `starts: ${totals.join(', ')}`;
}
