// These cases cause the alerts about jobs that fail or do not run, such as snapshots, retention and drills.
// fix-case.ts explains the fields of a case.

import { rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect } from 'vitest';
import { DAY_MS, HOUR_MS } from '../../../src/base/units.ts';
import { Bucket } from '../../support/catalog/bucket.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import { scratchDirectory, smallDisk } from '../../support/helpers/scratch.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { runInProcess } from '../../support/program/in-process.ts';
import { startGarage } from '../../support/servers/storage/garage.ts';
import { createToken, SNAPSHOT_POLICY } from '../../support/servers/vault/vault-data.ts';
import type { FixCases } from './fix-case.ts';
import type { Fixture } from './fixture.ts';
import {
  allowAll,
  bucketSettingsWith,
  createHostWithBucket,
  createHostWithDirectory,
  createHostWithDirectoryAndBucket,
  createRoleWithoutLockout,
  createSecretFile,
  drillSettings,
  startWrongClockProxy,
} from './setups.ts';

const GRANT_PERMISSIONS = 'allow the daemon to create, read, list and delete snapshots';
const REPLACE_TOKEN = 'replace the token in "token_path"';

export const SNAPSHOTS: FixCases = [
  {
    name: 'about one of two destinations that refuses uploads',
    isQuick: true,
    async cause(fixture) {
      const { host, bucket } = await createHostWithDirectoryAndBucket(fixture);
      bucket.refuse = ({ action }) => (action === 'put' ? 'AccessDenied' : undefined);
      await fixture.start(host);
      return { message: 'AccessDenied', steps: { [GRANT_PERMISSIONS]: allowAll(bucket) } };
    },
  },
  {
    name: 'about a destination that cannot be listed',
    async cause(fixture) {
      const { host, bucket } = await createHostWithBucket(fixture);
      await fixture.start(host);
      bucket.refuseListing = () => 'AccessDenied';
      return { message: 'cannot check the destination', steps: { [GRANT_PERMISSIONS]: allowAll(bucket) } };
    },
  },
  {
    name: 'about a "path" that is no directory',
    async cause(fixture) {
      const host = await fixture.startDaemon({ local_storage: { path: await createSecretFile('') } });
      const correct = async () => host.configure((await SnapshotDirectory.create()).settings());
      return { message: 'not a directory', steps: { 'correct "path"': correct }, changesConfiguration: true };
    },
  },
  {
    name: 'about a full disk',
    async cause(fixture) {
      const path = await smallDisk(2_000_000);
      await writeFile(join(path, 'other'), Buffer.alloc(1_500_000));
      await fixture.startDaemon({ local_storage: { path } });
      return {
        message: 'needed',
        steps: { 'free up space': () => rm(join(path, 'other')) },
        skips: ['vault-snapshotd prune'],
      };
    },
  },
  {
    name: 'about a policy without the permission for snapshots',
    async cause(fixture) {
      const { vault } = fixture.servers;
      const token = await createToken(vault, {}, 'path "other" { capabilities = ["read"] }', 'incomplete');
      await fixture.start((await createHostWithDirectory(fixture, { token })).host);
      const grant = () => vault.write('sys/policies/acl/incomplete', { policy: SNAPSHOT_POLICY });
      return { message: 'status 403', steps: { [`policy: ${SNAPSHOT_POLICY.trim()}`]: grant } };
    },
  },
  ...[true, false].map((wasValid) => ({
    name: `about a token in "token_path" that has expired ${wasValid ? 'since' : 'before'} the start`,
    ...(wasValid && { isQuick: true as const }),
    async cause(fixture: Fixture) {
      const { vault } = fixture.servers;
      const token = await createToken(vault);
      const token_path = await createSecretFile(token);
      const { host } = await createHostWithDirectory(fixture, { token: undefined, token_path });
      if (wasValid) await fixture.start(host);
      // To a client, a revoked token looks the same as an expired one.
      await vault.write('auth/token/revoke', { token });
      if (wasValid) await fixture.advance(DAY_MS);
      else await fixture.start(host);
      const replace = async () => writeFile(token_path, await createToken(vault));
      return { message: 'status 403', steps: { [REPLACE_TOKEN]: replace } };
    },
  })),
  {
    name: 'about a secret_id that has expired',
    async cause(fixture) {
      const { roleId, secretId } = await createRoleWithoutLockout(fixture.servers.vault);
      const file = await createSecretFile(crypto.randomUUID());
      const login = { token: undefined, role_id: roleId, secret_id: { file } };
      await fixture.start((await createHostWithDirectory(fixture, login)).host);
      const replace = () => writeFile(file, secretId);
      return { message: 'invalid role or secret ID', steps: { 'check the credentials': replace } };
    },
  },
  {
    name: 'about a wrong "cluster.id"',
    async cause(fixture) {
      const { host } = await createHostWithDirectory(fixture, { cluster: { id: crypto.randomUUID() } });
      await fixture.start(host);
      const { cluster_id: id } = (await fixture.servers.vault.request('GET', 'sys/health')).json;
      return {
        message: '"addr" points to the cluster',
        steps: { 'correct one of the two keys': () => host.configure({ cluster: { id } }) },
        changesConfiguration: true,
      };
    },
  },
  {
    name: 'about a slow upload',
    async cause(fixture) {
      const { host, bucket } = await createHostWithBucket(fixture, { stall_timeout: '10m' });
      const upload = Promise.withResolvers<undefined>();
      bucket.refuse = ({ action }) => (action === 'put' ? upload.promise : undefined);
      fixture.hasHangingJob = true;
      await fixture.start(host);
      const finishUpload = () => {
        fixture.hasHangingJob = false;
        upload.resolve(undefined);
      };
      return { message: 'one is in progress', steps: { "check this daemon's log": finishUpload } };
    },
  },
  {
    name: 'of a watcher about a daemon that has stopped',
    async cause(fixture) {
      const { host, bucket } = await createHostWithBucket(fixture);
      await host.takeSnapshot();
      await fixture.start(await fixture.createHost(bucket.settings()), 'watcher');
      await fixture.advance(14 * HOUR_MS);
      return {
        message: 'no new snapshot since',
        host,
        failing: ['vault-snapshotd status'],
        steps: { 'start its daemon': () => host.startDaemon().line(/run_done/) },
      };
    },
  },
  {
    name: "of a standby about the leader's daemon that has stopped",
    async cause(fixture) {
      const cluster = await fixture.servers.cluster();
      const leader = await cluster.leader();
      const [standby] = await cluster.followers();
      await leader.write('sys/mounts/app', { type: 'kv', options: { version: '1' } });
      const { host } = await createHostWithDirectory(fixture, { canary: 'app/canary' }, leader);
      await host.takeSnapshot();
      await fixture.start((await createHostWithDirectory(fixture, { canary: 'app/canary' }, standby)).host);
      await fixture.advance(15 * HOUR_MS);
      return {
        message: 'no new snapshot since',
        host,
        failing: ['vault-snapshotd status'],
        steps: { 'start its daemon': () => host.startDaemon().line(/run_done/) },
      };
    },
  },
];

