// Tests that the configuration files of Lucretius/vault_raft_snapshot_agent and its forks keep working, and
// that the files of other programs are recognized.

import { readFile } from 'node:fs/promises';
import { describe, expect, it } from 'vitest';
import { authMethodOf } from '../../../src/configuration/login.ts';
import { loadValid, writeAndLoad } from '../../support/configuration/load-files.ts';

const FIXTURES = new URL('../../support/fixtures/configs/', import.meta.url);
const readFixture = (name: string) => readFile(new URL(name, FIXTURES), 'utf8');
const LOCAL = { local_storage: { path: '/snapshots' } };

async function loadFile(file: object, env = {}) {
  return await loadValid({ 'snapshot.json': file }, { env });
}

describe('a configuration from the Lucretius agent', () => {
  it('loads when its sample is filled in', async () => {
    const loaded = await writeAndLoad(await readFixture('lucretius-filled.json'));
    expect(loaded).toMatchObject({
      ignored: [],
      refused: [],
      values: { addr: 'https://vault-1.example.org:8200', retain: { last: 24 } },
      only: { isOneShot: false },
      destinations: [
        {
          name: 'local',
          schedule: { kind: 'interval', everyMs: 1_800_000 },
          settings: { path: '/srv/vault-snapshots' },
        },
        {
          name: 'aws',
          settings: {
            s3_bucket: 'snapshots',
            s3_region: 'eu-central-1',
            s3_endpoint: undefined,
            s3_key_prefix: 'raft_snapshots/',
            s3_force_path_style: true,
          },
        },
      ],
    });
  });

  it('is rejected with an error for each placeholder from the sample', async () => {
    const errors = String(await writeAndLoad(await readFixture('lucretius-sample.json'))).split('\n');
    const keys = errors.map(
      (error) => /^snapshot\.json:\d+: (\S+): replace the placeholder/.exec(error)?.[1],
    );
    expect(keys).toEqual([
      'addr',
      'role_id',
      'secret_id',
      'aws_storage.access_key_id',
      'aws_storage.secret_access_key',
      'aws_storage.s3_region',
      'aws_storage.s3_bucket',
      'aws_storage.s3_endpoint',
    ]);
  });

  it('can have keys in any case, and empty values', async () => {
    const { values, only } = await loadFile({
      ADDR: '',
      Retain: 3,
      Local_Storage: { PATH: '/x' },
      frequency: null,
    });
    expect([values.addr, values.retain?.last, only.destinations[0]?.settings.path]).toEqual([
      'https://127.0.0.1:8200',
      3,
      '/x',
    ]);
  });

  it('warns about a disabled destination only if it has values', async () => {
    const azure_storage = { container_name: '', account_name: '', account_key: '' };
    const warningsWith = async (azure: object) => {
      const { warnings } = await loadFile({
        ...LOCAL,
        token: 'x',
        azure_storage: { ...azure_storage, ...azure },
      });
      return warnings.filter((warning) => warning.includes('azure'));
    };
    expect(await warningsWith({})).toEqual([]);
    expect(await warningsWith({ account_name: 'acme' })).toEqual([
      'snapshot.json:1: azure_storage: disabled, so no snapshots are stored there: remove it, or set "container_name"',
    ]);
  });

  it.each([
    [{ retain: 0 }, 0],
    [{ retain: -5 }, 0],
    [{}, 0],
  ])('keeps everything with %j', async (retain, last) => {
    const { destinations } = await loadFile({ ...LOCAL, ...retain });
    expect(destinations[0]?.retain).toMatchObject({ last, within_ms: 0 });
  });

  it.each([
    '3600',
    '1 hour',
    '-1h',
    '0',
    '0s',
    'hourly',
  ])('takes a snapshot every hour with the frequency %j', async (frequency) => {
    const { only, ignored } = await loadFile({ ...LOCAL, frequency });
    expect(only.destinations[0]?.schedule).toEqual({ kind: 'interval', everyMs: 3_600_000 });
    expect(ignored).toEqual([
      'snapshot.json:1: frequency: must be a duration such as "1h", or a cron expression such as "0 3 * * *": correct it. Until then, the interval is 1h, and retention is paused',
    ]);
  });

  it.each([
    ['1h30m', 5_400_000],
    ['1.5h', 5_400_000],
    ['15s', 15_000],
    ['2500ms', 2_500],
  ])('can have the frequency %s, as in Go', async (frequency, everyMs) => {
    const { only } = await loadFile({ ...LOCAL, frequency });
    expect(only.destinations[0]?.schedule).toEqual({ kind: 'interval', everyMs });
  });

  it('is overridden by environment variables only for Azure', async () => {
    const azure_storage = { container_name: 'c', account_name: 'of-file', account_key: 'a2V5' };
    const env = { AZURE_STORAGE_ACCOUNT: 'of-variable', VAULT_ADDR: 'https://variable' };
    const { values, destinations } = await loadFile({ addr: 'https://file', azure_storage }, env);
    expect([values.addr, destinations[0]?.settings.account_name]).toEqual(['https://file', 'of-variable']);
  });

  it.each([
    [
      'role_id and secret_id',
      { role_id: 'a', secret_id: 'b', vault_auth_path: 'kubernetes' },
      'approle',
      undefined,
    ],
    [
      "the keys in the agent's code",
      { vault_auth_method: 'k8s', k8s_auth_role: 'r', k8s_auth_path: 'p' },
      'k8s',
      'p',
    ],
    [
      "the keys in the agent's documentation",
      { vault_auth_method: 'k8s', vault_auth_role: 'r', vault_auth_path: '/p/' },
      'k8s',
      'p',
    ],
    ['a token, as in a fork', { vault_auth_method: 'token', token: 's.t' }, 'token', undefined],
  ])('logs in with %s', async (_, login, method, path) => {
    const { values } = await loadFile({ ...LOCAL, ...login });
    expect(authMethodOf(values)).toBe(method);
    if (path) expect([values.vault_auth_role, values.vault_auth_path]).toEqual(['r', path]);
  });

  it('has its S3 flags converted to "s3_endpoint" and "s3_options"', async () => {
    const { destinations, ignored } = await loadFile({
      aws_storage: {
        s3_bucket: 'acme',
        s3_endpoint: 'minio:9000',
        s3_server_side_encryption: true,
        // Only a fork of the agent has this key.
        s3_disable_ssl: true,
      },
    });
    expect(destinations[0]?.settings).toMatchObject({
      s3_endpoint: 'http://minio:9000',
      s3_options: { ServerSideEncryption: 'AES256' },
    });
    expect(ignored).toEqual([]);
  });

  it('can exit after one run, as in a fork', async () => {
    const { only, values, ignored } = await loadFile(JSON.parse(await readFixture('fork-daemon.json')));
    expect([only.isOneShot, values.tls.skip_verify, values.snapshot_timeout, ignored]).toEqual([
      true,
      true,
      60_000,
      [],
    ]);
  });
});

it.each([
  ['consul-agent.json', 'the Consul snapshot agent'],
  ['vault-raft-snapshotter.json', 'vault_raft_snapshotter'],
  ['successor.json', 'vault-raft-snapshot-agent'],
  ['successor.yaml', 'vault-raft-snapshot-agent'],
  ['enterprise-auto-snapshot.json', "Vault Enterprise's automated snapshots"],
  ['successor.toml', 'is neither JSON nor YAML'],
  ['vault-server.hcl', 'must be JSON or YAML'],
])('rejects %s and names its program', async (name, what) => {
  expect(await writeAndLoad(await readFixture(name))).toContain(what);
});

it.each([
  ['file_encryption_pass', 'set "encrypt" to a public key instead'],
  ['swift_storage', 'use "aws_storage", with the URL of Swift\'s S3 API'],
])('rejects the key %s from a fork, because it protects the snapshots', async (key, advice) => {
  expect(await writeAndLoad({ 'snapshot.json': { ...LOCAL, [key]: 'x' } })).toContain(advice);
});
