import { describe, expect, it } from 'vitest';
import type { SecretSource } from '../../../src/base/secret.ts';
import { locationOf, readConfiguration } from '../../../src/configuration/configuration.ts';
import { DRIVERS } from '../../../src/drivers/drivers.ts';
import { loadValid, writeAndLoad } from '../../support/configuration/load-files.ts';

const LOCAL = { local_storage: { path: '/snapshots' } };
const SFTP_SERVER = { host: 'files', user: 'vault', password: 'x', host_key: 'SHA256:x' };
const LOGIN = { role_id: 'role', secret_id: { file: '/run/secrets/id' } };

/**
 * Loads these files, and throws if they are invalid. In the result, `ignored` has the errors that "check"
 * reports but that do not stop the daemon, and `refused` has the clusters that could not be loaded.
 */
describe('a configuration', () => {
  it('can be YAML with comments', async () => {
    const text = `# Every day at three.
frequency: "0 3 * * *"
timezone: Europe/Berlin
retain: {daily: 14, within: 2d}
local_storage:
  - {path: /one}   # a disk
  - {path: /two, name: second, frequency: 1w, retain: 4}
`;
    const { destinations } = await loadValid({ 'snapshot.yaml': text });
    const cron = { kind: 'cron', expression: '0 3 * * *', timezone: 'Europe/Berlin' };
    expect(destinations).toMatchObject([
      { name: 'local', schedule: cron, retain: { daily: 14, within_ms: 172_800_000 } },
      { name: 'second', schedule: { kind: 'interval', everyMs: 604_800_000 }, retain: { last: 4, daily: 0 } },
    ]);
  });

  it('reports all errors at once, each with its line and a fix', async () => {
    const text = `addr: vault.example.com
retain: lots
token: [a, b]
tls:
  ca_cert: ca.pem
vault_auth_method: magic
listen: {address: 9217}
encrypt: [age1notakey]
local_storage: {path: snapshots}
google_storage: {prefix: x}
`;
    expect(String(await writeAndLoad({ 'snapshot.yaml': text })).split('\n')).toEqual([
      'snapshot.yaml:1: addr: must be a URL such as "https://10.0.0.5:8200", without credentials, or a list of them',
      'snapshot.yaml:2: retain: must be a number such as 72, or {"last": 24, "daily": 14, "weekly": 8, "monthly": 14, "yearly": 3, "within": "30d"}',
      'snapshot.yaml:3: token: must be a string, or a reference such as {"file": "/path"} (/usr/share/doc/vault-snapshotd/docs/secrets.md)',
      'snapshot.yaml:5: tls.ca_cert: must be an absolute path',
      expect.stringContaining('snapshot.yaml:6: vault_auth_method: must be one of approle, k8s, '),
      'snapshot.yaml:7: listen.address: must be "127.0.0.1:9217", ":9217" or "unix:/path"',
      'snapshot.yaml:8: encrypt: key 1 is invalid: copy the complete key from the output of "vault-snapshotd keygen"',
      'snapshot.yaml:9: local_storage.path: must be an absolute path',
      'snapshot.yaml:10: google_storage.bucket: missing',
    ]);
  });

  it.each([
    ['{"retain": 1', 'snapshot.json:1: is neither JSON nor YAML: Flow map must end with a }'],
    ['{"a": [1, 2}', 'snapshot.json:1: is neither JSON nor YAML: '],
    [
      '',
      'snapshot.json: must be JSON or YAML with keys and values: see /usr/share/doc/vault-snapshotd/docs/config.md',
    ],
    [
      '[]',
      'snapshot.json: must be JSON or YAML with keys and values: see /usr/share/doc/vault-snapshotd/docs/config.md',
    ],
    ['local_storage:\n  path: /srv\n    retain: 3', 'snapshot.json:3: wrong indentation'],
    ['local_storage:\n  path: /srv\n retain: 3', 'snapshot.json:3: wrong indentation'],
    ...[
      'frequency: 1h\n{ "local_storage": { "path": "/srv" } }',
      'frequency: 1h\n{\n  "local_storage": {\n    "path": "/srv"\n  }\n}',
      'frequency: 1h\n"timezone": "UTC",\n"local_storage": { "path": "/srv" }',
    ].map((text): [string, string] => [text, 'snapshot.json:2: this is JSON, but the file is YAML: write']),
    ['token: one: two', 'snapshot.json:1: a value that contains ": " needs quotes'],
    ['frequency:1h\nretain: 3', 'snapshot.json:1: missing ": " after a key'],
    ['{"retain": 3\n"frequency": "1h"}', 'snapshot.json:1: missing comma'],
    ['{"frequency": "1h"\n"retain": 3}', 'snapshot.json:2: missing comma'],
    ['retain: 3\nfrequency: * * * * *', 'snapshot.json:2: a value that begins with "*" needs quotes'],
    [{}, 'no destination: set "local_storage.path", or configure another destination'],
    [
      { local_storage: '/snapshots' },
      'snapshot.json:1: local_storage: must be an object, or a list of objects',
    ],
    [{ ...LOCAL, tls: '/ca.pem' }, 'snapshot.json:1: tls: must be an object'],
    [
      { local_storage: { path: '/x', encrypt: 'age1…' } },
      'snapshot.json:1: local_storage.encrypt: applies to all destinations: move it to the top level',
    ],
    ...['https://vault:82OO', 'https://vault:82000', 'https://[::1:8200'].map((addr): [object, string] => [
      { ...LOCAL, addr },
      'snapshot.json:1: addr: must be a URL such as',
    ]),
    [
      { ...LOCAL, retain: {} },
      'snapshot.json:1: retain: would keep no snapshots: keep at least one, or write 0 to keep everything',
    ],
    [{ ...LOCAL, retain: { last: 3, dayly: 7 } }, 'retain: unknown key "dayly": did you mean "daily"?'],
    [
      { local_storage: { path: '/x', retain: { forever: 1 } } },
      'local_storage.retain: unknown key "forever": use last, hourly, daily, weekly, monthly, yearly or within',
    ],
    [
      { ...LOCAL, retain: { last: 3, daily: '7d' } },
      'retain: "daily" must be a number of snapshots, such as 7',
    ],
    [{ ...LOCAL, retain: { within: 'a month' } }, 'retain: "within" must be a duration, such as "30d"'],
    [
      { local_storage: { path: '/x', latest_alias: 'raft_snapshot-1700000000000000000.snap' } },
      'local_storage.latest_alias: must be a file name such as "latest.snap"',
    ],
    [{ local_storage: { path: '/x', latest_alias: '../latest' } }, 'latest_alias: must be a file name'],
    [{ ...LOCAL, secret_id: 'x' }, 'role_id: missing, but required by auth method "approle"'],
    [{ ...LOCAL, vault_auth_method: 'cert' }, 'tls.client_cert: missing, but required by auth method "cert"'],
    [{ ...LOCAL, retain: '72' }, 'snapshot.json:1: retain: must be a number such as 72'],
    [
      { local_storage: [{ path: '/x' }, { path: '/x/', name: 'b' }] },
      'snapshot.json:1: local_storage[1]: same location as "local": change one of them',
    ],
    ...['vault/', './vault', 'a/../vault'].map((path): [object, string] => [
      {
        sftp_storage: [
          { ...SFTP_SERVER, path: 'vault' },
          { ...SFTP_SERVER, path, name: 'b' },
        ],
      },
      'snapshot.json:1: sftp_storage[1]: same location as "sftp": change one of them',
    ]),
    [
      {
        restic_storage: ['/srv/r', '/srv/r/'].map((repository, index) => ({
          repository,
          password: 'x',
          name: `r${index}`,
        })),
      },
      'snapshot.json:1: restic_storage[1]: same location as "r0": change one of them',
    ],
    [
      {
        azure_storage: [
          { container_name: 'c', account_name: 'acme', account_key: 'a2V5' },
          { container_name: 'c', account_key: 'AccountName=acme;AccountKey=a2V5', name: 'b' },
        ],
      },
      'snapshot.json:1: azure_storage[1]: same location as "azure": change one of them',
    ],
    [
      { local_storage: [{ path: '/x' }, { path: '/y' }] },
      'snapshot.json:1: local_storage[1].name: "local" is already used: choose another name',
    ],
    [{ ...LOCAL, base: './snapshot.json' }, /^snapshot\.json:1: base: .*: circular reference$/],
    [{ ...LOCAL, base: './none.json' }, 'none.json: no such file or directory'],
    [{ local_storage: { path: '/{cluster}' } }, '{cluster} requires a "cluster.name"'],
  ])('is rejected if it contains %j', async (file, message) => {
    const error = await writeAndLoad({ 'snapshot.json': file });
    expect(error).toEqual(
      typeof message === 'string' ? expect.stringContaining(message) : expect.stringMatching(message),
    );
  });

  it.each([
    [
      'an unknown key',
      { colour: 'red' },
      'colour: unknown key: see /usr/share/doc/vault-snapshotd/docs/config.md',
    ],
    ['a typo', { retian: 5 }, 'retian: unknown key: did you mean "retain"?'],
    [
      'a duplicate key',
      '{"local_storage":{"path":"/x"},\n"retain":5,\n"Retain":6}',
      'snapshot.json:3: retain: set twice: remove it here or in line 2',
    ],
  ])('works with %s, which "check" reports', async (_, keys, message) => {
    const { ignored } = await loadValid({
      'snapshot.json': typeof keys === 'string' ? keys : { ...LOCAL, ...keys },
    });
    expect(ignored).toEqual([expect.stringContaining(message)]);
  });

  it.each(['encrpyt', 'signing_kye', 'aws_storge'])('is rejected with the dangerous typo %s', async (key) => {
    expect(await writeAndLoad({ 'snapshot.json': { ...LOCAL, [key]: 'x' } })).toContain(
      'unknown key: did you mean',
    );
  });

  it.each([
    [{ mass_deletion: { ignored: ['pr-*'] } }, 'did you mean "mass_deletion.ignore"?'],
    [{ mass_deletion: ['pr-*'] }, 'mass_deletion: must be an object'],
  ])('is rejected with %j', async (keys, message) => {
    expect(await writeAndLoad({ 'snapshot.json': { ...LOCAL, ...keys } })).toContain(message);
  });

  it.each([
    [{ tls: { skip_verify: true } }, 'tls.skip_verify: anyone on the network path can steal the token'],
    [{ addr: 'http://vault.example.com:8200' }, 'addr: token and snapshots are sent unencrypted'],
    [{ listen: { address: '0.0.0.0:9217' } }, 'listen.address: the status is sent unencrypted'],
    [
      { listen: { address: '0.0.0.0:9217', token: 'a-long-token-of-a-test' } },
      'listen.address: token and status are sent unencrypted',
    ],
    [{ azure_storage: { container_name: '', prefix: 'x' } }, 'azure_storage: disabled'],
  ])('causes a warning with %j', async (keys, warning) => {
    const { warnings, ignored } = await loadValid({ 'snapshot.json': { ...LOCAL, ...LOGIN, ...keys } });
    expect([warnings, ignored]).toEqual([[expect.stringContaining(warning)], []]);
  });

  it.each([
    [{}, []],
    [{ token: 'a-long-token-of-a-test' }, [expect.stringContaining('are sent unencrypted')]],
  ])('only causes a warning about the listener of a pod if it has a token: %j', async (keys, expected) => {
    const files = { 'snapshot.json': { ...LOCAL, ...LOGIN, listen: { address: '0.0.0.0:9217', ...keys } } };
    const { warnings } = await loadValid(files, { env: { KUBERNETES_SERVICE_HOST: '10.96.0.1' } });
    expect(warnings).toEqual(expected);
  });

  it.each([
    { addr: 'http://localhost.example.com:8200' },
    { addr: ['http://127.0.0.1:8200', 'http://127.0.0.1.example.com:8200'] },
    { listen: { address: 'localhost.example.com:9217' } },
    { listen: { address: '127.example.com:9217' } },
    { listen: { address: ':::9217' } },
  ])('causes a warning with %j, which only begins like a loopback address', async (keys) => {
    const { warnings } = await loadValid({ 'snapshot.json': { ...LOCAL, ...LOGIN, ...keys } });
    const sent = 'addr' in keys ? 'token and snapshots are' : 'the status is';
    expect(warnings).toEqual([expect.stringContaining(`${sent} sent unencrypted`)]);
  });

  it.each([
    { addr: ['http://localhost.localdomain', 'http://localhost4', 'http://localhost6.localdomain6'] },
    { addr: ['http://localhost', 'http://127.0.0.2:8200/', 'http://[::1]:8200', 'unix:///run/vault.sock'] },
    ...['localhost:9217', '127.0.0.1:9217', '[::1]:9217', '::1:9217', ':9217', 'unix:/run/status.sock'].map(
      (address) => ({ listen: { address } }),
    ),
  ])('causes no warning with %j, which stays on this host', async (keys) => {
    const { warnings } = await loadValid({ 'snapshot.json': { ...LOCAL, ...LOGIN, ...keys } });
    expect(warnings).toEqual([]);
  });

  it('causes a warning without Vault credentials', async () => {
    const { warnings } = await loadValid({ 'snapshot.json': LOCAL });
    expect(warnings).toEqual([expect.stringContaining('no credentials for Vault')]);
  });

  it("uses the first environment variable that is set and prefers OpenBao's to Vault's", async () => {
    const env = {
      VAULT_ADDR: 'https://vault',
      BAO_ADDR: 'https://bao',
      VAULT_CAPATH: '/cas',
      VAULT_TOKEN: '',
    };
    const { values } = await loadValid({ 'snapshot.json': LOCAL }, { env });
    expect([values.addr, values.tls.ca_cert, values.token]).toEqual(['https://bao', '/cas', undefined]);
  });

  it("uses OpenBao's variables even without a file", () => {
    const env = { BAO_ADDR: 'https://bao' };
    const { values } = readConfiguration([], DRIVERS, { env, errors: [], warnings: [], secrets: new Map() });
    expect(values.addr).toBe('https://bao');
  });

  it('reads variables from the .env files next to the configuration and its base', async () => {
    const files = {
      'recovery.json': { base: './snapshot.json' },
      'recovery.env': 'VAULT_TOKEN=of-recovery\n',
      'snapshot.json': LOCAL,
      'snapshot.env': 'export VAULT_ADDR="https://in-file"\nVAULT_TOKEN=of-daemon\n',
    };
    const { values } = await loadValid(files, { env: { VAULT_ADDR: 'https://of-process' } });
    expect(values.addr).toBe('https://in-file');
    expect((await values.token?.read())?.reveal()).toBe('of-recovery');
  });

  it('reads variables from `env_file`', async () => {
    const files = {
      'snapshot.json': { ...LOCAL, ...LOGIN, env_file: 'DIR/of/vault' },
      'snapshot.env': 'VAULT_ADDR=https://beside\nVAULT_TOKEN=of-daemon\n',
      'of/vault': 'VAULT_ADDR=https://named\n',
    };
    const { values, ignored } = await loadValid(files);
    expect([values.addr, ignored]).toEqual(['https://named', []]);
    const { 'of/vault': _, ...withoutEnvFile } = files;
    expect(await writeAndLoad(withoutEnvFile)).toBe(
      'of/vault: no such file: create it, or correct "env_file"',
    );
  });

  it('does not look for an `env_file` that is not a path', async () => {
    const error = await writeAndLoad({ 'snapshot.json': { ...LOCAL, ...LOGIN, env_file: { a: 1 } } });
    expect(String(error)).toMatch(/^snapshot.json:\d+: env_file: must be an absolute path$/);
  });

  it('is invalid if the file with variables cannot be read', async () => {
    const files = { 'snapshot.json': { ...LOCAL, ...LOGIN }, 'snapshot.env/x': '' };
    expect(await writeAndLoad(files)).toEqual(expect.stringMatching(/^snapshot.env: /));
  });
});

