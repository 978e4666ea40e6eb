// These helpers create the hosts and settings that several cases begin with.

import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Bucket } from '../../support/catalog/bucket.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import type { Settings } from '../../support/fixtures/program-fixture.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { proxyForTest } from '../../support/proxies/proxy-for-test.ts';
import { serverBinary, TESTED_SERVER } from '../../support/servers/install/binaries.ts';
import { type AppRole, appRole } from '../../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';
import type { Fixture } from './fixture.ts';

/** Creates a host with the destination `local`. Its daemon is not running yet. */
export async function createHostWithDirectory(fixture: Fixture, settings: Settings = {}, vault?: VaultNode) {
  const directory = await SnapshotDirectory.create();
  return { directory, host: await fixture.createHost({ ...directory.settings(), ...settings }, vault) };
}

/** Creates a host with the destination `aws`. Its daemon is not running yet. */
export async function createHostWithBucket(fixture: Fixture, settings: Settings = {}, vault?: VaultNode) {
  const bucket = await fixture.createBucket();
  return { bucket, host: await fixture.createHost({ ...bucket.settings(), ...settings }, vault) };
}

/** Creates a host with the destinations `local` and `aws`. Its daemon is not running yet. */
export async function createHostWithDirectoryAndBucket(fixture: Fixture, settings: Settings = {}) {
  const bucket = await fixture.createBucket();
  return { bucket, ...(await createHostWithDirectory(fixture, { ...bucket.settings(), ...settings })) };
}

/** Returns the settings of the bucket, with these keys added to `aws_storage`. */
export function bucketSettingsWith(bucket: Bucket, keys: Settings): Settings {
  return { aws_storage: { ...Object(bucket.settings().aws_storage), ...keys } };
}

/** Returns a step that grants all permissions in the bucket. */
export function allowAll(bucket: Bucket): () => void {
  return () => {
    bucket.refuse = () => undefined;
    bucket.refuseListing = () => undefined;
  };
}

/** Returns the path of a new file that only its owner can read. */
export async function createSecretFile(content: string): Promise<string> {
  const path = join(await scratchDirectory(), 'secret');
  await writeFile(path, content, { mode: 0o600 });
  return path;
}

/**
 * Creates an AppRole and disables Vault's lockout after failed logins. A lockout ends by Vault's own clock,
 * which the test cannot advance.
 */
export async function createRoleWithoutLockout(vault: VaultNode): Promise<AppRole> {
  const role = await appRole(vault);
  await vault.write('sys/auth/approle/tune', { user_lockout_config: { lockout_disable: true } });
  return role;
}

/** Returns the settings for drills in an isolated server. Such drills need root. */
export async function drillSettings(): Promise<Settings> {
  return { drill: { server: await serverBinary(TESTED_SERVER) } };
}

/** Starts a proxy that makes Vault's clock seem this far behind, until `correct` is called. */
export async function startWrongClockProxy(vault: VaultNode, behindMs: number) {
  let skewMs = behindMs;
  const proxy = await proxyForTest(vault.address, async (exchange) => {
    const response = await exchange.forward();
    const date = new Date(Date.parse(String(response.headers.date)) - skewMs).toUTCString();
    await exchange.relay(response, response, { date });
  });
  const correct = () => {
    skewMs = 0;
  };
  return { addr: proxy.address, correct };
}
