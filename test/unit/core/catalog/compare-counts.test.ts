// A mass deletion is detected by comparing how much data each secrets engine has in two manifests. The
// helpers below return the manifest of a Vault with a single engine.

import { describe, expect, it } from 'vitest';
import {
  describeMassDeletions,
  findMassDeletions,
  MassDeletionSchema,
} from '../../../../src/core/catalog/mass-deletion/compare-counts.ts';
import type { EngineData } from '../../../../src/core/snapshot/archive/engine-counter.ts';
import type { Manifest } from '../../../../src/core/snapshot/manifest.ts';
import { parseRecord } from '../../../../src/core/snapshot/record-fields.ts';
import { EXAMPLE_MANIFEST } from '../../../support/fixtures/manifest.ts';

const UUID = 'uuid';

function withEngine(records: number, data?: EngineData): Manifest {
  const engines = data ? { [UUID]: data } : {};
  return { ...EXAMPLE_MANIFEST, records: records > 0 ? { [UUID]: records } : {}, engines };
}

const NO_RECORDS = withEngine(0);
const kvV1 = (count: number) => withEngine(count, { type: 'kv-v1', count });
/** KV v2 has four records of its own, and for each secret one for the metadata and one for each version. */
const kvV2 = (count: number, versions = 1) =>
  withEngine(4 + count * (1 + versions), { type: 'kv-v2', count });
const cubbyhole = (records: number) => withEngine(records, { type: 'cubbyhole', count: 0 });
const pki = (count: number) => withEngine(2 + count, { type: 'other', count });
/** Adds the engine's path, which a manifest only has if the daemon can read sys/mounts. */
const mountedAt = (path: string, manifest: Manifest): Manifest => ({ ...manifest, mounts: { [UUID]: path } });

/** Returns the text of the alert, or an empty string if there is no mass deletion. */
function describeAlert(earlier: Manifest, current: Manifest, ignored: readonly string[] = []): string {
  return describeMassDeletions(findMassDeletions([earlier], current, ignored)).join();
}

describe('a mass deletion', () => {
  it.each([
    ['most secrets of KV v1 are deleted', kvV1(20), kvV1(9), 'uuid lost 11 of 20 secrets'],
    ['most secrets of KV v2 are deleted', kvV2(10), kvV2(4), 'uuid lost 6 of 10 secrets'],
    ['the remaining secrets have many versions', kvV2(40), kvV2(10, 10), 'uuid lost 30 of 40 secrets'],
    ['an unknown engine is emptied', withEngine(20), NO_RECORDS, 'uuid lost 20 of 20 storage entries'],
    [
      'a small engine is disabled',
      mountedAt('transit/', withEngine(2)),
      { ...NO_RECORDS, mounts: { other: 'secret/' } },
      'transit/ was disabled and lost 2 storage entries',
    ],
    [
      'a small engine is empty, and sys/mounts can no longer be read',
      mountedAt('transit/', withEngine(2)),
      { ...NO_RECORDS, mounts: {} },
      'transit/ lost 2 of 2 storage entries',
    ],
    [
      'a small KV v2 is disabled, without sys/mounts',
      kvV2(1),
      NO_RECORDS,
      'uuid was disabled and lost 1 secret',
    ],
    [
      'a PKI is disabled, without sys/mounts',
      pki(1),
      NO_RECORDS,
      'uuid was disabled and lost 1 storage entry',
    ],
  ])('is reported if %s', (_, earlier, current, alert) => {
    expect(describeAlert(earlier, current)).toBe(alert);
  });

  it.each([
    ['exactly half of the secrets are deleted', kvV1(40), kvV1(20)],
    ['a small KV v1 is emptied', mountedAt('kv/', kvV1(19)), mountedAt('kv/', NO_RECORDS)],
    ['a small KV v1 is emptied, without sys/mounts', withEngine(19), NO_RECORDS],
    ['a small KV v2 is emptied', kvV2(9, 10), kvV2(0)],
    ['old versions are removed', kvV2(40, 100), kvV2(40)],
    ['KV v1 is upgraded', kvV1(40), kvV2(40)],
    ['most cubbyholes expire', cubbyhole(900), cubbyhole(1)],
    ['all cubbyholes expire', cubbyhole(900), NO_RECORDS],
    ['a KV v2 without secrets is disabled', mountedAt('kv/', kvV2(0)), NO_RECORDS],
    ['a PKI without data is disabled', mountedAt('pki/', pki(0)), NO_RECORDS],
  ])('is not reported if %s', (_, earlier, current) => {
    expect(describeAlert(earlier, current)).toBe('');
  });

  it('is not reported for an engine that the latest manifest has no room for', () => {
    const records = Object.fromEntries(Array.from({ length: 1000 }, (_, index) => [`other-${index}`, 1]));
    expect(describeAlert(kvV1(40), { ...NO_RECORDS, records })).toBe('');
  });

  it('pins the latest snapshot that shows the loss, and the one with the most data', () => {
    const earlier = [15, 30, 50, 50, 40].map((secrets, age) => ({ ...kvV2(secrets), name: `age ${age}` }));
    const losses = findMassDeletions(earlier, kvV2(10), []);
    expect(losses).toEqual([
      { name: 'age 1', mount: UUID, before: 30, after: 10, unit: 'secrets' },
      { name: 'age 2', mount: UUID, before: 50, after: 10, unit: 'secrets' },
    ]);
    expect(describeMassDeletions(losses)).toEqual(['uuid lost 40 of 50 secrets']);
  });
});

