// Compares docs/config.md with the JSON Schema, and with the keys that the daemon accepts.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import * as v from 'valibot';
import { describe, expect, it } from 'vitest';
import { configSchema, renderKeyTable } from '../../../scripts/config-reference.ts';
import { defineKey } from '../../../src/configuration/keys/key-definition.ts';
import { defineField, OPTIONAL_TEXT, optionalField } from '../../../src/configuration/keys/objects.ts';
import { listKeyVariables } from '../../../src/configuration/keys/variables.ts';
import { DRIVERS } from '../../../src/drivers/drivers.ts';
import { ROOT } from '../../support/repository/root.ts';

interface Schema {
  readonly description?: string;
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly anyOf?: readonly Schema[];
}

/** Lists the dotted name of each key, and of each field inside a value. A group is not a key. */
function listSchemaKeys({ properties = {} }: Schema, prefix = ''): readonly string[] {
  return Object.entries(properties).flatMap(([name, schema]) => {
    const inner = listSchemaKeys(schema.anyOf?.[0] ?? schema, `${prefix}${name}.`);
    const isGroup = inner.length > 0 && schema.description === undefined;
    return isGroup ? inner : [`${prefix}${name}`, ...inner];
  });
}

/** Returns the column "variable" of each key in the reference, by the key's dotted name. */
function readReference(): ReadonlyMap<string, string> {
  const variables = new Map<string, string>();
  for (const section of readFileSync(join(ROOT, 'docs/config.md'), 'utf8').split('\n## ')) {
    const blocks = DRIVERS.map(({ block }) => block).filter(
      (block) => section.startsWith(`\`${block}\``) || section.startsWith('Every destination'),
    );
    for (const [, key = '', cell = ''] of section.matchAll(/^\| `(.+?)` \|.*\|(.*)\|$/gm)) {
      if (section.startsWith('General')) variables.set(key, cell);
      for (const block of blocks)
        variables.set(`${block}.${key}`, cell.replace('KIND_STORAGE', block.toUpperCase()));
    }
  }
  return variables;
}

describe('the reference', () => {
  const reference = readReference();
  const schemaKeys = listSchemaKeys(JSON.parse(configSchema()));

  it('has every key of the schema, with its variable', () => {
    expect(schemaKeys.filter((key) => !reference.has(key))).toEqual([]);
    const keysWithoutVariable = [...reference].filter(([, cell]) => !cell.includes('`VAULT_SNAPSHOTD_'));
    expect(keysWithoutVariable.map(([key]) => key)).toEqual(['$schema']);
  });

  it('has every key and variable that the daemon accepts', () => {
    const variables = listKeyVariables(DRIVERS);
    const groups = new Set(variables.map(({ path }) => path.slice(0, -1).join('.')));
    for (const { name, path } of variables) {
      const key = path.join('.');
      if (groups.has(key)) continue;
      expect(schemaKeys).toContain(key);
      expect(reference.get(key)).toContain(`\`${name}\``);
    }
  });

  it('cannot be generated if a key or a field has no description', () => {
    const flat = v.strictObject({ mode: OPTIONAL_TEXT });
    const nested = v.strictObject({ lock: defineField(optionalField(flat, 'an object'), 'The lock.') });
    expect(() => renderKeyTable([], { path: defineKey('text', '') }, {})).toThrow('path: has no description');
    expect(() => renderKeyTable([], { options: defineKey(flat, 'Options.') }, {})).toThrow(
      'options.mode: has no description',
    );
    expect(() => renderKeyTable([], { options: defineKey(nested, 'Options.') }, {})).toThrow(
      'options.lock.mode: has no description',
    );
  });

  it.each([
    ['approle', 'VAULT_SNAPSHOTD_APPROLE'],
    ['clusters', 'VAULT_SNAPSHOTD_CLUSTERS'],
    ['aws_storage.s3_server_side_encryption', 'VAULT_SNAPSHOTD_AWS_STORAGE_S3_SERVER_SIDE_ENCRYPTION'],
    ['aws_storage.s3_options.SSEKMSKeyId', 'VAULT_SNAPSHOTD_AWS_STORAGE_S3_OPTIONS'],
    ['azure_storage.options.immutabilityPolicy.policyMode', 'VAULT_SNAPSHOTD_AZURE_STORAGE_OPTIONS'],
    ['canary.required', 'VAULT_SNAPSHOTD_CANARY'],
    ['notify.webhook.headers', 'VAULT_SNAPSHOTD_NOTIFY_WEBHOOK'],
    ['retain.within', 'VAULT_SNAPSHOTD_RETAIN'],
  ])('has %s', (key, variable) => {
    expect(reference.get(key)).toContain(`\`${variable}\``);
  });
});