it('reports variables in a file that have no effect', async () => {
  const storage = { aws_storage: { s3_bucket: 'b', secret_access_key: { env: 'AWS_SECRET_ACCESS_KEY' } } };
  const { ignored } = await loadValid({
    'snapshot.json': { ...storage, ...LOGIN },
    'snapshot.env': 'AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b\nAWS_REGION=c\n',
  });
  expect(ignored).toEqual([
    expect.stringContaining(
      'snapshot.env: AWS_ACCESS_KEY_ID: has no effect here unless the configuration refers to it',
    ),
  ]);
});

describe('the variables of a service principal in snapshot.env', () => {
  const ID_VARIABLES = 'AZURE_TENANT_ID=tenant\nAZURE_CLIENT_ID=client\n';
  const VARIABLES = `${ID_VARIABLES}AZURE_CLIENT_SECRET=of-variable\n`;
  const loadWith = (keys: object, variables: string) =>
    loadValid({
      'snapshot.json': { azure_storage: { container_name: 'c', account_name: 'a', ...keys }, ...LOGIN },
      'snapshot.env': variables,
    });

  it('set the keys of an Azure destination, and the secret is never printed', async () => {
    const { destinations, warnings } = await loadWith({}, VARIABLES);
    const { settings } = destinations[0]!;
    expect(settings).toMatchObject({ tenant_id: 'tenant', client_id: 'client' });
    expect(JSON.stringify(settings.client_secret)).not.toContain('of-variable');
    expect(warnings).toEqual([]);
  });

  it('do not override the keys, because they can be meant for the KMS', async () => {
    const { destinations } = await loadWith(
      { tenant_id: 't', client_id: 'c', client_secret: 's' },
      VARIABLES,
    );
    expect(destinations[0]!.settings).toMatchObject({ tenant_id: 't', client_id: 'c' });
  });

  it('fail the check without the secret', async () => {
    const { ignored } = await loadWith({}, ID_VARIABLES);
    const fix = 'remove it, or set all of AZURE_TENANT_ID, AZURE_CLIENT_ID and AZURE_CLIENT_SECRET';
    expect(ignored).toEqual([expect.stringContaining(fix), expect.stringContaining(fix)]);
  });

  it('cannot make a destination with another login invalid', async () => {
    const variables = 'AZURE_AUTHORITY_HOST=login.microsoftonline.us\n';
    const { destinations } = await loadWith({ account_key: 'a2V5' }, variables);
    expect(destinations).toHaveLength(1);
  });

  it('only get a note if the destination has "account_key"', async () => {
    const { ignored, warnings } = await loadWith({ account_key: 'a2V5' }, VARIABLES);
    expect(ignored).toEqual([]);
    expect(warnings).toContainEqual(expect.stringContaining('AZURE_CLIENT_SECRET: has no effect'));
  });
});

