// Tests the daemon with credentials that can only put, list and delete objects. The Lucretius agent, which
// the daemon replaces, needs no more, so operators might keep such credentials.

import {
  ContainerSASPermissions,
  generateBlobSASQueryParameters,
  StorageSharedKeyCredential,
} from '@azure/storage-blob';
import { describe, expect } from 'vitest';
import { objectKey } from '../../../src/base/object-key.ts';
import { takenAt } from '../../../src/core/snapshot/name.ts';
import { ProgramHost, stopDaemon } from '../../support/catalog/program-host.ts';
import { type Settings, sharedVault } from '../../support/fixtures/program-fixture.ts';
import { itConcurrent } from '../../support/helpers/test-end.ts';
import { configurationOf, namesAt } from '../../support/program/destinations.ts';
import {
  newDestination,
  type ProxiedDestination,
  type StoreName,
} from '../../support/program/storage-servers.ts';
import { type Exchange, passThrough } from '../../support/proxies/proxy.ts';
import { proxyForTest } from '../../support/proxies/proxy-for-test.ts';
import { AZURITE_ACCOUNT, AZURITE_KEY } from '../../support/servers/storage/azurite.ts';
import { put } from '../../support/storage/operations.ts';

const INTERVAL_MS = 4_000;
const OLD_AGENT_SNAPSHOT = 'raft_snapshot-1700000000000000000.snap';

interface Cloud {
  readonly name: string;
  readonly store: StoreName;
  readonly missingPermission: string;
  /** Returns the settings that limit the daemon to putting, listing and deleting objects. */
  restrict(destination: ProxiedDestination): Promise<Settings>;
}

const CLOUDS: readonly Cloud[] = [
  { name: 'S3', store: 's3', missingPermission: 's3:GetObject', restrict: restrictS3 },
  {
    name: 'Google Cloud Storage',
    store: 'gcs',
    missingPermission: 'storage.objects.get',
    restrict: restrictGcs,
  },
  {
    name: 'Azure',
    store: 'azurite',
    missingPermission: 'blobs/read ("r" in a shared access signature)',
    restrict: restrictAzure,
  },
];

const { vault } = await sharedVault();

describe('a daemon that can only put, list and delete', () => {
  for (const { name, store, missingPermission, restrict } of CLOUDS) {
    itConcurrent(
      `takes one snapshot per interval, deletes none and names the permission: ${name}`,
      async () => {
        const destination = await newDestination(store);
        const foreignKey = objectKey(`${destination.prefix}/${OLD_AGENT_SNAPSHOT}`);
        await put(destination.storage, 'a snapshot of the old agent', { key: foreignKey });
        const host = await ProgramHost.create(vault, {
          ...configurationOf([destination], { [store]: await restrict(destination) }),
          frequency: `${INTERVAL_MS / 1000}s`,
          retain: 1,
        });

        const daemon = host.spawnDaemon();
        const names: string[] = [];
        while (names.length < 3) names.push(JSON.parse(await daemon.line(/run_done/)).name);
        const timesMs = names.map((name) => takenAt(name)!.getTime());
        // The first snapshot can be at the very end of its interval, but a whole interval lies between it and
        // the third.
        expect(timesMs[2]! - timesMs[0]!).toBeGreaterThanOrEqual(INTERVAL_MS);
        await daemon.until('retention', async () =>
          daemon.lines.join('\n').includes('"event":"retention_paused"'),
        );
        await stopDaemon(daemon);

        // A daemon that is stopped might not finish its retention, so a command takes the last snapshot.
        await host.configure({ frequency: '1h' });
        const latest = await host.takeSnapshot();
        const { snapshots } = await namesAt(destination);
        expect(snapshots).toEqual(expect.arrayContaining([OLD_AGENT_SNAPSHOT, ...names, latest]));
        expect(await host.problems()).toMatchObject([
          { topic: 'unreadable', fix: expect.stringContaining(missingPermission) },
        ]);
      },
    );
  }
});

/**
 * Allows s3:PutObject, s3:ListBucket and s3:DeleteObject. Listing or aborting multipart uploads needs other
 * permissions.
 */
async function restrictS3({ proxy }: ProxiedDestination): Promise<Settings> {
  const isAllowed = ({ method, query }: Exchange) => {
    if (method === 'GET') return query.has('list-type');
    if (method === 'DELETE') return !query.has('uploadId') && !query.has('versionId');
    return method === 'PUT' || method === 'POST';
  };
  const denial = '<Error><Code>AccessDenied</Code><Message>Access Denied</Message></Error>';
  return { s3_endpoint: await startPolicyProxy(proxy.address, isAllowed, 'application/xml', denial) };
}

/** Allows storage.objects.create, storage.objects.list and storage.objects.delete. */
async function restrictGcs({ proxy }: ProxiedDestination): Promise<Settings> {
  const isAllowed = ({ method, path }: Exchange) =>
    path.startsWith('/upload/') || method === 'DELETE' || (method === 'GET' && path.endsWith('/o'));
  const denial = JSON.stringify({
    error: { code: 403, message: 'Forbidden', errors: [{ reason: 'forbidden' }] },
  });
  return { endpoint: await startPolicyProxy(proxy.address, isAllowed, 'application/json', denial) };
}

/**
 * Azure's roles cannot separate listing from reading, but a shared access signature can. Azurite enforces it.
 */
async function restrictAzure({ settings }: ProxiedDestination): Promise<Settings> {
  const access = {
    containerName: String(settings.container_name),
    permissions: ContainerSASPermissions.from({ write: true, list: true, delete: true }),
    expiresOn: new Date('2100-01-01T00:00:00Z'),
  };
  const accountKey = new StorageSharedKeyCredential(AZURITE_ACCOUNT, AZURITE_KEY);
  return { account_key: generateBlobSASQueryParameters(access, accountKey).toString() };
}

/** Returns the URL of a proxy that responds with 403 to all requests that are not allowed. */
async function startPolicyProxy(
  target: string,
  isAllowed: (exchange: Exchange) => boolean,
  contentType: string,
  denial: string,
): Promise<string> {
  const proxy = await proxyForTest(target, (exchange) =>
    isAllowed(exchange)
      ? passThrough(exchange)
      : exchange.respond(403, { 'content-type': contentType }, denial),
  );
  return proxy.address;
}
