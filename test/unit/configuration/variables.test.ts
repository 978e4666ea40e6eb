import { generateKeyPairSync } from 'node:crypto';
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { fieldOf } from '../../../src/base/fields.ts';
import type { FormatDefinition, FormatName } from '../../../src/configuration/keys/formats.ts';
import {
  findUnknownVariables,
  listKeyVariables,
  selectSettingVariables,
} from '../../../src/configuration/keys/variables.ts';
import { applyVariables, mightContainSecret } from '../../../src/configuration/parse/apply-variables.ts';
import { isValidValue } from '../../../src/configuration/parse/parse-block.ts';
import { DRIVERS } from '../../../src/drivers/drivers.ts';
import { loadValid, writeAndLoad } from '../../support/configuration/load-files.ts';
import { ROOT } from '../../support/repository/root.ts';

const LOCAL = { local_storage: { path: '/snapshots' } };
const VARIABLES = listKeyVariables(DRIVERS);

/** Returns the variables with the prefix added to each name. */
function prefixed(variables: Readonly<Record<string, string>>): Record<string, string> {
  return Object.fromEntries(
    Object.entries(variables).map(([name, value]) => [`VAULT_SNAPSHOTD_${name}`, value]),
  );
}

function loadWith(variables: Readonly<Record<string, string>>, file: object = LOCAL) {
  return writeAndLoad({ 'snapshot.json': file }, { env: prefixed(variables) });
}

describe('the name of a variable', () => {
  it("collides with no other key's, with none of the program's own, and with no service link", () => {
    const names = VARIABLES.map(({ name }) => name);
    expect(names.filter((name, index) => names.indexOf(name) !== index)).toEqual([]);
    expect(names.filter((name) => !/^[A-Z0-9_]+$/.test(name))).toEqual([]);
    const env = Object.fromEntries(names.map((name) => [name, 'tcp://10.0.0.1:9217']));
    expect([...selectSettingVariables(env).keys()]).toEqual(names);
  });

  it.each([
    ['RETIAN', 'did you mean "VAULT_SNAPSHOTD_RETAIN"?'],
    ['RETAIN_DAILY', 'did you mean "VAULT_SNAPSHOTD_RETAIN"? Write a list or an object as JSON'],
    ['S3_BUCKET', 'did you mean "VAULT_SNAPSHOTD_AWS_STORAGE_S3_BUCKET"?'],
    ['SFTP_PORT', 'see /usr/share/doc/vault-snapshotd/docs/config.md'],
  ])('gets a suggestion if it is unknown: %s', async (name, fix) => {
    expect(await loadWith({ [name]: '22' })).toMatchObject({
      ignored: [`environment, VAULT_SNAPSHOTD_${name}: unknown variable: ${fix}`],
    });
  });

  it.each([
    ['ENCRPYT', 'ENCRYPT'],
    ['ENCRYPT_FILE', 'ENCRYPT'],
    ['AWS_STORAGE_S3_BUCKT', 'AWS_STORAGE_S3_BUCKET'],
    ['AWS_STORGE_S3_REGION', 'AWS_STORAGE_S3_REGION'],
  ])('is an error if the typo would lose a protection or a destination: %s', async (name, meant) => {
    expect(await loadWith({ [name]: 'x' })).toContain(
      `environment, VAULT_SNAPSHOTD_${name}: unknown variable: did you mean "VAULT_SNAPSHOTD_${meant}"?`,
    );
  });

  it('is checked in an environment file, too', async () => {
    const { ignored } = await loadValid({
      'snapshot.json': LOCAL,
      'snapshot.env': 'VAULT_SNAPSHOTD_RETIAN=3',
    });
    expect(ignored).toEqual([
      'snapshot.env, VAULT_SNAPSHOTD_RETIAN: unknown variable: did you mean "VAULT_SNAPSHOTD_RETAIN"?',
    ]);
  });

  it("is not unknown if it is a service link, or one of the program's own", async () => {
    const variables = {
      PORT: 'tcp://10.0.0.1:9217',
      SERVICE_HOST: '10.0.0.1',
      SERVICE_PORT: '9217',
      SERVICE_PORT_SNAPSHOTS: '9217',
      PORT_9217_TCP: 'tcp://10.0.0.1:9217',
      METRICS_PORT_9102_TCP_ADDR: '10.0.0.1',
      ENCRYPT_PORT: 'udp://10.0.0.1:53',
      DRILL_SERVICE_HOST: '10.0.0.1',
      DISTRUST: 'null',
      SWITCH_USER: '{}',
      SUDO: 'sudo',
      TERMINAL_WIDTH: '80',
      TEST_SEED: '1',
    };
    expect(await loadWith(variables)).toMatchObject({ ignored: [] });
  });

  it('is known wherever the program, its scripts, packages and guides use it', () => {
    const patterns = [
      '{src,scripts}/**/*.{ts,sh}',
      'bin/*',
      'packaging/systemd/*.service',
      'docs/*.md',
      '{charts,examples}/**/*.yaml',
    ];
    const text = globSync(patterns, { cwd: ROOT }).map((path) => readFileSync(join(ROOT, path), 'utf8'));
    const names = text.join('\n').match(/VAULT_SNAPSHOTD_(?!KIND_)[A-Z0-9_]*[A-Z0-9]\b/g) ?? [];
    expect(findUnknownVariables(Object.fromEntries(names.map((name) => [name, 'x'])), DRIVERS)).toEqual([]);
  });

  it('is reported without the secret that follows it in an invalid line', async () => {
    const { ignored } = await loadValid({
      'snapshot.json': LOCAL,
      'snapshot.env': 'VAULT_SNAPSHOTD_TOKEN: hunter2==',
    });
    expect(ignored).toEqual([
      'snapshot.env, VAULT_SNAPSHOTD_TOKEN…: unknown variable: did you mean "VAULT_SNAPSHOTD_TOKEN"?',
    ]);
  });

  it('is only a secret if the configuration refers to it', async () => {
    const listen = { token: { env: 'VAULT_SNAPSHOTD_TOKEN' } };
    const file = { ...LOCAL, listen, role_id: { env: 'VAULT_SNAPSHOTD_ROLE' } };
    expect(await loadWith({ TOKEN: 'for the status page', ROLE: 'role' }, file)).toMatchObject({
      values: { token: undefined },
      ignored: [],
    });
  });

  it('is not unknown to one cluster if another refers to it', async () => {
    const clusters = { bank: {}, shop: { token: { env: 'VAULT_SNAPSHOTD_SHOP' } } };
    const file = { clusters, local_storage: { path: '/snapshots/{cluster}' } };
    expect(await loadWith({ SHOP: 'token' }, file)).toMatchObject({ ignored: [], refused: [] });
  });
});