it.each([
  { what: 'there is no bucket', storage: LOCAL },
  {
    what: 'the bucket has its own',
    storage: { aws_storage: { s3_bucket: 'b', access_key_id: 'id', secret_access_key: 'key' } },
  },
  { what: 'the bucket is in another cloud', storage: { google_storage: { bucket: 'b' } } },
])('only notes unused AWS credentials, without failing "check", if $what', async ({ storage }) => {
  const { warnings, ignored } = await loadValid({
    'snapshot.json': { ...storage, ...LOGIN },
    'snapshot.env': 'AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b\n',
  });
  expect(ignored).toEqual([]);
  expect(warnings).toEqual([
    expect.stringContaining('AWS_ACCESS_KEY_ID: has no effect'),
    expect.stringContaining('AWS_SECRET_ACCESS_KEY: has no effect'),
  ]);
});

it.each([
  ['aws_storage', { bucket: 'b' }, 's3_bucket'],
  ['aws_storage', { bucket: 'b', prefix: 'p' }, 's3_key_prefix'],
  ['aws_storage', { s3_bucket: 'b', object_lock: '30d' }, 's3_object_lock'],
  ['azure_storage', { container: 'c' }, 'container_name'],
])('suggests the full name of a shortened key in %s: %j', async (name, block, key) => {
  const errors = await writeAndLoad({ 'snapshot.json': { [name]: block, ...LOGIN } });
  expect(errors).toContain(`did you mean "${key}"?`);
});