export const ALIAS: FixCases = [
  {
    name: 'about an alias that cannot be replaced',
    isQuick: true,
    async cause(fixture) {
      const bucket = await fixture.createBucket();
      bucket.refuse = ({ file }) => (file === 'latest.snap' ? 'AccessDenied' : undefined);
      await fixture.startDaemon(bucketSettingsWith(bucket, { latest_alias: 'latest.snap' }));
      return { message: 'cannot update the alias', steps: { [GRANT_PERMISSIONS]: allowAll(bucket) } };
    },
  },
  {
    name: 'about an alias that a killed daemon has not updated',
    async cause(fixture) {
      const bucket = await fixture.createBucket();
      const host = await fixture.createHost(bucketSettingsWith(bucket, { latest_alias: 'latest.snap' }));
      const killed = host.spawnDaemon();
      bucket.refuse = async ({ file }) => {
        if (file !== 'latest.snap') return undefined;
        killed.signal('SIGKILL');
        await killed.ended;
        return 'ServiceUnavailable' as const;
      };
      await killed.ended;
      // The daemon's own retry would update the alias, so uploads fail until the alert has arrived.
      const hasAlerted = () => fixture.received('firing').some(({ topic }) => topic === 'alias');
      bucket.refuse = ({ action }) => (action === 'put' && !hasAlerted() ? 'AccessDenied' : undefined);
      await fixture.start(host);
      return { message: 'might be outdated' };
    },
  },
];

export const CANARY: FixCases = [
  {
    name: 'about a policy that does not allow the canary',
    async cause(fixture) {
      const { vault } = fixture.servers;
      await vault.write('sys/mounts/canaries', { type: 'kv', options: { version: '1' } });
      const policy = `${SNAPSHOT_POLICY}path "canaries/daemon*" { capabilities = ["read"] }`;
      const token = await createToken(vault, {}, policy, 'canary');
      await fixture.start(
        (await createHostWithDirectory(fixture, { token, canary: 'canaries/daemon' })).host,
      );
      const grant = () =>
        vault.write('sys/policies/acl/canary', {
          policy: policy.replace(/"read"] }$/, '"create", "update", "read"] }'),
        });
      return { message: 'snapshots have no canary', steps: { "add this to the token's policy": grant } };
    },
  },
];

export const PROTECTION: FixCases = [
  {
    name: 'about a lock that the service ignores',
    async cause(fixture) {
      const garage = await startGarage({ region: 'us-east-1' });
      onTestFinished(() => garage.stop());
      const bucket = await Bucket.create(garage);
      const host = await fixture.startDaemon(bucketSettingsWith(bucket, { s3_object_lock: '30d' }));
      return {
        message: 'not protected: s3_object_lock: this service has ignored the lock',
        steps: { 'remove the setting': () => host.configure(bucket.settings()) },
        changesConfiguration: true,
      };
    },
  },
];