/** What an operator would write into a variable, for each format. */
const VALID_TEXTS: Readonly<Record<FormatName, string>> = {
  addresses: '["https://a:8200", "https://b:8200"]',
  alias: 'latest.snap',
  azureVersion: '2023-11-03',
  canary: 'secret/canary',
  certificate: '{"cert": "/cert.pem", "key": "/key.pem"}',
  duration: '90s',
  environment: '{"AWS_REGION": "eu-west-1"}',
  flag: 'true',
  folder: '2026',
  frequency: '0 3 * * *',
  keyFile: '/key.pem',
  listen: ':9217',
  mount: 'approle',
  name: '2026',
  path: '/file',
  paths: '/file',
  publicKeys: generateKeyPairSync('ed25519')
    .publicKey.export({ type: 'spki', format: 'der' })
    .toString('base64'),
  recipients: '{"file": "/recipients"}',
  references: '{"file": "/shares"}',
  repository: '/repository',
  retain: '72',
  secret: '12345',
  multilineSecret: '# comment\n12345',
  server: '/usr/bin/vault',
  servers: 'kms.example.com:443',
  text: '2026',
  texts: '2026',
  timezone: 'UTC',
  url: 'https://storage.example.com',
  webhooks: 'https://chat.example.com/hook',
};

function validTextOf(format: FormatDefinition): string | undefined {
  if (typeof format === 'string') return VALID_TEXTS[format];
  if (!('type' in format)) return format[0];
  return 'arn' in format.entries ? '{"arn": "arn:aws:iam::123456789012:role/snapshots"}' : '{}';
}

