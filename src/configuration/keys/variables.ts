// Each key has an environment variable, whose name is derived from the key's path: `aws_storage.s3_bucket` is
// VAULT_SNAPSHOTD_AWS_STORAGE_S3_BUCKET. This file only knows the names. `parse/apply-variables.ts` turns the
// values into entries.

import { guideLink } from '../../base/guide.ts';
import type { Environment } from '../../base/secret.ts';
import { findNearestWord } from '../../base/text/nearest.ts';
import { type Advice, advise } from '../../errors.ts';
import { AGENT_DESTINATION_KEYS, AGENT_KEYS } from './agent-keys.ts';
import {
  type AgentKeys,
  type DestinationKind,
  isKeyDefinition,
  type KeyDefinition,
  type KeyDefinitions,
} from './key-definition.ts';
import { COMMON_DESTINATION_KEYS, GENERAL_KEYS } from './keys.ts';
import { REMOVED_KEYS } from './removed-keys.ts';

export interface KeyVariable {
  readonly name: string;
  /** The key and the keys above it, such as `['aws_storage', 's3_bucket']`. */
  readonly path: readonly string[];
  /** A group such as `tls`, a whole destination and a key of another agent have no definition. */
  readonly definition?: KeyDefinition;
}

const PREFIX = 'VAULT_SNAPSHOTD_';

/** Matches the variables that the program sets for its own child processes, and those of its tests. */
const OWN_VARIABLE = /^VAULT_SNAPSHOTD_(DISTRUST|SUDO|SWITCH_USER|TERMINAL_WIDTH|TEST_\w+)$/;

/**
 * Matches the *service links* that Kubernetes sets in every pod, for each Service whose name begins with
 * `vault-snapshotd`. It is applied to `NAME=value`, because only its value tells a link that ends with `_PORT`
 * from an operator's attempt to set a port.
 */
const SERVICE_LINK = /^\w+_(SERVICE_(HOST|PORT\w*)=|PORT_\d+_(TCP|UDP|SCTP)\w*=|PORT=(tcp|udp|sctp):\/\/)/;

export function variableOf(path: readonly string[]): string {
  return `${PREFIX}${path.join('_').toUpperCase()}`;
}

/** Returns the variables of all keys. A group or a destination comes before the keys in it. */
export function listKeyVariables(kinds: readonly DestinationKind[]): readonly KeyVariable[] {
  return [
    toVariable(['clusters']),
    ...listBlock([], GENERAL_KEYS, AGENT_KEYS),
    ...kinds.flatMap(({ block, keys, agentKeys }) => [
      toVariable([block]),
      ...listBlock(
        [block],
        { ...keys, ...COMMON_DESTINATION_KEYS },
        { ...AGENT_DESTINATION_KEYS, ...agentKeys },
      ),
    ]),
  ];
}

function* listBlock(
  parent: readonly string[],
  definitions: KeyDefinitions,
  agentKeys: AgentKeys = {},
): Generator<KeyVariable> {
  for (const [key, definition] of Object.entries(definitions)) {
    const path = [...parent, key];
    if (isKeyDefinition(definition)) yield { ...toVariable(path), definition };
    else yield* [toVariable(path), ...listBlock(path, definition)];
  }
  for (const key of Object.keys(agentKeys))
    if (!(key in definitions) && key !== '$schema') yield toVariable([...parent, key]);
}

function toVariable(path: readonly string[]): KeyVariable {
  return { name: variableOf(path), path };
}

/**
 * Returns the variables that are meant to set a key, including misspelled ones. An empty variable counts as
 * not set.
 */
export function selectSettingVariables(env: Environment): ReadonlyMap<string, string> {
  const selected = new Map<string, string>();
  for (const [name, value] of Object.entries(env)) {
    if (!name.startsWith(PREFIX) || !value?.trim()) continue;
    if (!OWN_VARIABLE.test(name) && !SERVICE_LINK.test(`${name}=${value}`)) selected.set(name, value);
  }
  return selected;
}

export interface UnknownVariable {
  readonly name: string;
  readonly fix: Advice;
  /** Whether ignoring the variable could lose a destination, or turn off a protection such as `encrypt`. */
  readonly isDangerous: boolean;
}

export function findUnknownVariables(
  env: Environment,
  kinds: readonly DestinationKind[],
): readonly UnknownVariable[] {
  const names = [...selectSettingVariables(env).keys()];
  if (names.length === 0) return [];
  const known = listKeyVariables(kinds);
  // If a line of an environment file lacks its "=", the name continues with the value, which can be a secret.
  return names
    .filter((name) => !known.some((variable) => variable.name === name))
    .map((name) => name.replace(/\W.*/s, '…'))
    .map((name) => ({ name, ...explainUnknown(name, known, kinds) }));
}

function explainUnknown(name: string, known: readonly KeyVariable[], kinds: readonly DestinationKind[]) {
  for (const [key, fix] of REMOVED_KEYS) if (name === variableOf([key])) return { fix, isDangerous: false };

  // The prefix is left out of the comparison, because longer words are allowed more typos.
  const wordOf = (variable: string) => variable.slice(PREFIX.length).toLowerCase();
  const words = known.map((variable) => wordOf(variable.name));
  const nearest = known[words.indexOf(findNearestWord(wordOf(name), words) ?? '')];
  if (nearest) {
    const { path, definition } = nearest;
    const isDestination = kinds.some(({ block }) => block === path[0]);
    const losesDestination =
      isDestination && (definition?.required || !name.startsWith(`${variableOf(path.slice(0, 1))}_`));
    const isDangerous = Boolean(definition?.protects || losesDestination);
    return { fix: `did you mean "${nearest.name}"?`, isDangerous };
  }

  // The name might be that of a field inside a value, as in RETAIN_DAILY.
  const outer = known.findLast((variable) => variable.definition && name.startsWith(`${variable.name}_`));
  if (outer) {
    const fix = `did you mean "${outer.name}"? Write a list or an object as JSON`;
    return { fix, isDangerous: outer.definition?.protects === true };
  }

  // The name might lack its group or destination, as in S3_BUCKET.
  const inner = known[words.findIndex((word) => word.endsWith(`_${wordOf(name)}`))];
  return {
    fix: inner ? `did you mean "${inner.name}"?` : advise`see ${guideLink('docs/config.md')}`,
    isDangerous: false,
  };
}
