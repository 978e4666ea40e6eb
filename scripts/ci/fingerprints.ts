// A group's fingerprint is a hash of its tests and of the files that it covers. When a group passes, its
// fingerprint is written to .ci/passed.json, which is committed like a lock file. So even a new clone without
// any history knows which groups have changed since they last passed.

import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestGroup } from './groups.ts';

export const PASSED_FILE = '.ci/passed.json';

/** Returns the fingerprint of a group. Files that git ignores are left out, because a new clone lacks them. */
export function fingerprintOf(root: string, { tests, covers }: TestGroup): string {
  const patterns = [...tests, ...covers].map((pattern) => `:(glob)${pattern}`);
  const args = ['ls-files', '-z', '--cached', '--others', '--exclude-standard', '--', ...patterns];
  const listing = execFileSync('git', args, { cwd: root, encoding: 'utf8' });
  // Git still lists a deleted file until the deletion is staged.
  const paths = listing.split('\0').filter((path) => path !== '' && existsSync(join(root, path)));

  const hash = createHash('sha256');
  for (const path of paths.sort()) {
    const contents = readFileSync(join(root, path));
    hash.update(`${path}\0${contents.length}\0`).update(contents);
  }
  return hash.digest('hex').slice(0, 16);
}

/** Returns the names of the groups that have changed since they last passed, or have never passed. */
export function changedGroups(root: string, groups: Readonly<Record<string, TestGroup>>): string[] {
  const passed = readPassed(root);
  return Object.entries(groups)
    .filter(([name, group]) => passed[name] !== fingerprintOf(root, group))
    .map(([name]) => name);
}

export function recordPassed(root: string, name: string, fingerprint: string): void {
  writePassed(root, { ...readPassed(root), [name]: fingerprint });
}

/** Removes the record of a group, so that it runs again even if the cause is in a file that it does not cover. */
export function recordFailed(root: string, name: string): void {
  const { [name]: _, ...others } = readPassed(root);
  writePassed(root, others);
}

function writePassed(root: string, fingerprints: Readonly<Record<string, unknown>>): void {
  const entries = Object.entries(fingerprints).sort();
  writeFileSync(join(root, PASSED_FILE), `${JSON.stringify(Object.fromEntries(entries), null, 2)}\n`);
}

function readPassed(root: string): Readonly<Record<string, unknown>> {
  return JSON.parse(readFileSync(join(root, PASSED_FILE), 'utf8'));
}
