// Loads random and damaged configurations that contain a planted secret. No error or warning may reveal it.

import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import fc from 'fast-check';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { flattenKeys, type KeyDefinition } from '../../../src/configuration/keys/key-definition.ts';
import { COMMON_DESTINATION_KEYS, GENERAL_KEYS } from '../../../src/configuration/keys/keys.ts';
import { load } from '../../../src/configuration/load.ts';
import { DRIVERS } from '../../../src/drivers/drivers.ts';
import { SnapshotError } from '../../../src/errors.ts';
import { runs } from './runs.ts';

const PLANTED_SECRET = 'hvs.PLANTEDplantedPLANTEDplanted';
/** Even a part of the secret must not be visible. */
const PIECES = Array.from({ length: PLANTED_SECRET.length - 7 }, (_, index) =>
  PLANTED_SECRET.slice(index, index + 8),
);

const DEFINITIONS: readonly (readonly [string, KeyDefinition])[] = [
  ...flattenKeys(GENERAL_KEYS),
  ...DRIVERS.flatMap(({ block, keys }) => flattenKeys({ [block]: { ...COMMON_DESTINATION_KEYS, ...keys } })),
];
const isForSecrets = ({ format }: KeyDefinition) =>
  typeof format === 'string' && ['secret', 'multilineSecret', 'environment', 'webhooks'].includes(format);
const arbitraryKey = (isSecret: boolean) =>
  fc.constantFrom(
    ...DEFINITIONS.filter(([, definition]) => isForSecrets(definition) === isSecret).map(([key]) => key),
  );

/** Typical mistakes with secrets: a wrong type, an incomplete reference, an unknown key. */
const plantedValue = fc.constantFrom<unknown>(
  PLANTED_SECRET,
  ` ${PLANTED_SECRET}\n`,
  [PLANTED_SECRET],
  { file: PLANTED_SECRET, env: PLANTED_SECRET },
  { value: PLANTED_SECRET },
  [[{ x: PLANTED_SECRET }]],
  { credential: [PLANTED_SECRET] },
  { url: PLANTED_SECRET, headers: { Authorization: PLANTED_SECRET } },
  // convict takes the dots in keys for paths, and quotes what it finds there.
  { a: PLANTED_SECRET, 'a.b': 1 },
  { url: PLANTED_SECRET, headers: { a: PLANTED_SECRET, 'a.b': PLANTED_SECRET } },
  { url: 'https://hooks.example', [PLANTED_SECRET]: null },
  { infisical: { [PLANTED_SECRET]: PLANTED_SECRET } },
);
const anyValue = fc.oneof(
  fc.jsonValue({ maxDepth: 2 }),
  fc.constantFrom('1h', '-1h', '0', 'true', '/x', 'http://[', '* * * * *', 1e308, -0, '', '<x>', '{cluster}'),
);

/** Returns the text of a configuration with these values. A key path has the form `key` or `block.key`. */
function textOf(values: readonly (readonly [string, unknown])[]): string {
  const file: Record<string, unknown> = { role_id: 'role', local_storage: { path: '/snapshots' } };
  for (const [keyPath, value] of values) {
    const [block = '', key] = keyPath.split('.');
    file[block] = key === undefined ? value : { ...Object(file[block]), [key]: value };
  }
  return JSON.stringify(file, null, 1);
}

const textWithSecrets = fc
  .tuple(
    fc.array(fc.tuple(arbitraryKey(true), plantedValue), { minLength: 1, maxLength: 4 }),
    fc.array(fc.tuple(arbitraryKey(false), anyValue), { maxLength: 6 }),
  )
  .map(([secrets, others]) => textOf([...others, ...secrets]));

let directory: string;
beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), 'snap-'));
});
afterAll(() => rm(directory, { recursive: true }));

/**
 * Returns all visible parts of a configuration, or the error message if it is invalid. Throws any other
 * error.
 */
