// Tests configuration keys whose value is an object, such as `canary` or `s3_options`.

import { CreateMultipartUploadRequest$ } from '@aws-sdk/client-s3';
import { describe, expect, it } from 'vitest';
import { loadValid, writeAndLoad } from '../../support/configuration/load-files.ts';

const LOCAL = { local_storage: { path: '/snapshots' } };
const HOOK = 'https://hooks.example';

async function loadKeys(keys: object | string, env = {}) {
  return await loadValid(
    { 'snapshot.json': typeof keys === 'string' ? keys : { ...LOCAL, ...keys } },
    { env },
  );
}

const loadOrError = (keys: object) => writeAndLoad({ 'snapshot.json': { ...LOCAL, ...keys } });
const bucket = (keys: object) => ({ aws_storage: { s3_bucket: 'b', ...keys } });

describe('an object inside a value', () => {
  it.each([
    [{ canary: { mount: 'secret', requierd: true } }, 'canary', 'requierd', 'required'],
    [{ canary: { mont: 'secret' } }, 'canary', 'mont', 'mount'],
    [{ notify: { webhook: { url: HOOK, fromat: 'teams' } } }, 'notify.webhook', 'fromat', 'format'],
    [{ notify: { webhook: [HOOK, { url: HOOK, secert: 'x' }] } }, 'notify.webhook', 'secert', 'secret'],
    [{ notify: { webhook: { URL: HOOK } } }, 'notify.webhook', 'URL', 'url'],
    [
      { google_storage: { bucket: 'b', options: { kmsKeyname: 'k' } } },
      'google_storage.options',
      'kmsKeyname',
      'kmsKeyName',
    ],
    [
      { azure_storage: { container_name: 'c', options: { encryptionScop: 's' } } },
      'azure_storage.options',
      'encryptionScop',
      'encryptionScope',
    ],
    [bucket({ s3_options: { SSEKMSKeyID: 'k' } }), 'aws_storage.s3_options', 'SSEKMSKeyID', 'SSEKMSKeyId'],
    [bucket({ s3_role: { RoleARN: 'arn' } }), 'aws_storage.s3_role', 'RoleARN', 'RoleArn'],
    [{ vault_auth_options: { wraped: true } }, 'vault_auth_options', 'wraped', 'wrapped'],
    [{ listen: { tls: { cert: '/c', key: '/k', kye: '/k' } } }, 'listen.tls', 'kye', 'key'],
    [{ encrypt: { file: '/keys', files: '/more' } }, 'encrypt', 'files', 'file'],
    [{ token: { credentials: 'token' } }, 'token', 'credentials', 'credential'],
  ])('is rejected with a suggestion for the typo in %j', async (keys, key, typo, suggestion) => {
    expect(await loadOrError(keys)).toBe(
      `snapshot.json:1: ${key}: unknown key "${typo}": did you mean "${suggestion}"?`,
    );
  });

  it.each([
    [{ canary: { path: 'check' } }, 'canary: "mount" is missing'],
    [{ canary: { mount: 'secret', required: 'no' } }, 'canary: "required" must be true or false'],
    [{ canary: { mount: ['secret'] } }, 'canary: "mount" must be the path of a KV engine, such as "secret"'],
    [{ vault_auth_options: { region: 1 } }, 'vault_auth_options: "region" must be a string'],
    [
      bucket({ s3_options: { ChecksumAlgorithm: 'CRC32C' } }),
      'aws_storage.s3_options: "ChecksumAlgorithm" must be CRC32, SHA256 or off',
    ],
    [
      { notify: { webhook: { url: HOOK, hunter2: null } } },
      'notify.webhook: unknown key: use url, format, headers or secret',
    ],
    [
      { canary: { mount: 'secret', colour: 'red', required: 2 } },
      'canary: unknown key "colour": use mount, path, namespace or required; "required" must be true or false',
    ],
  ])('is rejected with %j', async (keys, message) => {
    expect(await loadOrError(keys)).toBe(`snapshot.json:1: ${message}`);
  });

  it('can have empty values, like the rest of the file', async () => {
    const { values } = await loadKeys({ canary: { mount: 'kv', path: '', namespace: null } });
    expect(values.canary).toEqual({ mount: 'kv', path: 'check_timestamp' });
  });

  it('refuses an SSE-C key in s3_options, and never shows the one in customer_provided_key', async () => {
    const key = Buffer.alloc(32, 7).toString('base64');
    const error = await loadOrError(bucket({ s3_options: { SSECustomerKey: key } }));
    expect(error).toContain('"SSECustomerKey" must be replaced with the secret "customer_provided_key"');
    expect(error).not.toContain(key);
    const { only } = await loadKeys(bucket({ customer_provided_key: key }));
    expect(JSON.stringify(only.shown)).toContain('"customer_provided_key":"[secret]"');
  });

  const WEB_PARAMETERS = [
    'CacheControl',
    'ContentDisposition',
    'ContentEncoding',
    'ContentLanguage',
    'Expires',
    'WebsiteRedirectLocation',
  ];

  it.each(WEB_PARAMETERS)('rejects %s in s3_options, which is meant for websites', async (name) => {
    expect(await loadOrError(bucket({ s3_options: { [name]: 'x' } }))).toContain(name);
  });

  it('accepts every other parameter of an upload to S3 in s3_options', async () => {
    // The fifth element of the SDK's schema lists the names of the request's parameters.
    const parameters = CreateMultipartUploadRequest$[4].filter(
      (name) => !['Bucket', 'Key', ...WEB_PARAMETERS].includes(name),
    );
    const s3_options = Object.fromEntries(parameters.map((name) => [name, null]));
    expect(await loadOrError(bucket({ s3_options }))).toMatchObject({ ignored: [] });
  });
});