describe('the environment', () => {
  it('can give every key a value that passes its validation', () => {
    const broken = VARIABLES.filter(({ name, path, definition }) => {
      if (!definition) return false;
      const variables = { [name]: validTextOf(definition.format) };
      const [entry] = applyVariables([], { file: 'environment', variables }, DRIVERS);
      const value = path.slice(1).reduce((group, key) => fieldOf(group, key), entry?.value);
      return value === undefined || !isValidValue(definition, value);
    });
    expect(broken.map(({ name }) => name)).toEqual([]);
  });

  it('sets every key with its variable', () => {
    for (const { name, path } of VARIABLES) {
      const [entry] = applyVariables([], { file: 'environment', variables: { [name]: 'x' } }, DRIVERS);
      expect({ [entry!.key]: entry!.value }).toEqual(
        path.reduceRight<unknown>((value, key) => ({ [key]: value }), 'x'),
      );
    }
  });

  it.each([
    [{ RETAIN: '72' }, { retain: 72 }],
    [{ RETAIN: '{"daily": 7}' }, { retain: { daily: 7 } }],
    [{ ADDR: '["https://a:8200", "https://b:8200"]' }, { addr: ['https://a:8200', 'https://b:8200'] }],
    [{ TLS_SKIP_VERIFY: 'true' }, { tls: { skip_verify: true } }],
    [{ LISTEN_ADDRESS: '[::1]:9217' }, { listen: { address: '[::1]:9217' } }],
    [{ TOKEN: '{"file": "/run/token"}' }, { token: { file: '/run/token' } }],
    [{ TOKEN: '12345' }, { token: '[secret]' }],
    [{ ROLE_ID: 'role', APPROLE: 'backup' }, { vault_auth_path: 'backup' }],
    [{ AWS_STORAGE_S3_BUCKET: '2026\n' }, { aws_storage: { s3_bucket: '2026' } }],
    [{ CLUSTER_NAME: 'shop', GOOGLE_STORAGE_BUCKET: '{cluster}' }, { google_storage: { bucket: 'shop' } }],
    [
      { LOG: '{"level": "warn", "format": "json"}', LOG_LEVEL: 'debug' },
      { log: { level: 'debug', format: 'json' } },
    ],
    [
      { LOCAL_STORAGE: '[{"path": "/a"}, {"path": "/b", "name": "b"}]' },
      { 'local_storage[0]': { path: '/a' }, 'local_storage[1]': { path: '/b' } },
    ],
    [{ LOCAL_STORAGE_PATH: '', AWS_STORAGE_S3_REGION: '', COLOUR: '' }, LOCAL],
  ])('reads %j', async (variables, shown) => {
    expect(await loadWith(variables)).toMatchObject({ only: { shown }, ignored: [] });
  });

  it.each([
    ['RETAIN', 'hunter2', 'retain: must be a number such as 72'],
    ['TOKEN', '{file:/hunter2}', 'invalid JSON: put double quotes around its keys and strings'],
    ['EMAIL_TO', '["hunter2', 'invalid JSON'],
    [
      'LOCAL_STORAGE_PATH',
      '/hunter2',
      'local_storage is a list: set the key in the list, or set the whole list',
    ],
    ['AWS_STORAGE_S3_REGION', 'hunter2', 'aws_storage.s3_bucket: missing'],
  ])('names the variable of an invalid value, but not the value: %s', async (name, value, problem) => {
    const message = await loadWith({ [name]: value }, { local_storage: [{ path: '/a' }] });
    expect(message).toContain(`environment, VAULT_SNAPSHOTD_${name}: ${problem}`);
    expect(message).not.toContain('hunter2');
  });

  it('overrides the file under any name of the key, and the variables of other tools', async () => {
    const file = {
      skip_ssl_verify: true,
      aws_storage: {
        s3_bucket: '',
        s3_region: 'eu-north-1',
        s3_server_side_encryption: true,
        s3_disable_ssl: true,
      },
      azure_storage: { container_name: 'vault' },
    };
    const variables = prefixed({
      ADDR: 'https://ours:8200',
      TLS_SKIP_VERIFY: 'false',
      AWS_STORAGE_S3_BUCKET: 'acme',
      AWS_STORAGE_S3_ENDPOINT: 'minio:9000',
      AWS_STORAGE_S3_OPTIONS: '{"StorageClass": "STANDARD_IA"}',
      AZURE_STORAGE_ACCOUNT_NAME: 'ours',
    });
    const env = { ...variables, VAULT_ADDR: 'https://theirs:8200', AZURE_STORAGE_ACCOUNT: 'theirs' };
    expect((await loadValid({ 'snapshot.json': file }, { env })).only.shown).toMatchObject({
      addr: 'https://ours:8200',
      tls: { skip_verify: false },
      aws_storage: {
        s3_bucket: 'acme',
        s3_region: 'eu-north-1',
        s3_endpoint: 'http://minio:9000',
        s3_options: { StorageClass: 'STANDARD_IA', ServerSideEncryption: 'AES256' },
      },
      azure_storage: { account_name: 'ours' },
    });
  });

  it('applies the base, the file, their environment files and the process in this order', async () => {
    const setAll = (...names: readonly string[]) =>
      names.map((name) => `VAULT_SNAPSHOTD_${name}=1h`).join('\n');
    const files = {
      'main.json': { base: 'base.json', env_file: 'DIR/.env', frequency: '1h', stall_timeout: '1h' },
      'base.json': { ...LOCAL, snapshot_timeout: '1h' },
      'base.env': setAll('SNAPSHOT_TIMEOUT', 'FREQUENCY'),
      'main.env': setAll('STALL_TIMEOUT', 'VERIFY_SCHEDULE'),
      '.env': setAll('VERIFY_SCHEDULE', 'DRILL_MAX_AGE'),
    };
    const { only } = await loadValid(files, { env: prefixed({ DRILL_MAX_AGE: '1h' }) });
    expect(only.origins).toMatchObject({
      timezone: 'default',
      'local_storage.path': expect.stringMatching(/\/base.json:1$/),
      snapshot_timeout: expect.stringMatching(/\/base.env, VAULT_SNAPSHOTD_SNAPSHOT_TIMEOUT$/),
      frequency: expect.stringMatching(/\/main.json:1$/),
      stall_timeout: expect.stringMatching(/\/main.env, VAULT_SNAPSHOTD_STALL_TIMEOUT$/),
      verify_schedule: expect.stringMatching(/\/\.env, VAULT_SNAPSHOTD_VERIFY_SCHEDULE$/),
      'drill.max_age': 'environment, VAULT_SNAPSHOTD_DRILL_MAX_AGE',
    });
  });

  it("is part of the main file, so that a cluster's own keys and variables override it", async () => {
    const files = {
      'snapshot.json': { env_file: 'DIR/secrets/{cluster}.env' },
      'snapshot.env': 'VAULT_SNAPSHOTD_CLUSTERS_DIR=DIR/clusters',
      'clusters/a.json': {},
      'clusters/b.json': { retain: 2 },
      'clusters/c.json': { retain: 2 },
      'clusters/c.env': 'VAULT_SNAPSHOTD_RETAIN=3',
      'clusters/d.json': {},
      'clusters/d.env': 'VAULT_SNAPSHOTD_LOG_LEVEL=debug',
      'secrets/a.env': '',
      'secrets/b.env': '',
      'secrets/d.env': '',
      'secrets/c.env': 'VAULT_SNAPSHOTD_LOCAL_STORAGE_PATH=/other',
    };
    const env = prefixed({ RETAIN: '1', LOCAL_STORAGE_PATH: '/snapshots/{cluster}' });
    const { clusters, refused } = await loadValid(files, { env });
    expect(clusters.map(({ shown }) => shown)).toMatchObject([
      { retain: 1, local_storage: { path: '/snapshots/a' } },
      { retain: 2, local_storage: { path: '/snapshots/b' } },
      { retain: 3, local_storage: { path: '/other' } },
    ]);
    expect(refused).toEqual([
      'd: clusters/d.env, VAULT_SNAPSHOTD_LOG_LEVEL: log: applies to all clusters: move it to snapshot.json',
    ]);
  });

  it('can list the clusters', async () => {
    const variables = { CLUSTERS: '{"shop": {"retain": 2}, "bank": {}}', LOCAL_STORAGE_PATH: '/s/{cluster}' };
    expect(await loadWith(variables, {})).toMatchObject({ clusters: [{ name: 'shop' }, { name: 'bank' }] });
  });

  it('can be in a file that all users can read, unless it has a secret', async () => {
    const load = (text: string) =>
      loadValid({ 'snapshot.json': LOCAL, 'snapshot.env': text }, { modes: { 'snapshot.env': 0o644 } });
    expect((await load('VAULT_SNAPSHOTD_RETAIN=3')).ignored).toEqual([]);
    expect((await load('VAULT_SNAPSHOTD_TOKEN=hunter2')).ignored).toEqual([
      expect.stringContaining('all users on this host can read token in snapshot.env'),
    ]);
  });
});

