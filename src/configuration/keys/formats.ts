// The formats of configuration values, such as `duration` or `path`. A format validates a value and converts
// it into what the program uses. `parse/parse-block.ts` registers each of them by name with convict.

import { createPublicKey, type KeyObject } from 'node:crypto';
import { Cron } from 'croner';
import * as v from 'valibot';
import { isRecord } from '../../base/fields.ts';
import { type KeyPrefix, keyPrefix } from '../../base/object-key.ts';
import type { SecretSource } from '../../base/secret.ts';
import { linkTo } from '../../base/version.ts';
import { tryOrUndefined } from '../../errors.ts';
import { type OpenSecret, parseReference } from '../secret-reference.ts';
import { parseDuration } from './duration.ts';
import {
  acceptedKeys,
  defineField,
  describeFields,
  fieldWithRule,
  type KeyDescription,
  LineSchema,
  type ObjectSchema,
  OPTIONAL_FLAG,
  optionalField,
  parseObject,
  toFlag,
} from './objects.ts';
import { parseRecipients, type Recipients } from './recipients.ts';
import { parseRetention, RETENTION_FIELDS, type RetentionPolicy } from './retention.ts';

export interface Format<Value> {
  /**
   * Describes the valid values, usually with an example. The error for an invalid value is "must be" followed
   * by this text.
   */
  readonly rule: string;
  /** Whether the strings in such a value are secrets, unless they are part of a reference. */
  readonly isSecret?: true;
  /** If the value can be an object with fixed keys, the description of each of them. */
  readonly fields?: Readonly<Record<string, KeyDescription>>;
  /**
   * Normalizes a string from the file, a variable or a default, before it is validated. It must not throw.
   */
  coerce?(text: string): unknown;
  /**
   * Converts a value into what the program uses. Returns undefined if it is invalid, or throws if the text in
   * `rule` would not explain what is wrong. The error is one line, and does not contain the value.
   */
  read(written: unknown, open: OpenSecret): Value | undefined;
}

/**
 * How a key declares its format: with a name from `FORMATS`, a list of allowed values, or the schema of an
 * object.
 */
export type FormatDefinition = FormatName | readonly string[] | ObjectSchema;

export function formatOf(definition: FormatDefinition): Format<unknown> {
  if (typeof definition === 'string') return FORMATS[definition];
  if ('type' in definition)
    return objectOf(definition, `an object with any of the keys ${acceptedKeys(definition).join(', ')}`);
  return {
    rule: `one of ${definition.join(', ')}`,
    read: (written) => definition.find((choice) => choice === written),
  };
}

/**
 * Matches a placeholder such as `<bucket>` that the operator has not replaced. Placeholders come from the
 * command `init`, or from the sample configuration of the Lucretius agent.
 */
const PLACEHOLDER = /<[a-z][^<]*$/i;
/** Matches a placeholder for a secret. It must be the whole value, because a real secret can contain "<". */
const SECRET_PLACEHOLDER = /^<[a-z][a-z0-9 _.-]*>?$/i;

/**
 * Converts a value with a format, and throws if it is invalid. The error does not contain the value, which
 * might be a misplaced secret.
 */
export function readWithFormat<Value>(format: Format<Value>, written: unknown, open: OpenSecret): Value {
  const placeholder = format.isSecret ? SECRET_PLACEHOLDER : PLACEHOLDER;
  if ([written].flat().some((item) => typeof item === 'string' && placeholder.test(item)))
    throw new Error('replace the placeholder with the real value');
  if (!format.isSecret && JSON.stringify(written).includes('{cluster}'))
    throw new Error('{cluster} requires a "cluster.name" of letters, digits, ".", "_" and "-"');
  const value = format.read(written, open);
  if (value === undefined) throw new Error(`must be ${format.rule}`);
  return value;
}

const text = stringMatching('a string', /^/);

function stringMatching(rule: string, pattern: RegExp, isValid = (_: string) => true) {
  const isMatch = (written: unknown): written is string =>
    v.is(LineSchema, written) && pattern.test(written) && isValid(written);
  return { rule, read: (written: unknown) => (isMatch(written) ? written : undefined) };
}

