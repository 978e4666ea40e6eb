// These cases cause the alerts about the contents of a destination, such as missing or damaged snapshots.
// fix-case.ts explains the fields of a case.

import { closeSync, openSync, rmSync } from 'node:fs';
import { cp, mkdir, rename, rm, truncate, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect } from 'vitest';
import { DAY_MS, HOUR_MS } from '../../../src/base/units.ts';
import { nameSnapshot } from '../../../src/core/snapshot/name.ts';
import { isCatalog, isRead } from '../../support/catalog/bucket.ts';
import { createEngine } from '../../support/catalog/engine.ts';
import { createSigningKey } from '../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import type { Settings } from '../../support/fixtures/program-fixture.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { until } from '../../support/helpers/wait.ts';
import { createToken } from '../../support/servers/vault/vault-data.ts';
import { emptyVaultForTest, vaultForTest } from '../../support/servers/vault/vault-for-test.ts';
import type { FixCases } from './fix-case.ts';
import type { Fixture } from './fixture.ts';
import {
  allowAll,
  bucketSettingsWith,
  createHostWithBucket,
  createHostWithDirectory,
  createHostWithDirectoryAndBucket,
  createSecretFile,
  drillSettings,
} from './setups.ts';

const ACCEPT_MISSING = 'vault-snapshotd accept missing';
const MAX_LISTED_SNAPSHOTS = 50_000;
const STATIC_NAME = 'vault.snap';
const INVESTIGATE = 'find out what happened to the disk';

/** Performs a step that changes nothing, such as an investigation. */
const doNothing = () => undefined;

const STILL_MISSING = 'still missing, but no longer expected';

export const MISSING: FixCases = [
  {
    name: 'about a snapshot that another destination has',
    isQuick: true,
    async cause(fixture) {
      const { host, directory } = await createHostWithDirectoryAndBucket(fixture);
      const names = await host.takeSnapshots(3);
      await fixture.start(host);
      await directory.delete(names[1]!);
      return { message: '1 snapshot is missing' };
    },
  },
  {
    name: 'about a snapshot that a lower "retain" no longer keeps',
    async cause(fixture) {
      const { host, directory } = await createHostWithDirectoryAndBucket(fixture);
      const names = await host.takeSnapshots(3);
      await host.configure(directory.settings({ retain: 1 }));
      await fixture.start(host);
      await directory.delete(names[1]!);
      return { message: '1 snapshot is missing' };
    },
  },
  {
    name: 'about snapshots of which another destination only has some',
    async cause(fixture) {
      const { host, directory } = await createHostWithDirectory(fixture);
      const [, onlyInDirectory = ''] = await host.takeSnapshots(2);
      await host.configure((await fixture.createBucket()).settings());
      const [alsoInBucket = ''] = await host.takeSnapshots(2);
      await fixture.start(host);
      await directory.delete(onlyInDirectory, alsoInBucket);
      return {
        message: '2 snapshots are missing',
        reason: STILL_MISSING,
        nextFix: { steps: { 'no other destination has a copy': doNothing } },
      };
    },
  },
  {
    name: 'about a snapshot that was deleted on purpose, in one of several clusters',
    isQuick: true,
    async cause(fixture) {
      const clusters = await scratchDirectory();
      const root = await scratchDirectory();
      const bankVault = await vaultForTest();
      await writeFile(join(clusters, 'shop.json'), '{}');
      const bank = JSON.stringify({ addr: bankVault.address, token: bankVault.rootToken });
      await writeFile(join(clusters, 'bank.json'), bank, { mode: 0o600 });
      const local_storage = { path: join(root, '{cluster}') };
      const host = await fixture.createHost({ clusters_dir: clusters, local_storage });
      await host.takeSnapshots(3);
      await fixture.start(host);
      const shop = new SnapshotDirectory(join(root, 'shop'));
      await shop.delete((await shop.snapshots())[1]!);
      return { message: '1 snapshot is missing', reason: STILL_MISSING };
    },
  },
  {
    name: 'about a snapshot that only a backup has',
    async cause(fixture) {
      const { host, directory } = await createHostWithDirectory(fixture);
      const names = await host.takeSnapshots(3);
      const backup = await scratchDirectory();
      await cp(directory.path, backup, { recursive: true });
      await fixture.start(host);
      await directory.delete(names[1]!);
      const restore = () => cp(backup, directory.path, { recursive: true, force: false });
      return {
        message: '1 snapshot is missing',
        steps: { 'a backup of this destination': restore },
        skips: [ACCEPT_MISSING],
      };
    },
  },
  {
    name: 'about the snapshots at a former location',
    async cause(fixture) {
      const { host, directory } = await createHostWithDirectory(fixture);
      await host.takeSnapshots(2);
      await fixture.start(host);
      const moved = await SnapshotDirectory.create();
      await host.configure(moved.settings());
      await fixture.reload();
      const copy = () => cp(directory.path, moved.path, { recursive: true, force: false });
      return {
        message: '2 snapshots are missing',
        steps: { [`${directory.path}: copy that directory`]: copy },
      };
    },
  },
  {
    name: 'about snapshots that a script has deleted',
    isQuick: true,
    async cause(fixture) {
      const { host, directory } = await createHostWithDirectory(fixture);
      const name = await host.takeSnapshot();
      const old = await directory.backdate(name, 31 * DAY_MS);
      await directory.backdate(name, 30 * DAY_MS);
      await host.takeSnapshot();
      await fixture.start(host);
      await directory.delete(old);
      const declareExpiry = () => host.configure(directory.settings({ expires_after: '30d' }));
      return {
        message: '1 snapshot is missing',
        reason: STILL_MISSING,
        steps: {
          'set "expires_after" for this destination to the age at which it does': declareExpiry,
        },
      };
    },
  },
];