it('does not advise removing the credentials of a bucket whose key is misspelled', async () => {
  const errors = await writeAndLoad({
    'snapshot.json': { aws_storage: { s3_buckt: 'b' }, ...LOGIN },
    'snapshot.env': 'AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b\n',
  });
  expect(errors).toContain('did you mean "s3_bucket"?');
  expect(errors).not.toContain('snapshot.env');
});

describe('AWS credentials in snapshot.env', () => {
  const variables = 'AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=key\nAWS_SESSION_TOKEN=token\n';

  /** Returns the credentials of each destination, and the warnings. */
  async function credentialsOf(storage: object, text = variables) {
    const files = { 'snapshot.json': { aws_storage: storage, ...LOGIN }, 'snapshot.env': text };
    const { destinations, ignored } = await loadValid(files);
    const credentials: (string | undefined)[][] = [];
    for (const { settings } of destinations) {
      const keys = ['access_key_id', 'secret_access_key', 'session_token'];
      const sources = keys.map((key) => settings[key] as unknown as SecretSource | undefined);
      credentials.push(await Promise.all(sources.map(async (source) => (await source?.read())?.reveal())));
    }
    return { credentials, ignored };
  }

  it.each([
    { s3_bucket: 'b' },
    { s3_bucket: 'b', access_key_id: '', secret_access_key: '' },
  ])('apply to a bucket without credentials: %j', async (storage) => {
    expect(await credentialsOf(storage)).toEqual({ credentials: [['id', 'key', 'token']], ignored: [] });
  });

  it('are never mixed with the credentials of a bucket', async () => {
    const withCredentials = {
      name: 'own',
      s3_bucket: 'a',
      access_key_id: 'own-id',
      secret_access_key: 'own-key',
    };
    const profile = { name: 'profile', s3_bucket: 'b', s3_role: { profile: 'backup' } };
    expect((await credentialsOf([withCredentials, profile, { s3_bucket: 'c' }])).credentials).toEqual([
      ['own-id', 'own-key', undefined],
      [undefined, undefined, undefined],
      ['id', 'key', 'token'],
    ]);
  });

  it('are reported if the secret is missing', async () => {
    expect(await credentialsOf({ s3_bucket: 'b' }, 'AWS_ACCESS_KEY_ID=id\n')).toEqual({
      credentials: [[undefined, undefined, undefined]],
      ignored: [expect.stringContaining('AWS_ACCESS_KEY_ID: has no effect')],
    });
  });
});