/** Returns a format that accepts one value of this format, or a list of them. The result is always a list. */
function listOf<Value>({ rule, read, isSecret, fields }: Format<Value>): Format<readonly Value[]> {
  return {
    ...(isSecret && { isSecret }),
    ...(fields && { fields }),
    rule: `${rule}, or a list of them`,
    read(written, open) {
      const items = [written].flat().map((item) => read(item, open));
      return items.length > 0 && items.every((item) => item !== undefined) ? items : undefined;
    },
  };
}

function objectOf<Schema extends ObjectSchema>(schema: Schema, rule: string) {
  return {
    rule,
    fields: describeFields(schema),
    read: (written: unknown) => (isRecord(written) ? parseObject(schema, written) : undefined),
  };
}

const REFERENCE_RULE = `a reference such as {"file": "/path"} (${linkTo('docs/secrets.md')})`;

/**
 * The format of a reference to a secret. The secret is read on each use, so that a new value takes effect
 * immediately.
 */
const reference: Format<SecretSource> = {
  rule: REFERENCE_RULE,
  read(written, open) {
    const parsed = parseReference(written);
    return parsed && open(parsed);
  },
};

const secret: Format<SecretSource> = {
  rule: `a string, or ${REFERENCE_RULE}`,
  isSecret: true,
  read: (written, open) =>
    v.is(LineSchema, written) ? open({ kind: 'literal', text: written }) : reference.read(written, open),
};

/** The format of a secret that can have several lines, such as the contents of a key file. */
const multilineSecret: Format<SecretSource> = {
  ...secret,
  read: (written, open) =>
    typeof written === 'string' ? open({ kind: 'literal', text: written }) : reference.read(written, open),
};

/**
 * The format of environment variables or headers: an object whose values are strings or references to
 * secrets.
 */
const secrets: Format<ReadonlyMap<string, SecretSource>> = {
  rule: 'an object such as {"AWS_ACCESS_KEY_ID": "AKIA…", "AWS_SECRET_ACCESS_KEY": {"file": "/path"}}',
  isSecret: true,
  read(written, open) {
    if (!isRecord(written)) return undefined;
    const sources = new Map<string, SecretSource>();
    for (const [name, value] of Object.entries(written)) {
      const source = secret.read(value, open);
      if (!source) return undefined;
      sources.set(name, source);
    }
    return sources;
  },
};

/**
 * Caches the results of a slow check. That pays off because each value is read twice, to validate and to
 * convert it, and because many clusters share the same values.
 */
function memoize<Result>(compute: (text: string) => Result): (text: string) => Result {
  const results = new Map<string, Result>();
  return (text) => {
    if (!results.has(text)) results.set(text, compute(text));
    return results.get(text)!;
  };
}

const isCron = memoize((expression) => {
  const runs = tryOrUndefined(() => new Cron(expression, { mode: '5-or-6-parts' }).nextRuns(2)) ?? [];
  // A string with a ":" is not a cron expression, but croner would accept it as a date.
  return runs.length === 2 && !expression.includes(':');
});

// The default, UTC, skips the check, because the first use of `Intl` takes 20 ms.
const isTimeZone = memoize(
  (timeZone) =>
    timeZone === 'UTC' || tryOrUndefined(() => new Intl.DateTimeFormat('en', { timeZone })) !== undefined,
);

const toPublicKey = memoize((base64) =>
  tryOrUndefined(() => createPublicKey({ key: Buffer.from(base64, 'base64'), format: 'der', type: 'spki' })),
);

const publicKey: Format<KeyObject> = {
  rule: 'a public key from "vault-snapshotd init"',
  read: (written) => (typeof written === 'string' ? toPublicKey(written) : undefined),
};

const WEBHOOK_FORMATS = ['json', 'teams', 'pagerduty'] as const;
export type WebhookFormat = (typeof WEBHOOK_FORMATS)[number];

export interface Webhook {
  readonly url: SecretSource;
  readonly format: WebhookFormat;
  readonly headers: ReadonlyMap<string, SecretSource>;
  /** The key with which our JSON messages are signed. For PagerDuty, this is the integration key instead. */
  readonly secret: SecretSource | undefined;
}

/**
 * The fields of a webhook. This schema accepts any value for `url`, `headers` and `secret`, because `webhook`
 * below validates those fields as secrets.
 */