export const DAMAGED: FixCases = [
  {
    name: 'about a snapshot that the scheduled verification has found, if another destination has a copy',
    isQuick: true,
    async cause(fixture) {
      const { host, directory } = await createHostWithDirectoryAndBucket(fixture, { verify_schedule: '6h' });
      const name = await host.takeSnapshot();
      await fixture.start(host);
      await directory.rot(name);
      await fixture.advance(6 * HOUR_MS);
      return { message: name, steps: { 'delete it': () => rm(join(directory.path, name)) } };
    },
  },
  {
    name: 'about a snapshot that the scheduled verification has found, if there is no other copy',
    async cause(fixture) {
      const { host, directory } = await createHostWithDirectory(fixture, { verify_schedule: '6h' });
      const name = await host.takeSnapshot();
      await fixture.start(host);
      await directory.rot(name);
      await fixture.advance(6 * HOUR_MS);
      const steps = { [INVESTIGATE]: doNothing, 'delete it': () => rm(join(directory.path, name)) };
      return { message: name, steps };
    },
  },
  {
    name: 'about several snapshots of which another destination only has some',
    async cause(fixture) {
      const { host, directory } = await createHostWithDirectory(fixture);
      const onlyInDirectory = await host.takeSnapshot();
      await host.configure((await fixture.createBucket()).settings());
      const [alsoInBucket = ''] = await host.takeSnapshots(2);
      const paths = [onlyInDirectory, alsoInBucket].map((name) => join(directory.path, name));
      for (const path of paths) await truncate(path, 1000);
      await fixture.start(host);
      return {
        message: '2 damaged snapshots',
        steps: { 'shows as damaged': () => Promise.all(paths.map((path) => rm(path))) },
        failing: ['vault-snapshotd list'],
      };
    },
  },
  {
    name: 'about a snapshot that cannot be marked as damaged',
    async cause(fixture) {
      const { host, directory } = await createHostWithDirectoryAndBucket(fixture, { verify_schedule: '6h' });
      const name = await host.takeSnapshot();
      await fixture.start(host);
      await directory.rot(name);
      // The daemon cannot store the damage marker, because a directory has taken its name.
      await mkdir(directory.recordPath(`${name}.damaged.json`));
      await fixture.advance(6 * HOUR_MS);
      return { message: name, steps: { 'delete this one': () => rm(join(directory.path, name)) } };
    },
  },
  {
    name: 'about a truncated snapshot with a static name',
    async cause(fixture) {
      const bucket = await startWithStaticName(fixture, {});
      await bucket.rewrite(STATIC_NAME, (bytes) => bytes.subarray(0, 1000));
      return { message: '1 damaged snapshot', steps: { [INVESTIGATE]: doNothing } };
    },
  },
  {
    name: 'about a changed byte in a snapshot with a static name',
    async cause(fixture) {
      const bucket = await startWithStaticName(fixture, { verify_schedule: '6h' });
      await bucket.rewrite(STATIC_NAME, (bytes) => bytes.with(1000, bytes[1000]! ^ 0xff));
      await fixture.advance(6 * HOUR_MS);
      return { message: STATIC_NAME };
    },
  },
  {
    name: 'of a watcher, if another destination has a copy',
    async cause(fixture) {
      const { host, directory, bucket } = await createHostWithDirectoryAndBucket(fixture);
      const name = await host.takeSnapshot();
      await directory.flipByte(name);
      await fixture.start(
        await fixture.createHost({ ...directory.settings(), ...bucket.settings() }),
        'watcher',
      );
      return { message: name, host, steps: { 'delete it': () => rm(join(directory.path, name)) } };
    },
  },
  {
    name: 'of a watcher, if there is no other copy',
    async cause(fixture) {
      const { host, directory } = await createHostWithDirectory(fixture);
      const [, name = ''] = await host.takeSnapshots(2);
      await directory.flipByte(name);
      await fixture.start(await fixture.createHost(directory.settings()), 'watcher');
      return { message: name, host, steps: { 'delete it': () => rm(join(directory.path, name)) } };
    },
  },
];

