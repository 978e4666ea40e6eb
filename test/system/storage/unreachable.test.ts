// Every driver must notice soon that its server's packets are dropped. The drivers run in unreachable.ts, in
// their own network namespace.

import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { beforeAll, expect, it } from 'vitest';
import { DRIVERS } from '../../../src/drivers/drivers.ts';
import { type DestinationOptions, destinationsAt } from '../../support/storage/open-storage.ts';

/** All packets to this host are dropped: see `NETWORK`. */
const HOST = '192.0.2.2';
/**
 * This script creates the network. Without the neighbor entry, the kernel would report after three seconds
 * that there is no such host.
 */
const NETWORK = `
  ip link add out type veth peer name nowhere
  ip address add 192.0.2.1/24 dev out
  ip link set out up
  ip link set nowhere up
  ip neighbor add ${HOST} lladdr 02:00:00:00:00:01 dev out
  exec "$@"
`;

const LOGIN = { access_key_id: 'id', secret_access_key: 'key' };
const S3 = { s3_bucket: 'bucket', s3_endpoint: `https://${HOST}`, ...LOGIN };
const AZURE = { container_name: 'container', account_name: 'account', account_key: 'a2V5' };
const BEHIND_PROXY = { env: { HTTPS_PROXY: `http://${HOST}:3128` } };
const ROLE = { RoleArn: 'arn:aws:iam::123456789012:role/backup', endpoint: `https://${HOST}` };

const DESTINATIONS: Readonly<Record<string, DestinationOptions>> = {
  ...Object.fromEntries(destinationsAt(HOST).map((destination) => [destination.kind, destination])),
  'S3 behind a proxy': { kind: 'aws', block: { ...S3, s3_endpoint: 'https://s3.test' }, ...BEHIND_PROXY },
  'S3 with a role': { kind: 'aws', block: { ...S3, s3_role: ROLE } },
  'Azure behind a proxy': { kind: 'azure', block: { ...AZURE, endpoint: 'https://a.test' }, ...BEHIND_PROXY },
  'restic over SFTP': {
    kind: 'restic',
    block: { repository: `sftp:backup@${HOST}:/snapshots`, password: 'password' },
  },
};

interface Failure {
  readonly code: string;
  readonly message: string;
  readonly seconds: number;
}

let failures: Readonly<Record<string, readonly Failure[]>>;

beforeAll(async () => {
  // A slow destination can need a long timeout, but a lost connection must be reported sooner.
  const slow = Object.entries(DESTINATIONS).map(([name, destination]) => [
    name,
    { ...destination, idleMs: 600_000 },
  ]);
  const command = [
    process.execPath,
    join(import.meta.dirname, 'unreachable.ts'),
    JSON.stringify(Object.fromEntries(slow)),
  ];
  const inNetwork = ['--net', 'sh', '-euc', NETWORK, 'sh', ...command];
  const { stdout } = await promisify(execFile)('unshare', inNetwork, { timeout: 120_000 });
  failures = JSON.parse(stdout);
}, 150_000);

it.each(Object.keys(DESTINATIONS))('reports within a minute that packets are dropped: %s', (name) => {
  for (const { code, message, seconds } of failures[name]!) {
    expect(code).toBe('storage_unavailable');
    expect(message).toMatch(/does not respond|timed out|timeout/);
    expect(seconds).toBeLessThan(60);
  }
});

it('covers every kind of destination that uses the network', () => {
  const covered = new Set(Object.values(DESTINATIONS).map(({ kind }) => kind));
  expect(DRIVERS.map(({ kind }) => kind).filter((kind) => !covered.has(kind))).toEqual(['local']);
});