it.each<[string, Manifest, true | undefined]>([
  ['PKI, even without sys/mounts', pki(1), true],
  ['another type', { ...mountedAt('db/', withEngine(2)), transit_engines: [] }, true],
  ['transit', { ...mountedAt('db/', withEngine(2)), transit_engines: [UUID] }, undefined],
  ['a type that an older manifest does not record', mountedAt('db/', withEngine(2)), undefined],
  ['KV', { ...mountedAt('db/', kvV1(2)), transit_engines: [] }, undefined],
])('records whether a disabled engine needs sys/raw: %s', (_, earlier, needsRaw) => {
  const losses = findMassDeletions([earlier], { ...NO_RECORDS, mounts: { other: 'secret/' } }, []);
  expect(losses.map(({ needs_raw }) => needs_raw)).toEqual([needsRaw]);
});

it('does not mix storage entries with secrets in the description of a loss', () => {
  const losses = [
    ...findMassDeletions([withEngine(50)], NO_RECORDS, []),
    ...findMassDeletions([kvV1(40)], NO_RECORDS, []),
  ];
  expect(describeMassDeletions(losses)).toEqual(['uuid lost 40 of 40 secrets']);
});

it('describes a loss without a unit in storage entries', () => {
  const loss = parseRecord(MassDeletionSchema, {
    name: EXAMPLE_MANIFEST.name,
    mount: 'secret/',
    before: 900,
    after: 30,
  });
  expect(describeMassDeletions([loss])).toEqual(['secret/ lost 870 of 900 storage entries']);
});

describe('mass_deletion.ignore', () => {
  it.each([
    ['pr-*', 'pr-12/', true],
    ['pr-*/', 'pr-12/', true],
    ['/pr-12', 'pr-12/', true],
    ['pr-*', 'pr-12/secret/', true],
    ['*/pr-*', 'team/pr-12/', true],
    ['*-preview', 'shop-preview/', true],
    ['pr-1', 'pr-12/', false],
    ['pr-*', 'expr-12/', false],
    ['pr-*', 'team/pr-12/', false],
    ['*-preview', 'team/shop-preview/', false],
    ['pr.12', 'pr-12/', false],
    ['pr-(', 'pr-12/', false],
    ['/', 'secret/', false],
  ])('with %s ignores %s: %s', (pattern, path, isIgnored) => {
    const losses = findMassDeletions([mountedAt(path, kvV2(40))], NO_RECORDS, ['other', pattern]);
    expect(losses).toHaveLength(isIgnored ? 0 : 1);
  });

  it('does not apply to an engine whose path is unknown', () => {
    expect(describeAlert(kvV2(40), NO_RECORDS, ['*'])).toBe('uuid was disabled and lost 40 secrets');
  });

  it('does not apply to an engine that was moved to an ignored path', () => {
    expect(describeAlert(mountedAt('secret/', kvV2(40)), mountedAt('pr-1/', kvV2(0)), ['pr-*'])).toBe(
      'secret/ lost 40 of 40 secrets',
    );
  });
});