/** Starts a daemon that stores each snapshot as `STATIC_NAME` in a new bucket, and returns that bucket. */
async function startWithStaticName(fixture: Fixture, settings: Settings) {
  const bucket = await fixture.createBucket();
  await fixture.startDaemon({
    ...bucketSettingsWith(bucket, { s3_static_snapshot_name: 'vault' }),
    ...settings,
  });
  return bucket;
}

export const DRILL_RECORDS: FixCases = [
  {
    name: 'about the record of a drill that was deleted on purpose',
    async cause(fixture) {
      const { host, directory } = await createHostWithDirectory(fixture, await drillSettings());
      await host.takeSnapshot();
      expect(await host.run('drill')).toMatchObject({ code: 0 });
      await fixture.start(host);
      await directory.deleteRecords(/^drill-/);
      return { message: '1 restore drill record is missing', steps: { 'find out who can write': doNothing } };
    },
  },
  {
    name: 'about the record of a drill that a script has deleted',
    async cause(fixture) {
      const { host, directory } = await createHostWithDirectory(fixture, {
        ...(await drillSettings()),
        retain: 1,
      });
      await host.takeSnapshot();
      expect(await host.run('drill')).toMatchObject({ code: 0 });
      await fixture.advance(2 * DAY_MS);
      await fixture.start(host);
      await directory.deleteRecords(/^drill-/);
      return {
        message: '1 restore drill record is missing',
        steps: { 'find out who can write': doNothing },
        guideSteps: {
          '`expires_after`': () => host.configure(directory.settings({ expires_after: '1d' })),
          'systemctl reload vault-snapshotd': () => fixture.reload(),
        },
        skips: [ACCEPT_MISSING],
      };
    },
  },
];