describe('a warning about a world-readable file', () => {
  const cluster = { ...LOCAL, base: './snapshot.json' };
  const secrets = { ...LOGIN, notify: { heartbeat: 'https://hc.example/abc' } };

  it.each([
    [
      'the file with the secret',
      { 'own.json': 0o600, 'snapshot.json': 0o644 },
      ['role_id, notify.heartbeat in snapshot.json'],
    ],
    ['no files without secrets', { 'own.json': 0o644, 'snapshot.json': 0o600 }, []],
  ])('names %s', async (_, modes, named) => {
    const { ignored } = await loadValid({ 'own.json': cluster, 'snapshot.json': secrets }, { modes });
    expect(ignored).toEqual(named.map((text) => expect.stringContaining(text)));
  });

  it('also covers the files that a configuration names, except in Kubernetes', async () => {
    const files = {
      'own.json': {
        ...LOCAL,
        token_path: 'DIR/token',
        tls: { client_cert: 'DIR/cert', client_key: 'DIR/client-key' },
        listen: { address: '127.0.0.1:1', tls: { cert: 'DIR/cert', key: 'DIR/server-key' } },
        signing_key: { file: 'DIR/signing-key' },
        sftp_storage: { ...SFTP_SERVER, path: 'vault', private_key: 'DIR/ssh-key' },
        notify: {
          webhook: [{ url: 'https://hooks.example', headers: { Authorization: { file: 'DIR/header' } } }],
        },
        encrypt: { file: 'DIR/recipients' },
      },
      recipients: 'age1',
      cert: '',
      token: '',
      'client-key': '',
      'server-key': '',
      'signing-key': '',
      'ssh-key': '',
      header: '',
    };
    const modes = Object.fromEntries(Object.keys(files).map((name) => [name, 0o644]));
    const { ignored } = await loadValid(files, { modes });
    const exposedSecrets = ignored.map(
      (message) => /^all users on this host can read (.+): run chmod o-rwx/.exec(message)?.[1],
    );
    expect(exposedSecrets.sort()).toEqual([
      'listen.tls in server-key',
      'notify.webhook in header',
      'notify.webhook, sftp_storage.password in own.json',
      'sftp_storage.private_key in ssh-key',
      'signing_key in signing-key',
      'tls.client_key in client-key',
      'token_path in token',
    ]);
    const env = { KUBERNETES_SERVICE_HOST: '10.96.0.1' };
    expect((await loadValid(files, { modes, env })).ignored).toEqual([]);
  });

  it('does not cover a file in a directory that other users cannot enter', async () => {
    const files = { 'own.json': { ...LOCAL, ...LOGIN }, 'own.env': 'VAULT_TOKEN=s.x\n' };
    const { ignored } = await loadValid(files, { modes: { '.': 0o750, 'own.env': 0o644 } });
    expect(ignored).toEqual([]);
  });

  it('covers a file in a directory that other users can enter, but not list', async () => {
    const files = { 'own.json': { ...LOCAL, ...LOGIN }, 'own.env': 'VAULT_TOKEN=s.x\n' };
    const { ignored } = await loadValid(files, { modes: { '.': 0o711, 'own.env': 0o644 } });
    expect(ignored).toEqual([expect.stringContaining('all users on this host can read VAULT_TOKEN')]);
  });

  it('also covers files with environment variables', async () => {
    const files = {
      'own.json': { ...LOCAL, ...LOGIN },
      'own.env': 'VAULT_TOKEN=s.x\n',
    };
    const { ignored } = await loadValid(files, { modes: { 'own.env': 0o644 } });
    expect(ignored).toEqual([
      'all users on this host can read VAULT_TOKEN in own.env: run chmod o-rwx own.env',
    ]);
  });
});

