import { globSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { CORE_TESTS, GROUPS, ROOT_TESTS, VAULT_TESTS } from '../../../scripts/ci/groups.ts';
import { ROOT, readRepositoryFile } from '../../support/repository/root.ts';

const groups = Object.values(GROUPS);

function findFiles(pattern: string): string[] {
  return globSync(pattern, { cwd: ROOT });
}

describe('scripts/ci/groups.ts', () => {
  it('lists each slow and system test exactly once, in the tests with root or in a group', () => {
    const listed = [...ROOT_TESTS, ...groups.flatMap(({ tests }) => tests)].flatMap(findFiles);
    const existing = new Set(['test/**/*.slow.test.ts', 'test/system/**/*.test.ts'].flatMap(findFiles));
    expect(listed.sort()).toEqual([...existing].sort());
  });

  it('only names files and folders that exist', () => {
    const groupPatterns = groups.flatMap(({ tests, covers }) => [...tests, ...covers]);
    const patterns = [...CORE_TESTS, ...VAULT_TESTS, ...ROOT_TESTS, ...groupPatterns];
    expect(patterns.filter((pattern) => findFiles(pattern).length === 0)).toEqual([]);
  });

  it('has each group that .ci/passed.json records', () => {
    const recorded = Object.keys(JSON.parse(readRepositoryFile('.ci/passed.json')));
    expect(recorded.filter((name) => !(name in GROUPS))).toEqual([]);
  });
});