export const UNREADABLE: FixCases = [
  {
    name: 'about a missing permission to read',
    isQuick: true,
    async cause(fixture) {
      const { host, bucket } = await createHostWithBucket(fixture);
      bucket.refuse = (request) => (isRead(request) ? 'AccessDenied' : undefined);
      await fixture.start(host);
      return {
        message: 'cannot read the catalog and the manifests',
        steps: { 'give the daemon the permission s3:GetObject': allowAll(bucket) },
      };
    },
  },
  {
    name: 'about a catalog that is lost',
    async cause(fixture) {
      const { host, directory } = await createHostWithDirectory(fixture);
      await host.takeSnapshot();
      for (const file of await directory.records(/^catalog-/)) await directory.writeRecord(file, {});
      await host.loseState();
      await fixture.start(host);
      return { message: 'cannot use the catalog', steps: { 'if "public_key"': doNothing } };
    },
  },
  {
    name: 'about a catalog in an archive tier',
    async cause(fixture) {
      const { host, bucket } = await createHostWithBucket(fixture);
      await host.takeSnapshot();
      await host.loseState();
      bucket.refuse = ({ action, file }) =>
        action === 'get' && isCatalog(file) ? 'InvalidObjectState' : undefined;
      await fixture.start(host);
      return {
        message: 'cannot use the catalog',
        steps: { 'aws s3api restore-object': allowAll(bucket) },
      };
    },
  },
  {
    name: 'about a manifest in an archive tier',
    async cause(fixture) {
      const { host, bucket } = await createHostWithBucket(fixture);
      const name = await host.takeSnapshot();
      await bucket.deleteCatalogs();
      await host.loseState();
      bucket.refuse = ({ action, file }) =>
        action === 'get' && file === `manifests/${name}.json` ? 'InvalidObjectState' : undefined;
      await fixture.start(host);
      return {
        message: '1 unreadable snapshot',
        steps: { 'restore those from the archive tier': allowAll(bucket) },
      };
    },
  },
];

export const SUSPICIOUS: FixCases = [
  {
    name: 'about a snapshot with an invalid manifest',
    isQuick: true,
    async cause(fixture) {
      const { host, directory } = await createHostWithDirectory(fixture);
      const name = await directory.backdate(await host.takeSnapshot(), HOUR_MS);
      await directory.writeRecord(`${name}.json`, {});
      await fixture.start(host);
      return { message: name, steps: { 'move or delete it': () => directory.delete(name) } };
    },
  },
  {
    name: 'about a snapshot of another cluster',
    async cause(fixture) {
      const { host, directory } = await createHostWithDirectory(fixture);
      const name = await directory.backdate(await host.takeSnapshot(), HOUR_MS);
      const manifest = await directory.readRecord(`${name}.json`);
      await directory.writeRecord(`${name}.json`, { ...manifest, cluster_id: crypto.randomUUID() });
      await fixture.start(host);
      return {
        message: 'belongs to another cluster',
        steps: { 'move its snapshots': () => moveAway(directory, name) },
      };
    },
  },
  {
    name: 'about the snapshots of a cluster that was replaced',
    async cause(fixture) {
      const { host, directory } = await createHostWithDirectory(fixture, {}, await vaultForTest());
      const names = await host.takeSnapshots(2);
      const { vault } = fixture.servers;
      const { cluster_id: id } = (await vault.request('GET', 'sys/seal-status')).json;
      await host.configure({ addr: vault.address, token: vault.rootToken, cluster: { id } });
      await fixture.start(host);
      const moveAll = () => Promise.all(names.map((name) => moveAway(directory, name)));
      return {
        message: '2 suspicious snapshots',
        steps: { 'move its snapshots': moveAll },
      };
    },
  },
];

/** Moves a snapshot and its manifest out of the destination. */
async function moveAway(directory: SnapshotDirectory, name: string): Promise<void> {
  const elsewhere = await scratchDirectory();
  await rename(join(directory.path, name), join(elsewhere, name));
  await rename(directory.recordPath(`${name}.json`), join(elsewhere, `${name}.json`));
}