const WebhookSchema = v.strictObject({
  url: defineField(fieldWithRule(v.unknown(), secret.rule), 'URL that alerts are posted to.'),
  format: defineField(
    optionalField(v.picklist(WEBHOOK_FORMATS), `one of ${WEBHOOK_FORMATS.join(', ')}`),
    'Message format: our own JSON, or that of Microsoft Teams or PagerDuty. Default: `json`.',
  ),
  headers: defineField(
    optionalField(v.unknown(), 'an object such as {"Authorization": {"file": "/path"}}'),
    'Additional HTTP headers, such as `Authorization`.',
  ),
  secret: defineField(
    optionalField(v.unknown(), secret.rule),
    'Key that signs each JSON message with HMAC-SHA256. For `pagerduty`: the integration key, which is ' +
      'required.',
  ),
});

const webhook: Format<Webhook> = {
  rule:
    `a URL, a reference to one, or {"url": …, "format": …, "headers": …, "secret": …} ` +
    `with the format ${WEBHOOK_FORMATS.join(', ')}`,
  isSecret: true,
  fields: describeFields(WebhookSchema),
  read(written, open) {
    const isUrl = !isRecord(written) || parseReference(written) !== undefined;
    const fields = parseObject(WebhookSchema, isUrl ? { url: written } : written, { hasSecrets: true });
    const { format = 'json' } = fields;
    const url = secret.read(fields.url, open);
    const headers = secrets.read(fields.headers ?? {}, open);
    const webhookSecret = secret.read(fields.secret, open);
    const needsSecret = fields.secret !== undefined || format === 'pagerduty';
    if (!url || !headers || (needsSecret && !webhookSecret)) return undefined;
    return { url, format, headers, secret: webhookSecret };
  },
};

const VAULT_PATH = /^[\w.+@~-]+(\/[\w.+@~-]+)*$/;
const VaultPathSchema = v.pipe(v.string(), v.regex(VAULT_PATH));

const CanarySchema = v.strictObject({
  mount: defineField(
    fieldWithRule(VaultPathSchema, 'the path of a KV engine, such as "secret"'),
    'Mount path of the KV secrets engine that holds the canary.',
  ),
  path: defineField(
    optionalField(VaultPathSchema, 'the path of a secret, such as "check_timestamp"'),
    'Path of the canary in that secrets engine. Default: `check_timestamp`.',
  ),
  namespace: defineField(
    optionalField(VaultPathSchema, 'the path of a namespace, such as "team"'),
    'Namespace of that secrets engine. Default: the root namespace.',
  ),
  required: defineField(OPTIONAL_FLAG, 'Take no snapshot if the canary cannot be written. Default: `false`.'),
});

interface Canary {
  readonly mount: string;
  readonly path: string;
  readonly namespace?: string;
  /** If this is true and the canary cannot be written, no snapshot is taken. */
  readonly required?: boolean;
}

const canary = {
  rule: 'a path such as "secret/check_timestamp", or {"mount": "secret", "path": "check_timestamp"}',
  fields: describeFields(CanarySchema),
  read(written): Canary | undefined {
    if (isRecord(written)) return { path: 'check_timestamp', ...parseObject(CanarySchema, written) };
    const [mount, ...names] = v.is(VaultPathSchema, written) ? written.split('/') : [];
    return mount && names.length > 0 ? { mount, path: names.join('/') } : undefined;
  },
} satisfies Format<Canary>;