async function visibleText(text: string, env = {}): Promise<string> {
  const path = join(directory, 'snapshot.json');
  await writeFile(path, text, { mode: 0o600 });
  try {
    const { clusters } = await load({ path, env, kinds: DRIVERS });
    return JSON.stringify(clusters.map(({ shown, warnings }) => [shown, warnings]));
  } catch (error) {
    if (error instanceof SnapshotError && error.code.startsWith('config_'))
      return `${error.message}\n${error.advice}`;
    throw error;
  }
}

describe('a random configuration', () => {
  it.each([
    ['any text', fc.oneof(fc.string(), fc.json(), fc.string({ unit: 'binary' }))],
    [
      'any values',
      fc.array(fc.tuple(fc.oneof(arbitraryKey(true), arbitraryKey(false)), anyValue)).map(textOf),
    ],
  ])('with %s is accepted, or rejected with a readable message', async (_, texts) => {
    const property = fc.asyncProperty(texts, async (text) => {
      expect(await visibleText(text)).not.toMatch(/\[object |\bNaN\b|\bundefined\b/);
    });
    await fc.assert(property, runs(1_000));
  });

  it('with mistakes never reveals a secret', async () => {
    const property = fc.asyncProperty(textWithSecrets, async (text) => {
      const shown = await visibleText(text);
      expect(PIECES.filter((piece) => shown.includes(piece))).toEqual([]);
    });
    await fc.assert(property, runs(1_500));
  });

  it('never quotes a secret in an error, whatever key or variable it is in', async () => {
    const isError = (shown: string) => !shown.startsWith('[');
    const values = [
      PLANTED_SECRET,
      `/${PLANTED_SECRET}\n`,
      [PLANTED_SECRET, 1],
      { a: PLANTED_SECRET, 'a.b': 1 },
      { file: [PLANTED_SECRET] },
    ];
    const errors: string[] = [];
    for (const [key, { format, env = [] }] of DEFINITIONS) {
      // These keys name files, and errors have to show their paths.
      if (key === 'base' || key === 'clusters_dir') continue;
      const fields = typeof format === 'object' && 'type' in format ? Object.keys(format.entries) : [];
      const inFields = fields.map((name) => ({ [name]: [[PLANTED_SECRET]], unknown: PLANTED_SECRET }));
      for (const value of [...values, ...inFields]) errors.push(await visibleText(textOf([[key, value]])));
      for (const name of [env].flat())
        errors.push(await visibleText(textOf([]), { [name]: `${PLANTED_SECRET}\n` }));
    }
    expect(errors.filter(isError).length).toBeGreaterThan(DEFINITIONS.length);
    expect(errors.filter((shown) => isError(shown) && PIECES.some((piece) => shown.includes(piece)))).toEqual(
      [],
    );
  });

  it('in a damaged file never reveals a secret', async () => {
    // Only punctuation changes, because a value with a changed key would no longer be a secret.
    const mark = fc.constantFrom('', '"', ':', ',', '{', '}', '[', ']', '//', "'", '\n', '#', '*', '&');
    const damage = fc.array(fc.tuple(fc.nat(), mark), { minLength: 1, maxLength: 3 });
    const property = fc.asyncProperty(textWithSecrets, damage, async (text, changes) => {
      let damaged = text;
      for (const [nth, replacement] of changes) {
        const positions = [...damaged.matchAll(/[",:{}[\]]/g)].map(({ index }) => index);
        const index = positions[nth % Math.max(1, positions.length)] ?? 0;
        damaged = `${damaged.slice(0, index)}${replacement}${damaged.slice(index + 1)}`;
      }
      const shown = await visibleText(damaged);
      expect(
        PIECES.filter((piece) => shown.includes(piece)),
        damaged,
      ).toEqual([]);
    });
    await fc.assert(property, runs(1_500));
  });

  it('is rejected if its nesting would exhaust the stack', async () => {
    expect(await visibleText(`{"a":${'['.repeat(200_000)}`)).toContain('snapshot.json');
  });
});
