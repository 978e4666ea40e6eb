// Makes AWS_ACCESS_KEY_ID and its companions work in an environment file such as `snapshot.env`. The AWS SDK
// only looks for them in the environment of the process, which all clusters share. So a bucket without its
// own credentials is treated as if it had references such as `access_key_id: {"env": "AWS_ACCESS_KEY_ID"}`.

import { isRecord } from '../../base/fields.ts';
import type { Environment } from '../../base/secret.ts';
import type { Entry } from './entries.ts';
import { isUnset } from './resolve-keys.ts';

const VARIABLES_BY_KEY = {
  access_key_id: 'AWS_ACCESS_KEY_ID',
  secret_access_key: 'AWS_SECRET_ACCESS_KEY',
  session_token: 'AWS_SESSION_TOKEN',
};

/** A bucket with one of these keys has its own credentials. */
const CREDENTIAL_KEYS = [...Object.keys(VARIABLES_BY_KEY), 's3_role'];

/**
 * Returns the entries with references to the AWS variables added to each bucket that needs them.
 * `variables` are those from the environment files.
 */
export function referToAwsVariables(entries: readonly Entry[], variables: Environment): readonly Entry[] {
  if (!variables.AWS_ACCESS_KEY_ID || !variables.AWS_SECRET_ACCESS_KEY) return entries;
  return entries.map((entry) => {
    if (entry.key !== 'aws_storage') return entry;
    if (!Array.isArray(entry.value)) return addReferences(entry, variables);
    return { ...entry, entries: entry.entries.map((bucket) => addReferences(bucket, variables)) };
  });
}

function addReferences(bucket: Entry, variables: Environment): Entry {
  const keysInUse = bucket.entries.filter(({ value }) => !isUnset(value)).map(({ key }) => key);
  if (!isRecord(bucket.value) || !keysInUse.includes('s3_bucket')) return bucket;
  if (keysInUse.some((key) => CREDENTIAL_KEYS.includes(key))) return bucket;
  const entries = [...bucket.entries];
  const { file, line, variable } = bucket;
  for (const [key, name] of Object.entries(VARIABLES_BY_KEY))
    if (variables[name])
      entries.push({ file, line, ...(variable && { variable }), key, value: { env: name }, entries: [] });
  return { ...bucket, entries };
}