const path = stringMatching('an absolute path', /^\//);

const address = stringMatching(
  'a URL such as "https://10.0.0.5:8200", without credentials',
  /^(https?:\/\/[^@?#\s/]+[^@?#\s]*|unix:\/\/\/.+)$/,
  (written) => URL.canParse(written),
);

const ABSOLUTE_PATH = fieldWithRule(v.pipe(LineSchema, v.startsWith('/')), path.rule);
const CertificateSchema = v.strictObject({
  cert: defineField(ABSOLUTE_PATH, 'PEM file with the server certificate, followed by any intermediate CAs.'),
  key: defineField(ABSOLUTE_PATH, 'PEM file with the private key of `cert`.'),
});

/** A schedule without its time zone, which comes from the separate configuration key `timezone`. */
export type Frequency =
  | { readonly kind: 'interval'; readonly everyMs: number }
  | { readonly kind: 'cron'; readonly expression: string };

export const FORMATS = {
  text,
  texts: listOf(text),
  secret,
  multilineSecret,
  environment: secrets,
  references: listOf(reference),
  /**
   * Like the format `secret`, but a plain string is the path of a file with the secret, not the secret
   * itself.
   */
  keyFile: {
    rule: `the absolute path of a file, or ${REFERENCE_RULE}`,
    read: (written, open) => reference.read(typeof written === 'string' ? { file: written } : written, open),
  } satisfies Format<SecretSource>,
  webhooks: listOf(webhook),
  canary,
  frequency: {
    rule: 'a duration such as "1h", or a cron expression such as "0 3 * * *"',
    read(written) {
      if (typeof written !== 'string') return undefined;
      const everyMs = parseDuration(written);
      if (everyMs !== undefined) return { kind: 'interval', everyMs };
      return isCron(written) ? { kind: 'cron', expression: written } : undefined;
    },
  } satisfies Format<Frequency>,
  timezone: stringMatching('a time zone such as "Europe/Berlin"', /^/, isTimeZone),
  flag: {
    rule: 'true or false',
    coerce: toFlag,
    read(written) {
      if (written === 0 || written === 1) return written === 1;
      return typeof written === 'boolean' ? written : undefined;
    },
  } satisfies Format<boolean>,
  duration: {
    rule: 'a duration of at least 1s, such as "90s", "1h30m" or "7d"',
    read: parseDuration,
  } satisfies Format<number>,
  path,
  paths: listOf(path),
  /**
   * The mount path of an auth method. It can have leading and trailing slashes, as in the Lucretius agent.
   */
  mount: {
    ...stringMatching('the path of an auth method, such as "approle"', VAULT_PATH),
    coerce: (text) => text.split('/').filter(Boolean).join('/'),
  } satisfies Format<string>,
  name: stringMatching('a name of letters, digits, ".", "_" and "-"', /^\w[\w.-]*$/),
  alias: {
    // The alias must not be named like a regular snapshot, or retention could delete it.
    ...stringMatching(
      'a file name such as "latest.snap" that does not begin with "raft_snapshot-"',
      /^(?!raft_snapshot-)\w[\w.-]{0,100}\.snap$/,
    ),
    coerce: (text) => `${text.replace(/\.snap(\.age)?$/, '')}.snap`,
  } satisfies Format<string>,
  certificate: objectOf(CertificateSchema, '{"cert": "/path", "key": "/path"}'),
  url: address,
  azureVersion: stringMatching(
    'a version of the Azure Storage API such as "2023-11-03"',
    /^20\d\d-\d\d-\d\d$/,
  ),
  /** The server for a drill: the path of a binary to start, or the URL of a running server. */
  server: stringMatching(
    'the absolute path of a binary, or a URL such as "http://127.0.0.1:8200"',
    /^(\/|https?:\/\/[^@?#\s/]+(\/|$)|unix:\/\/\/.)/,
  ),
  /** The URL of one Vault node, or a list of all nodes, among which the daemon finds the leader. */
  addresses: {
    ...listOf(address),
    read: (written, open) => (typeof written === 'string' ? address : listOf(address)).read(written, open),
  } satisfies Format<string | readonly string[]>,
  listen: stringMatching('"127.0.0.1:9217", ":9217" or "unix:/path"', /^([^/@\s]*:\d+|unix:\/.+)$/),
  servers: listOf(stringMatching('"host:port" such as "kms.example.com:443"', /^[^/@\s]+:\d+$/)),
  repository: stringMatching(
    'a repository in restic syntax. Put credentials into "environment"',
    /^(?!.*:\/\/[^/@]*:[^/]*@)[^-]/,
  ),
  folder: {
    rule: 'a prefix such as "vault/prod". Allowed: letters, digits and . _ = + @ : -',
    read: (written) => (typeof written === 'string' ? tryOrUndefined(() => keyPrefix(written)) : undefined),
  } satisfies Format<KeyPrefix>,
  retain: {
    rule: 'a number such as 72, or {"last": 24, "daily": 14, "weekly": 8, "monthly": 14, "yearly": 3, "within": "30d"}',
    fields: RETENTION_FIELDS,
    read: parseRetention,
  } satisfies Format<RetentionPolicy>,
  recipients: {
    rule: 'an age public key such as "age1…", {"file": "/path"}, or a list of them',
    read: parseRecipients,
  } satisfies Format<Recipients>,
  publicKeys: listOf(publicKey),
} as const satisfies Readonly<Record<string, Format<unknown>>>;

export type FormatName = keyof typeof FORMATS;
export type ValueOf<Name extends FormatName> = Exclude<ReturnType<(typeof FORMATS)[Name]['read']>, undefined>;
