// Decodes the record of an ACL policy. Vault only stores its text, and OpenBao adds settings.

import * as v from 'valibot';
import type { Fields } from '../../base/fields.ts';

export const PolicyRecordSchema = v.looseObject({ Raw: v.string() });

/** The name of each setting in the API, by its name in the record. */
const API_NAMES = new Map([
  ['Expiration', 'expiration'],
  ['CASRequired', 'cas_required'],
  ['AllowSlashesInIdentityTemplates', 'allow_slashes_in_identity_templates'],
  ['AllowWildcardsInIdentityTemplates', 'allow_wildcards_in_identity_templates'],
]);

/** The text, and the fields that the server sets by itself. */
const OTHER_FIELDS = ['Raw', 'Version', 'DataVersion', 'Type', 'Templated', 'Modified'];

/** Returns the settings that differ from their defaults, and the names of those that we do not know. */
export function readPolicySettings(record: Fields) {
  const settings: Record<string, unknown> = {};
  const unknownSettings: string[] = [];
  for (const [field, value] of Object.entries(record)) {
    if (OTHER_FIELDS.includes(field) || isZeroValue(value)) continue;
    const name = API_NAMES.get(field);
    if (name) settings[name] = value;
    else unknownSettings.push(field);
  }
  return { settings, unknownSettings };
}

/** Whether this is how the server stores a field that was never set. */
export function isZeroValue(value: unknown): boolean {
  if (!value || value === '0001-01-01T00:00:00Z') return true;
  return typeof value === 'object' && Object.keys(value).length === 0;
}
