// `parse/` turns files into validated plain data. `configuration.ts` converts that data into the values that
// the program uses.
//
// `configuration-files.ts` reads the files, and `entries.ts` parses each file into *entries*: keys with their
// value, file and line. `apply-variables.ts` does the same for environment variables, and `layers.ts` decides
// which entries win. `aws-variables.ts` adds entries for AWS credentials from environment files. This file
// splits the entries of one cluster into *blocks*: the general keys at the top level, and one block for each
// destination. For each block, `resolve-keys.ts` matches the entries with our keys, and `parse-block.ts`
// validates their values.

import { isRecord } from '../../base/fields.ts';
import type { Environment } from '../../base/secret.ts';
import type { Diagnostics } from '../diagnostics.ts';
import { AGENT_DESTINATION_KEYS, AGENT_KEYS } from '../keys/agent-keys.ts';
import type { DestinationKind } from '../keys/key-definition.ts';
import { COMMON_DESTINATION_KEYS, GENERAL_KEYS } from '../keys/keys.ts';
import { toFlag } from '../keys/objects.ts';
import { type Entry, positionOf } from './entries.ts';
import { type ParsedBlock, parseBlock } from './parse-block.ts';
import { isUnset } from './resolve-keys.ts';

export interface ParsedConfiguration<Kind extends DestinationKind = DestinationKind> {
  /** The variables that references in the entries can use. */
  readonly env: Environment;
  readonly general: ParsedBlock<typeof GENERAL_KEYS>;
  /** The destinations that are enabled and valid. */
  readonly destinations: readonly ParsedDestination<Kind>[];
}

export interface ParsedDestination<Kind extends DestinationKind = DestinationKind>
  extends DestinationEntry<Kind> {
  readonly block: ParsedBlock<typeof COMMON_DESTINATION_KEYS>;
}

interface DestinationEntry<Kind extends DestinationKind = DestinationKind> {
  readonly kind: Kind;
  /** The name in messages, such as `aws_storage[1]`. */
  readonly name: string;
  readonly entry: Entry;
}

export function parseConfiguration<Kind extends DestinationKind>(
  entries: readonly Entry[],
  kinds: readonly Kind[],
  diagnostics: Diagnostics,
): ParsedConfiguration<Kind> {
  const env = withVaultNames(diagnostics.env);
  const separateBlocks = kinds.map(({ block }) => block);
  const generalBlock = { definitions: GENERAL_KEYS, agentKeys: AGENT_KEYS, entries, separateBlocks };
  const general = parseBlock(generalBlock, env, diagnostics);

  const destinations: ParsedDestination<Kind>[] = [];
  for (const destination of findDestinations(entries, kinds)) {
    const block = parseDestination(destination, env, diagnostics);
    if (block && !block.hasErrors) destinations.push({ ...destination, block });
  }
  return { env, general, destinations };
}

/**
 * Returns the variables with each `BAO_*` also set as `VAULT_*`. If both are set, the value of `BAO_*` wins.
 */
function withVaultNames(env: Environment): Environment {
  const baoVariables = Object.entries(env).filter(([name, value]) => name.startsWith('BAO_') && value);
  if (baoVariables.length === 0) return env;
  return {
    ...env,
    ...Object.fromEntries(baoVariables.map(([name, value]) => [name.replace('BAO', 'VAULT'), value])),
  };
}

/** Yields each configured destination. A key such as `aws_storage` can have one block or a list of blocks. */
function* findDestinations<Kind extends DestinationKind>(
  entries: readonly Entry[],
  kinds: readonly Kind[],
): Generator<DestinationEntry<Kind>> {
  for (const entry of entries) {
    const kind = kinds.find(({ block }) => block === entry.key);
    if (!kind || isUnset(entry.value)) continue;
    if (!Array.isArray(entry.value)) yield { kind, name: entry.key, entry };
    else for (const item of entry.entries) yield { kind, name: `${entry.key}[${item.key}]`, entry: item };
  }
}

/** Parses the block of a destination. Returns undefined if it is disabled, or is not an object. */
function parseDestination(destination: DestinationEntry, env: Environment, diagnostics: Diagnostics) {
  const { kind, name, entry } = destination;
  const { entries } = entry;
  if (!isRecord(entry.value)) {
    diagnostics.errors.push(`${positionOf(entry)}: ${name}: must be an object, or a list of objects`);
    return undefined;
  }
  if (isDisabled(destination)) {
    if (entries.some(({ key, value }) => key !== 'enabled' && !isUnset(value)))
      diagnostics.warnings.push({
        message: `${positionOf(entry)}: ${name}: disabled, so no snapshots are stored there`,
        fix: `remove it, or set "${Object.keys(kind.keys)[0]}"`,
      });
    return undefined;
  }
  const definitions = { ...COMMON_DESTINATION_KEYS, ...kind.keys };
  const agentKeys = { ...AGENT_DESTINATION_KEYS, ...kind.agentKeys };
  const block = { definitions, agentKeys, entries, prefix: `${name}.`, isListed: name !== kind.block };
  return parseBlock(block, env, diagnostics);
}

/**
 * A destination is disabled if its block is empty, if it has `enabled: false`, or if the first key of its
 * kind, such as `s3_bucket`, is null or an empty string.
 */
function isDisabled({ kind, entry: { entries } }: DestinationEntry): boolean {
  const [firstKey] = Object.keys(kind.keys);
  const firstKeyEntry = entries.find(({ key }) => key === firstKey);
  const isEmpty = firstKeyEntry
    ? firstKeyEntry.value === null || firstKeyEntry.value === ''
    : entries.length === 0;
  return isEmpty || entries.some(({ key, value }) => key === 'enabled' && toFlag(value) === false);
}