export const UNSIGNED: FixCases = [
  {
    name: 'about snapshots from before there was a signing key',
    isQuick: true,
    async cause(fixture) {
      const { host } = await createHostWithDirectory(fixture);
      await host.takeSnapshot();
      await host.configure({ signing_key: await createSigningKey() });
      await fixture.start(host);
      return { message: '1 unsigned snapshot', skips: ['vault-snapshotd check'] };
    },
  },
  {
    name: 'about a snapshot that an attacker has added',
    async cause(fixture) {
      const { host, directory } = await createHostWithDirectory(fixture, {
        signing_key: await createSigningKey(),
      });
      const name = await directory.backdate(await host.takeSnapshot(), HOUR_MS);
      await fixture.start(host);
      return {
        message: '1 unsigned snapshot',
        steps: { 'move the others away': () => moveAway(directory, name) },
        skips: ['vault-snapshotd verify'],
      };
    },
  },
];

export const TOO_MANY_FILES: FixCases = [
  {
    name: 'about more files than the daemon lists',
    async cause(fixture) {
      const { host, directory } = await createHostWithDirectory(fixture);
      await host.takeSnapshot();
      const paths = Array.from({ length: MAX_LISTED_SNAPSHOTS }, (_, index) =>
        join(directory.path, nameSnapshot(new Date(Date.UTC(2020, 0, 1) + index * 1000))),
      );
      for (const path of paths) closeSync(openSync(path, 'w'));
      await fixture.start(host);
      // The listing continues in the background if it takes long.
      await until('the listing', async () => {
        await fixture.advance();
        return (await fixture.problems()).length > 0;
      });
      const remove = () => {
        for (const path of paths) rmSync(path);
      };
      return {
        message: 'too many files',
        steps: { 'delete old snapshots there': remove },
        skips: [ACCEPT_MISSING],
      };
    },
  },
];

export const MASS_DELETION: FixCases = [
  {
    name: 'about the secrets of two engines',
    isQuick: true,
    async cause(fixture) {
      const vault = await vaultForTest();
      const engines = [await createEngine(vault), await createEngine(vault)];
      const { host } = await createHostWithDirectory(fixture, {}, vault);
      await fixture.start(host);
      for (const engine of engines) await engine.deleteSecrets();
      await host.run('snapshot');
      return { message: 'lost 24 of 24 secrets', unsealKeys: vault.keys };
    },
  },
  {
    name: 'about an engine whose path the daemon cannot read',
    async cause(fixture) {
      const vault = await vaultForTest();
      const engine = await createEngine(vault);
      const { host } = await createHostWithDirectory(fixture, { token: await createToken(vault) }, vault);
      await fixture.start(host);
      await engine.deleteSecrets();
      await host.run('snapshot');
      host.variables = { ...host.variables, VAULT_TOKEN: vault.rootToken };
      return { message: 'lost 24 of 24', unsealKeys: vault.keys, placeholders: { PATH: engine.path } };
    },
  },
];

export const CLONE: FixCases = [
  {
    name: 'about a staging clone',
    async cause(fixture) {
      const production = await vaultForTest({ nodeId: 'vault-0' });
      const staging = await emptyVaultForTest({ nodeId: 'staging-0' });
      staging.adopt(production);
      const { host, directory } = await createHostWithDirectory(fixture, {}, production);
      const original = join(directory.path, await host.takeSnapshot());
      const stagingHost = await fixture.createHost(directory.settings(), staging, 'staging');
      const keys = await createSecretFile(production.keys.join('\n'));
      expect(await stagingHost.run('bootstrap', '--snapshot', original, '--keys', keys)).toMatchObject({
        code: 0,
      });
      for (let turn = 0; turn < 2; turn++) {
        await stagingHost.takeSnapshot();
        await host.takeSnapshot();
      }
      await fixture.start(host);
      return {
        message: 'a clone might store snapshots here',
        steps: { 'stop the clone': doNothing },
      };
    },
  },
];
