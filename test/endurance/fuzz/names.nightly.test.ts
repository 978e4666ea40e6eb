// Recovers secrets with forged names to a real server. The names are made of pieces that could escape from a
// URL path.

import fc from 'fast-check';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { recoverForgedNames, skippedIn } from '../../support/recovery/forged-names.ts';
import { removeVault, startVault } from '../../support/servers/vault/vault.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';
import { runs } from './runs.ts';

let node: VaultNode;

beforeAll(async () => {
  node = await startVault({ extraConfig: 'raw_storage_endpoint = true' });
});

afterAll(() => node && removeVault(node));

const PATH_PIECES = ['/', '/', '/', '..', '../', '../../', '.', '//', '\\', '..\\', '..;'];
const ODD_CHARACTERS = ['\t', '\n', '\0', ' ', 'ü', '．．', '\u2028'];
const ESCAPES = [
  '%2e',
  '%2E%2e',
  '%2f',
  '%252e%252e',
  '%5c',
  '%',
  '?',
  '?list=true',
  '#',
  '&#x2F;',
  '{{a}}',
  '{{{a}}}',
];
const WORDS = [
  'a',
  'other',
  'sys/policies/acl/a',
  'sys/policy/a',
  'sys/health',
  'rotate',
  'config',
  '__proto__',
];
const PIECES = [...PATH_PIECES, ...ODD_CHARACTERS, ...ESCAPES, ...WORDS];

const name = fc
  .array(fc.constantFrom(...PIECES), { minLength: 1, maxLength: 7 })
  .map((pieces) => pieces.join(''));
const names = fc.uniqueArray(name, { minLength: 60, maxLength: 60 });

it.each([
  ['KV version 1', 'enabled'],
  ['KV version 2', 'enabled'],
  ['transit', 'enabled'],
  ['policies', 'enabled'],
  ['KV version 1', 'disabled'],
  ['KV version 2', 'disabled'],
  ['transit', 'disabled'],
  ['ssh', 'disabled'],
] as const)(
  'sends no request outside the mount for any name in %s (%s)',
  { timeout: 600_000 },
  async (type, state) => {
    const property = fc.asyncProperty(names, async (forged) => {
      const output = await recoverForgedNames(node, type, forged, state);
      expect(output.problems.filter(({ code }) => code === 'internal')).toEqual([]);
      const dotted = forged.filter((candidate) => candidate.split('/').includes('..'));
      expect(skippedIn(output), JSON.stringify(output.problems)).toEqual(
        expect.arrayContaining(dotted.map((path) => `${output.folder}${path}`)),
      );
    });
    await fc.assert(property, { ...runs(20), endOnFailure: true });
  },
);