export const RETENTION: FixCases = [
  {
    name: 'about a missing permission to delete',
    isQuick: true,
    async cause(fixture) {
      const { host, bucket } = await createHostWithBucket(fixture, { retain: 1 });
      await fixture.start(host);
      bucket.refuse = ({ action }) => (action === 'delete' ? 'AccessDenied' : undefined);
      await host.run('snapshot');
      return { message: 'cannot delete old snapshots', steps: { [GRANT_PERMISSIONS]: allowAll(bucket) } };
    },
  },
  {
    name: 'about a pause because of a wrong clock',
    async cause(fixture) {
      const { addr, correct } = await startWrongClockProxy(fixture.servers.vault, 2 * HOUR_MS);
      const { host } = await createHostWithDirectory(fixture, { addr, retain: 1 });
      await fixture.start(host);
      await host.run('snapshot');
      return { message: "ahead of Vault's clock", steps: { 'timedatectl set-ntp true': correct } };
    },
  },
];

export const VERIFICATION: FixCases = [
  {
    name: 'about snapshots that cannot be read',
    isQuick: true,
    async cause(fixture) {
      const { host, bucket } = await createHostWithBucket(fixture, { verify_schedule: '6h' });
      await fixture.start(host);
      bucket.refuse = ({ action, file }) =>
        action === 'get' && file.endsWith('.snap') ? 'AccessDenied' : undefined;
      await fixture.advance(6 * HOUR_MS);
      return { message: 'cannot verify stored snapshots', steps: { [GRANT_PERMISSIONS]: allowAll(bucket) } };
    },
  },
  {
    name: 'of a watcher about another encryption key',
    async cause(fixture) {
      const formerKey = await createEncryptionKey();
      const currentKey = await createEncryptionKey();
      const { host, bucket } = await createHostWithBucket(fixture, { encrypt: currentKey.recipient });
      await host.takeSnapshot();
      const watcher = await fixture.createHost({ ...bucket.settings(), identity: { file: formerKey.file } });
      await fixture.start(watcher, 'watcher');
      return {
        message: 'cannot verify stored snapshots',
        steps: {
          'add that key to "identity"': () => watcher.configure({ identity: { file: currentKey.file } }),
        },
        changesConfiguration: true,
      };
    },
  },
];

async function createEncryptionKey() {
  const file = join(await scratchDirectory(), 'key');
  const { stdout } = await runInProcess(['keygen', file]);
  return { file, recipient: /age1\w+/.exec(stdout)?.[0] };
}

export const CLEANUP: FixCases = [
  {
    name: 'about unfinished uploads that cannot be listed',
    isQuick: true,
    async cause(fixture) {
      const { host, bucket } = await createHostWithBucket(fixture);
      bucket.refuseListing = ({ of }) => (of === 'uploads' ? 'InvalidRequest' : undefined);
      await fixture.start(host);
      return {
        message: 'cannot remove temporary files',
        steps: { 'correct the settings': allowAll(bucket) },
      };
    },
  },
];

export const DRILL: FixCases = [
  {
    name: 'about a corrupt archive that a drill has found on another host',
    async cause(fixture) {
      const { host, directory } = await createHostWithDirectory(fixture, await drillSettings());
      const name = await host.takeSnapshot();
      // A running daemon could see the file while it is being written, and would then take a new snapshot.
      await directory.rot(name);
      await fixture.start(host);
      const drillHost = await fixture.createHost(
        { ...directory.settings(), ...(await drillSettings()) },
        undefined,
        'drill-1',
      );
      const drill = await drillHost.run('drill');
      expect(drill, `${name} ${JSON.stringify(drill)}`).toMatchObject({
        problems: [{ code: 'archive_corrupt' }],
      });
      return { message: name, failing: ['vault-snapshotd verify'], remaining: ['damaged'] };
    },
  },
  {
    name: 'about a scheduled drill without a server',
    async cause(fixture) {
      const server = join(await scratchDirectory(), 'vault');
      const { host } = await createHostWithDirectory(fixture, { drill: { server } });
      await fixture.start(host);
      await host.run('drill', '--scheduled');
      const correct = async () => host.configure(await drillSettings());
      return {
        message: 'restore drill failed',
        steps: { 'apply the fix in the log': correct },
      };
    },
  },
  {
    name: 'about a drill with the wrong unseal keys',
    async cause(fixture) {
      const { host } = await createHostWithDirectory(fixture, await drillSettings());
      await fixture.start(host);
      const wrongKey = await createSecretFile(Buffer.alloc(32, 1).toString('base64'));
      await host.run('drill', '--keys', wrongKey);
      return { message: 'restore drill failed', unsealKeys: fixture.servers.vault.keys };
    },
  },
];
