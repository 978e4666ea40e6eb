// What users do in Vault that makes data disappear, although it is no mass deletion.

import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { pause } from '../../../../src/base/time/clock.ts';
import { HOUR_MS } from '../../../../src/base/units.ts';
import type { SimulatedEngine, VaultContents } from '../model/contents.ts';

/** A secrets engine for a preview environment comes and goes. */
export async function runPreview(
  contents: VaultContents,
  name: string,
  secrets: number,
  hours: number,
): Promise<void> {
  contents.enable(name, kvEngine(name, secrets, 1));
  await pause(hours * HOUR_MS, NEVER_ABORTED);
  contents.disable(name);
}

/** Many tokens with cubbyholes expire at the same time. */
export async function expireTokens(contents: VaultContents): Promise<void> {
  const cubbyhole = { path: 'cubbyhole/', type: 'cubbyhole' };
  const keys = Array.from({ length: 30 }, (_, index) => `Cubbyhole${`${index}`.padStart(15, '0')}/response`);
  contents.enable('cubbyhole', { ...cubbyhole, keys });
  await pause(5 * HOUR_MS, NEVER_ABORTED);
  contents.enable('cubbyhole', { ...cubbyhole, keys: [] });
}

/** The secrets get more versions, and then lose all but one. */
export async function lowerMaxVersions(contents: VaultContents): Promise<void> {
  contents.enable('apps', kvEngine('apps', 12, 6));
  await pause(5 * HOUR_MS, NEVER_ABORTED);
  contents.enable('apps', kvEngine('apps', 12, 1));
}

/** Adds a secrets engine whose loss is a mass deletion, unless `restore` has removed it. */
export function importData(contents: VaultContents, name: string): void {
  contents.enable(name, kvEngine(name, 15, 1));
}

/** Returns an engine with the storage keys of KV version 2. */
function kvEngine(name: string, secrets: number, versions: number): SimulatedEngine {
  const keys = ['upgrading', 'salt', 'policy/metadata', 'archive/metadata'];
  for (let secret = 0; secret < secrets; secret++) {
    keys.push(`metadata/${secret}`);
    for (let version = 0; version < versions; version++)
      keys.push(`versions/000/${`${secret}a${version}`.padStart(61, '0')}`);
  }
  return { path: `${name}/`, type: 'kv', keys: keys.map((key) => `${KV_UUID}/${key}`) };
}

const KV_UUID = '22222222-2222-2222-2222-222222222222';