describe('a flag in quotes', () => {
  it('is false if it is "false"', async () => {
    const { values, only } = await loadKeys({
      canary: { mount: 'secret', required: 'false' },
      vault_auth_options: { wrapped: 'false' },
      tls: { skip_verify: 'false' },
      daemon: 'false',
      google_storage: { bucket: 'b', enabled: 'false' },
    });
    expect([values.canary?.required, values.vault_auth_options?.wrapped, values.tls.skip_verify]).toEqual([
      false,
      false,
      false,
    ]);
    expect([only.isOneShot, only.destinations.map(({ name }) => name)]).toEqual([true, ['local']]);
  });

  it('turns on the encryption of S3 if it is "true"', async () => {
    const { destinations } = await loadKeys(bucket({ s3_server_side_encryption: 'true' }));
    expect(destinations[1]?.settings.s3_options).toEqual({ ServerSideEncryption: 'AES256' });
  });

  it('is coerced and validated if it comes from a variable', async () => {
    expect((await loadKeys({}, { VAULT_SKIP_VERIFY: 'T' })).values.tls.skip_verify).toBe(true);
    expect(await writeAndLoad({ 'snapshot.json': LOCAL }, { env: { VAULT_SKIP_VERIFY: 'hunter2' } })).toBe(
      'environment, VAULT_SKIP_VERIFY: tls.skip_verify: must be true or false',
    );
  });
});

describe('a key with a special meaning in JavaScript or convict', () => {
  it('is kept as the name of a header', async () => {
    const headers = '{"a": "1", "a.b": "2", "__proto__": "3", "constructor": "4", "_cvtProperties": "5"}';
    const { values } = await loadKeys(
      `{"local_storage": {"path": "/x"}, "notify": {"webhook": {"url": "${HOOK}", "headers": ${headers}}}}`,
    );
    expect([...values.notify.webhook![0]!.headers.keys()]).toEqual(Object.keys(JSON.parse(headers)));
  });

  it.each([
    '"__proto__": {"polluted": 1}',
    '"__proto__.polluted": 1',
    '"constructor.prototype.polluted": 1',
    '"tls": {"constructor": {"prototype": {"polluted": 1}}}',
    '"canary": {"mount": "secret", "__proto__": {"polluted": 1}}',
    '"vault_auth_options.__proto__": {"polluted": 1}',
  ])('is reported as unknown, and changes no prototype: %s', async (text) => {
    const loaded = await writeAndLoad(`{"local_storage": {"path": "/x"}, ${text}}`);
    expect(typeof loaded === 'string' ? loaded : loaded.ignored.join()).toContain('unknown key');
    expect('polluted' in {}).toBe(false);
  });
});