it.each([
  ['AWS_STORAGE_S3_BUCKET', 'acme', false],
  ['EMAIL_TO', '["ops@example.com"]', false],
  ['TOKEN', '{"file": "/run/token"}', false],
  ['TOKEN_PATH', '/run/token', false],
  ['TOKEN', 'hunter2', true],
  ['TOKEN_PATH', 'hunter2', true],
  ['RECOVERY_SHARES', '["hunter2"]', true],
  ['NOTIFY_WEBHOOK', '{"url": "https://example.com/hunter2"}', true],
  ['AWS_STORAGE', '{"secret_access_key": "hunter2"}', true],
  ['AWS_STORAGE', `'{"secret_access_key": "hunter2"}'`, true],
  ['NOTIFY', 'https://example.com/hunter2', true],
  ['K8S_AUTH_PATH', 'teams/k8s-prod', false],
  ['AWS_STORAGE_S3_ENDPOINT', 'https://user:hunter2@example.com', true],
])('knows whether %s=%s might contain a secret', (name, text, expected) => {
  const variable = VARIABLES.find((known) => known.name === `VAULT_SNAPSHOTD_${name}`)!;
  expect(mightContainSecret(text, variable)).toBe(expected);
});

it.each([
  { source: 'key', keys: { drill_schedule: 'anything' }, env: {} },
  { source: 'variable', keys: {}, env: prefixed({ DRILL_SCHEDULE: '1h' }) },
])('only warns about the removed $source for drills in the daemon, and names the timer', async ({
  keys,
  env,
}) => {
  const { ignored } = await loadValid({ 'snapshot.json': { ...LOCAL, ...keys } }, { env });
  expect(ignored).toEqual([expect.stringContaining('vault-snapshotd-drill.timer')]);
});