it('identifies an Azure container by its account, even in a connection string', async () => {
  const locationFor = async (account: string) => {
    const azure_storage = { container_name: 'c', account_key: `AccountName=${account};AccountKey=a2V5` };
    const { destinations } = await loadValid({ 'snapshot.json': { ...LOGIN, azure_storage } });
    return locationOf(destinations[0]!);
  };
  expect(await locationFor('acme')).toBe(await locationFor('acme'));
  expect(await locationFor('acme')).not.toBe(await locationFor('other'));
});

describe('"base"', () => {
  it('provides missing keys, but does not merge objects', async () => {
    const cluster = { base: './base/all.yaml', tls: { server_name: 'own' }, frequency: '0 3 * * *' };
    const base = 'frequency: 5m\nretain: 9\ntls: {skip_verify: true}\nlocal_storage: {path: /x}\n';
    const { values, only } = await loadValid({ 'own.json': cluster, 'base/all.yaml': base });
    expect([values.retain?.last, values.tls.skip_verify, only.destinations[0]?.schedule.kind]).toEqual([
      9,
      false,
      'cron',
    ]);
  });
});

describe('several clusters', () => {
  const MAIN = {
    clusters_dir: 'DIR/clusters',
    retain: 24,
    listen: { address: '127.0.0.1:9217' },
    local_storage: { path: '/srv/{cluster}' },
  };
  const describeClusters = ({ clusters }: Awaited<ReturnType<typeof loadValid>>) =>
    clusters.map(
      ({ name, destinations, values }) => `${name} ${values.addr} ${destinations[0]?.settings.path}`,
    );

  it('can be in files and subdirectories, each with its own variables', async () => {
    const loaded = await loadValid(
      {
        'snapshot.json': MAIN,
        'clusters/acme/prod.yaml': 'addr: https://acme\n',
        'clusters/acme/prod.env': 'VAULT_TOKEN=of-acme\n',
        'clusters/beta.json': { addr: 'https://beta', retain: 3 },
        'clusters/.old/beta.json': { addr: 'https://old' },
        'clusters/notes.txt': 'not a cluster',
      },
      { env: { VAULT_TOKEN: 'of-process', VAULT_ADDR: 'https://process' } },
    );
    expect(describeClusters(loaded)).toEqual(['beta https://beta /srv/beta', 'prod https://acme /srv/prod']);
    const tokens = await Promise.all(
      loaded.clusters.map(async ({ values }) => (await values.token?.read())?.reveal()),
    );
    expect([loaded.clusters.map(({ key }) => key), tokens]).toEqual([
      ['beta', 'prod'],
      [undefined, 'of-acme'],
    ]);
  });

  it('are loaded even if the configuration of another cluster is invalid', async () => {
    const { refused, clusters } = await loadValid({
      'snapshot.json': MAIN,
      'clusters/a.json': { retain: 'x' },
      'clusters/b.json': {},
      'clusters/c.json': { listen: { address: ':80' } },
    });
    expect(clusters.map(({ name }) => name)).toEqual(['b']);
    expect(refused).toEqual([
      expect.stringContaining('a: clusters/a.json:1: retain: must be'),
      'c: clusters/c.json:1: listen: applies to all clusters: move it to snapshot.json',
    ]);
  });

  it('must have different names, locations and Vault URLs', async () => {
    const files = {
      'snapshot.json': MAIN,
      'clusters/a.json': { addr: 'https://a' },
      'clusters/b.json': { addr: 'https://a' },
      'clusters/c.json': { addr: 'https://c', local_storage: { path: '/srv/a' } },
      'clusters/copy/a.json': { addr: 'https://d' },
    };
    const { refused } = await loadValid(files, { isForRuns: true });
    expect(refused).toEqual([
      `b: clusters/b.json: addr: same URL as cluster "a": set this cluster's own URL, or remove the cluster`,
      'c: clusters/c.json: local: same location as cluster "a": make it unique, for example with {cluster}',
      expect.stringContaining('a: clusters/copy/a.json: cluster.name: same name as cluster "a"'),
    ]);
  });

  it.each([
    ['https://hc.example/x', 1],
    ['https://hc.example/{cluster}', 0],
    [{ env: 'HEARTBEAT' }, 0],
  ])('cause a warning if they share a literal heartbeat URL: %j', async (heartbeat, count) => {
    const files = {
      'snapshot.json': { ...MAIN, ...LOGIN, notify: { heartbeat } },
      'clusters/a.json': {},
      'clusters/b.json': {},
    };
    const { warnings } = await loadValid(files);
    expect(warnings.filter((warning) => warning.includes('same URL for a and b'))).toHaveLength(count);
  });

  it('can be in the main file, by name', async () => {
    const { clusters_dir: _, ...general } = MAIN;
    const clusters = { shop: { addr: 'https://shop' }, bank: { addr: ['https://bank'] } };
    const loaded = await loadValid({ 'snapshot.json': { ...general, clusters } });
    expect(describeClusters(loaded)).toEqual(['shop https://shop /srv/shop', 'bank https://bank /srv/bank']);
  });
});
