// Generates the commented example configuration that `init` writes. scripts/config-reference.ts generates
// docs/config.md and the JSON Schema for editors from the same key definitions.

import { parse } from 'yaml';
import { linkTo } from '../base/version.ts';
import { SnapshotError, tryOrUndefined } from '../errors.ts';
import { formatOf } from './keys/formats.ts';
import {
  type DestinationKind,
  flattenKeys,
  isKeyDefinition,
  type KeyDefinition,
  type KeyDefinitions,
} from './keys/key-definition.ts';
import { COMMON_DESTINATION_KEYS, GENERAL_KEYS } from './keys/keys.ts';
import { isValidValue } from './parse/parse-block.ts';

const HEADER = `# Replace all values in <…>, then run "vault-snapshotd check". For all keys, see docs/config.md.

`;

/**
 * Returns a YAML configuration for one kind of destination. It sets the keys that have an example, and lists
 * the destination's other keys as comments. `overrides` has the operator's values by key, such as `s3_bucket`
 * or `cluster.name`.
 */
export function generateExample(
  { block, keys }: DestinationKind,
  overrides: Readonly<Record<string, string>>,
): string {
  const definitions = new Map([
    ...flattenKeys(COMMON_DESTINATION_KEYS),
    ...flattenKeys(GENERAL_KEYS),
    ...flattenKeys(keys),
  ]);
  const values = new Map(
    Object.entries(overrides).map(([key, text]) => [key, parseValue(key, text, definitions.get(key))]),
  );

  // If the operator has chosen another way to log in, leave out the AppRole examples.
  if (['vault_auth_method', 'token', 'token_path'].some((key) => key in overrides))
    for (const key of ['role_id', 'secret_id']) if (!values.has(key)) values.set(key, undefined);
  const generalLines = renderKeys(GENERAL_KEYS, values, { listsUnsetKeys: false });

  // A key such as `retain` exists both at the top level and in a destination. Its value was just written at
  // the top level, so do not repeat it in the destination.
  for (const [key] of flattenKeys(GENERAL_KEYS)) values.delete(key);
  const destinationKeys = { ...keys, ...COMMON_DESTINATION_KEYS };
  const destinationLines = renderKeys(destinationKeys, values, { listsUnsetKeys: true }).map(indent);
  return `${[HEADER, ...generalLines, `${block}:`, ...destinationLines].join('\n')}\n`;
}

/**
 * Parses a value from the command line like YAML, so that "72" becomes a number if the key needs a number.
 */
function parseValue(key: string, text: string, definition: KeyDefinition | undefined): unknown {
  if (definition === undefined)
    throw new SnapshotError('usage', `${key}: unknown key: see ${linkTo('docs/config.md')}`);
  const value = [tryOrUndefined(() => parse(text)), text].find(
    (candidate) => candidate !== undefined && isValidValue(definition, candidate),
  );
  if (value === undefined)
    throw new SnapshotError('usage', `${key}: must be ${formatOf(definition.format).rule}`);
  return value;
}

/**
 * Returns the YAML lines for the keys that have a value or an example, each below its documentation. With
 * `listsUnsetKeys`, the other keys are added as comments. Inside a group of keys, `prefix` is the name of the
 * group with a dot, such as `tls.`.
 */
function renderKeys(
  definitions: KeyDefinitions,
  values: ReadonlyMap<string, unknown>,
  { listsUnsetKeys, prefix = '' }: { readonly listsUnsetKeys: boolean; readonly prefix?: string },
): readonly string[] {
  const lines: string[] = [];
  for (const [name, definition] of Object.entries(definitions)) {
    if (!isKeyDefinition(definition)) {
      const groupLines = renderKeys(definition, values, { listsUnsetKeys, prefix: `${name}.` });
      if (groupLines.length > 0) lines.push(`${name}:`, ...groupLines.map(indent), '');
      continue;
    }

    const key = `${prefix}${name}`;
    const value = values.has(key) ? values.get(key) : definition.example;
    if (value !== undefined) {
      lines.push(`# ${definition.doc}`, `${name}: ${JSON.stringify(value)}`);
      const needsBlankLine = !listsUnsetKeys && prefix === '';
      if (needsBlankLine) lines.push('');
    } else if (listsUnsetKeys) {
      const defaultText = definition.default === null ? '' : ` ${JSON.stringify(definition.default)}`;
      lines.push(`# ${name}:${defaultText}  # ${definition.doc}`);
    }
  }
  return lines;
}

function indent(line: string): string {
  return `  ${line}`;
}
