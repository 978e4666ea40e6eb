// These cases cause the alerts about one node: its Vault, its credentials, its clock and its configuration.
// fix-case.ts explains the fields of a case.

import { rename, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../src/base/units.ts';
import { load } from '../../../src/configuration/load.ts';
import { DRIVERS } from '../../../src/drivers/drivers.ts';
import { createSigningKey } from '../../support/catalog/program-host.ts';
import { FakeInfisical, infisicalReference, toEnvFile } from '../../support/fakes/fake-infisical.ts';
import { closeConnection, respondWith } from '../../support/fakes/web-receiver.ts';
import { Authority } from '../../support/helpers/certificates.ts';
import { freePorts } from '../../support/helpers/ports.ts';
import { scratchDirectory, smallDisk } from '../../support/helpers/scratch.ts';
import { readRepositoryFile } from '../../support/repository/root.ts';
import { appRole, createToken } from '../../support/servers/vault/vault-data.ts';
import { vaultForTest } from '../../support/servers/vault/vault-for-test.ts';
import type { FixCases } from './fix-case.ts';
import type { Fixture } from './fixture.ts';
import {
  bucketSettingsWith,
  createHostWithBucket,
  createHostWithDirectory,
  createRoleWithoutLockout,
  createSecretFile,
  startWrongClockProxy,
} from './setups.ts';

export const VAULT: FixCases = [
  {
    name: 'about a sealed Vault',
    isQuick: true,
    async cause(fixture) {
      const vault = await vaultForTest();
      await fixture.start((await createHostWithDirectory(fixture, {}, vault)).host);
      await vault.seal();
      return { message: 'sealed', steps: { 'unseal Vault': () => vault.unseal() } };
    },
  },
  {
    name: 'about a wrong "addr"',
    async cause(fixture) {
      const [port] = await freePorts('127.0.0.1', 1);
      const { host } = await createHostWithDirectory(fixture, { addr: `http://127.0.0.1:${port}` });
      await fixture.start(host);
      const correct = () => host.configure({ addr: fixture.servers.vault.address });
      return {
        message: 'connection refused',
        steps: { '"addr" points to it': correct },
        changesConfiguration: true,
      };
    },
  },
  {
    name: 'about a certificate from an unknown CA',
    async cause(fixture) {
      const authority = await Authority.create(await scratchDirectory());
      const certificate = await authority.issue('vault', { usage: 'server', names: ['IP:127.0.0.1'] });
      const vault = await vaultForTest({ tls: { ...certificate, caFile: authority.caFile } });
      const { host } = await createHostWithDirectory(fixture, {}, vault);
      await fixture.start(host);
      const trust = () => host.configure({ tls: { ca_cert: authority.caFile } });
      return { message: 'unknown CA', steps: { 'set "tls.ca_cert"': trust }, changesConfiguration: true };
    },
  },
];

/**
 * Creates the host of a standby whose leader has taken a snapshot. The standby's daemon is not running yet.
 */
async function createStandbyHost(fixture: Fixture) {
  const cluster = await fixture.servers.cluster();
  const leader = await cluster.leader();
  const [standby] = await cluster.followers();
  const { host: leaderHost, bucket } = await createHostWithBucket(fixture, {}, leader);
  await leaderHost.takeSnapshot();
  return {
    leader,
    leaderHost,
    bucket,
    host: await fixture.createHost(bucket.settings(), standby, 'vault-2'),
  };
}

/** Starts the daemon of a standby that keeps everything, and lowers `retain` on the leader. */
async function lowerRetainOnLeader(fixture: Fixture) {
  const { leaderHost, host } = await createStandbyHost(fixture);
  await fixture.start(host);
  await leaderHost.configure({ retain: 1 });
  await leaderHost.takeSnapshot();
  return { leaderHost, host, message: 'vault-1 keeps last 1, but vault-2 keeps everything' };
}

export const LOWER_RETAIN: FixCases = [
  {
    name: 'about a lower "retain" that has not reached a standby',
    async cause(fixture) {
      const { host, message } = await lowerRetainOnLeader(fixture);
      const steps = { 'set the same "retain"': () => host.configure({ retain: 1 }) };
      return { message, steps, skips: ['vault-snapshotd snapshot'] };
    },
  },
  {
    name: 'about a typo in "retain" on the leader',
    async cause(fixture) {
      const { leaderHost, message } = await lowerRetainOnLeader(fixture);
      const steps = {
        'set the same "retain"': () => leaderHost.configure({ retain: 0 }),
        'vault-snapshotd snapshot': () => leaderHost.run('snapshot'),
      };
      return { message, steps };
    },
  },
];

export const STAND_IN: FixCases = [
  {
    name: "about a standby that stands in for the leader's daemon",
    async cause(fixture) {
      const { host, leaderHost } = await createStandbyHost(fixture);
      await fixture.start(host);
      await fixture.advance(15 * HOUR_MS);
      const takeSnapshot = async () => {
        await leaderHost.run('snapshot');
        // The standby lists the bucket every five minutes.
        await fixture.advance(5 * MINUTE_MS);
      };
      return {
        message: 'so vault-2 stands in',
        host: leaderHost,
        failing: ['vault-snapshotd status'],
        steps: {
          'start its daemon': async () => {
            leaderHost.startDaemon();
            await leaderHost.untilStatus('that the daemon is running', () => true);
          },
          'vault-snapshotd snapshot': takeSnapshot,
        },
      };
    },
  },
];

export const ACCESS: FixCases = [
  {
    name: "about a standby's revoked credentials",
    async cause(fixture) {
      const { host, bucket } = await createStandbyHost(fixture);
      bucket.refuseListing = ({ accessKeyId }) =>
        accessKeyId === 'revoked' ? 'InvalidAccessKeyId' : undefined;
      await host.configure(bucketSettingsWith(bucket, { access_key_id: 'revoked' }));
      await fixture.start(host);
      return {
        message: 'cannot store snapshots if it becomes the leader',
        steps: { "check this destination's credentials": () => host.configure(bucket.settings()) },
        changesConfiguration: true,
      };
    },
  },
  {
    name: "about a standby's credentials that can only write",
    async cause(fixture) {
      const { host, bucket } = await createStandbyHost(fixture);
      bucket.refuseListing = () => 'AccessDenied';
      await fixture.start(host);
      const declare = () => host.configure(bucketSettingsWith(bucket, { write_only: true }));
      return {
        message: 'AccessDenied',
        steps: { 'set "write_only": true': declare },
        changesConfiguration: true,
      };
    },
  },
  {
    name: "about a standby's signing key that is gone",
    async cause(fixture) {
      const { host } = await createStandbyHost(fixture);
      const signing_key = await createSigningKey();
      await host.configure({ signing_key, ...(await fixture.createBucket()).settings() });
      await fixture.start(host);
      await rename(signing_key.file, `${signing_key.file}.moved`);
      return {
        message: 'cannot sign or encrypt snapshots if it becomes the leader',
        steps: { exists: () => rename(`${signing_key.file}.moved`, signing_key.file) },
      };
    },
  },
];

export const TOKEN: FixCases = [
  {
    name: 'about a token that cannot be renewed',
    isQuick: true,
    async cause(fixture) {
      const { vault } = fixture.servers;
      const token = await createToken(vault, { ttl: '1h', renewable: false });
      const { host } = await createHostWithDirectory(fixture, { token });
      await fixture.start(host);
      const replace = async () => host.configure({ token: await createToken(vault) });
      return { message: 'cannot be renewed', steps: { 'replace it': replace }, changesConfiguration: true };
    },
  },
  {
    name: 'about a token file that is gone',
    async cause(fixture) {
      const token_path = await createSecretFile(await createToken(fixture.servers.vault));
      await fixture.start((await createHostWithDirectory(fixture, { token: undefined, token_path })).host);
      await rename(token_path, `${token_path}.moved`);
      return {
        message: 'Vault token on vault-1',
        steps: { exists: () => rename(`${token_path}.moved`, token_path) },
      };
    },
  },
  {
    name: 'about a standby that cannot log in',
    async cause(fixture) {
      const { host, leader } = await createStandbyHost(fixture);
      const { roleId, secretId } = await createRoleWithoutLockout(leader);
      const file = await createSecretFile(crypto.randomUUID());
      await host.configure({ token: undefined, role_id: roleId, secret_id: { file } });
      await fixture.start(host);
      return {
        message: 'cannot log in to Vault',
        steps: { 'check the credentials': () => writeFile(file, secretId) },
      };
    },
  },
];

export const SECRET_ID: FixCases = [
  {
    name: 'about a destroyed secret ID whose token still works',
    isQuick: true,
    async cause(fixture) {
      const { vault } = fixture.servers;
      const policy = readRepositoryFile('docs/policy.hcl');
      const { roleId, secretId } = await appRole(vault, { role: 'vault-snapshotd', policy });
      const file = await createSecretFile(secretId);
      const login = { token: undefined, role_id: roleId, secret_id: { file } };
      await fixture.start((await createHostWithDirectory(fixture, login)).host);
      await fixture.advance(MINUTE_MS);
      const path = 'auth/approle/role/vault-snapshotd/secret-id';
      await vault.write(`${path}/destroy`, { secret_id: secretId });
      const replace = async () => writeFile(file, Object((await vault.write(path)).data).secret_id);
      return {
        message: 'secret_id on vault-1 has expired, is used up or was destroyed',
        steps: { 'create a new secret_id': replace },
      };
    },
  },
];

export const CLIENT_CERTIFICATE: FixCases = [
  {
    name: 'about a client certificate that expires soon',
    async cause(fixture) {
      const authority = await Authority.create(await scratchDirectory());
      const { caFile } = authority;
      const server = await authority.issue('vault', { usage: 'server', names: ['IP:127.0.0.1'] });
      const client = await authority.issue('test', { usage: 'client' });
      const vault = await vaultForTest({ tls: { ...server, caFile, clientCaFile: caFile, client } });
      const issue = (daysLeft: number) =>
        authority.issue('daemon', {
          usage: 'client',
          notBefore: new Date(Date.now() - 90 * DAY_MS),
          notAfter: new Date(Date.now() + daysLeft * DAY_MS),
        });
      const { certFile, keyFile } = await issue(3);
      const tls = { ca_cert: caFile, client_cert: certFile, client_key: keyFile };
      await fixture.start((await createHostWithDirectory(fixture, { tls }, vault)).host);
      return { message: 'client certificate on vault-1 expires at', steps: { renew: () => issue(20) } };
    },
  },
];

export const CLOCK: FixCases = [
  {
    name: 'about a wrong clock',
    isQuick: true,
    async cause(fixture) {
      const { addr, correct } = await startWrongClockProxy(fixture.servers.vault, 10 * MINUTE_MS);
      await fixture.start((await createHostWithDirectory(fixture, { addr })).host);
      return { message: 'clock skew', steps: { 'correct the wrong clock': correct } };
    },
  },
];

export const CONFIGURATION: FixCases = [
  {
    name: 'about a rejected reload',
    isQuick: true,
    async cause(fixture) {
      const { host } = await createHostWithDirectory(fixture);
      await fixture.start(host);
      await host.configure({ retain: 'many' });
      await fixture.reload();
      return {
        message: 'new configuration rejected',
        steps: { correct: () => host.configure({ retain: 5 }) },
      };
    },
  },
  {
    name: 'about an invalid "frequency" at the start',
    async cause(fixture) {
      const { host } = await createHostWithDirectory(fixture, { frequency: 'daily' });
      await fixture.start(host);
      return { message: 'frequency', steps: { 'correct it': () => host.configure({ frequency: '24h' }) } };
    },
  },
  {
    name: 'about one invalid cluster of several',
    async cause(fixture) {
      const clusters = await scratchDirectory();
      const bankVault = await vaultForTest();
      const bank = { addr: bankVault.address, token: bankVault.rootToken };
      const writeCluster = (name: string, settings: object) =>
        writeFile(join(clusters, `${name}.json`), JSON.stringify(settings), { mode: 0o600 });
      await writeCluster('shop', {});
      await writeCluster('bank', { ...bank, retain: 'many' });
      const local_storage = { path: join(await scratchDirectory(), '{cluster}') };
      await fixture.startDaemon({ clusters_dir: clusters, local_storage });
      return {
        message: 'no snapshots because of an invalid configuration',
        steps: { correct: () => writeCluster('bank', bank) },
      };
    },
  },
];

export const LISTEN: FixCases = [
  {
    name: 'about a port that is in use',
    isQuick: true,
    async cause(fixture) {
      const { host } = await createHostWithDirectory(fixture, {
        listen: { address: new URL(fixture.webhook.address).host },
      });
      await fixture.start(host);
      const [port] = await freePorts('127.0.0.1', 1);
      return {
        message: 'cannot serve status and metrics',
        steps: { 'change "listen"': () => host.configure({ listen: { address: `127.0.0.1:${port}` } }) },
        changesConfiguration: true,
      };
    },
  },
];

export const DAEMON: FixCases = [
  {
    name: 'about a daemon that has exited, and that nothing restarts',
    async cause(fixture) {
      const { host } = await createHostWithDirectory(fixture, {
        notify: { webhook: fixture.webhook.address },
      });
      const daemon = host.startDaemon();
      await daemon.line(/run done/);
      await rm(host.stateDirectory, { recursive: true, maxRetries: 10 });
      await daemon.ended;
      return { message: 'no more snapshots', steps: { 'start the daemon again': () => fixture.start(host) } };
    },
  },
];

export const NOTIFY: FixCases = [
  {
    name: 'about a webhook that has refused an alert, even if that alert is over',
    isQuick: true,
    async cause(fixture) {
      const { addr, correct } = await startWrongClockProxy(fixture.servers.vault, 10 * MINUTE_MS);
      fixture.webhook.replies = [respondWith(403)];
      await fixture.start((await createHostWithDirectory(fixture, { addr })).host);
      while (fixture.webhook.received.length === 0) await fixture.advance();
      correct();
      const repair = () => {
        fixture.webhook.replies = [respondWith(200)];
      };
      return {
        message: 'cannot deliver alerts',
        steps: { 'check the URL, the credentials': repair },
      };
    },
  },
];

/** Starts a daemon whose Vault token is in a secret store, and returns that store. */
async function startWithSecretStore(fixture: Fixture) {
  const store = await FakeInfisical.start({ 'prod/TOKEN': fixture.servers.vault.rootToken });
  const { host } = await createHostWithDirectory(fixture, { token: infisicalReference('TOKEN') });
  await writeFile(join(host.directory, 'snapshot.env'), toEnvFile(store.env), { mode: 0o600 });
  // All configurations in a process share their cached secrets.
  const { clusters } = await load({ path: host.config, env: {}, kinds: DRIVERS, clock: host.clock });
  fixture.cachedSecrets = clusters.flatMap(({ cachedSecrets }) => cachedSecrets);
  await fixture.start(host);
  return store;
}

export const SECRET_STORE: FixCases = [
  {
    name: 'about a secret store that is unreachable',
    isQuick: true,
    async cause(fixture) {
      const store = await startWithSecretStore(fixture);
      store.fault = closeConnection;
      const repair = () => {
        store.fault = undefined;
      };
      return {
        message: 'secret store unreachable',
        steps: { check: repair },
      };
    },
  },
  {
    name: 'about a missing permission in a secret store',
    async cause(fixture) {
      const store = await startWithSecretStore(fixture);
      store.forbidden.add('prod/TOKEN');
      return {
        message: 'cannot read a secret',
        steps: { 'add the machine identity to the project': () => store.forbidden.clear() },
      };
    },
  },
];

export const DISK_SPACE: FixCases = [
  {
    name: 'about a disk that is almost full',
    async cause(fixture) {
      const disk = await smallDisk(10_000_000);
      await fixture.startDaemon({ local_storage: { path: disk }, retain: 3 });
      const ballast = join(disk, 'ballast');
      await writeFile(ballast, Buffer.alloc(9_000_000));
      return {
        message: 'vault-1 is running out of disk space',
        steps: { 'free up space': () => writeFile(ballast, '') },
        skips: ['vault-snapshotd prune'],
      };
    },
  },
];
