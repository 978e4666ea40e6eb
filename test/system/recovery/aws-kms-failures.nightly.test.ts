// Tests what recoveries say if AWS KMS hangs or lacks the key. Two instances of moto stand in for two AWS accounts.
// The tests run concurrently, because several of them wait for a timeout.

import { afterAll, expect } from 'vitest';
import { isInitialized } from '../../e2e/recovery/bootstrap/sidecar.ts';
import { isRestore, mountSecret, secretOf } from '../../support/fixtures/recovery-fixture.ts';
import { SEAL_STATUS } from '../../support/fixtures/vault-client-fixture.ts';
import { itConcurrent } from '../../support/helpers/test-end.ts';
import { type Exchange, passThrough } from '../../support/proxies/proxy.ts';
import { proxyForTest } from '../../support/proxies/proxy-for-test.ts';
import { Moto } from '../../support/servers/storage/moto.ts';
import { awsKmsStanza, startAwsKmsVault } from '../../support/servers/vault/aws-kms.ts';
import { removeVault } from '../../support/servers/vault/vault.ts';
import { prepareHost, prepareNewServer } from './aws-kms-host.ts';

const [moto, otherMoto] = await Promise.all([Moto.start(), Moto.start()]);
afterAll(() => Promise.all([moto.stop(), otherMoto.stop()]));
const keyId = await moto.createKmsKey();
const stanza = awsKmsStanza(moto.endpoint, keyId);
const otherStanza = awsKmsStanza(otherMoto.endpoint, await otherMoto.createKmsKey());
const source = await startAwsKmsVault(stanza);
afterAll(() => removeVault(source));
await mountSecret(source);
await source.write('app/secret', { value: 'kept' });

/** Takes a snapshot on a new host, whose isolated servers get this stanza. */
async function takeSnapshot(drillStanza = stanza) {
  const host = await prepareHost(source, drillStanza);
  await host.take();
  return host;
}

const respondWithJson = (exchange: Exchange, status: number, body: object) =>
  exchange.respond(status, { 'content-type': 'application/json' }, JSON.stringify(body));

itConcurrent('names the KMS if a drill times out because the KMS hangs', async () => {
  const hangingKms = await proxyForTest(moto.endpoint, async () => undefined);
  const host = await takeSnapshot(awsKmsStanza(hangingKms.address, keyId));
  expect((await host.run('drill')).problems).toMatchObject([
    { message: 'isolated server: does not respond', fix: expect.stringMatching(/^check that the KMS/) },
  ]);
});

itConcurrent('fails a drill whose KMS lacks the key, and points to "drill.seal_file"', async () => {
  const host = await takeSnapshot(otherStanza);
  const { problems } = await host.run('drill');
  expect(problems).toMatchObject([{ message: 'isolated server: its KMS cannot decrypt the snapshot' }]);
  expect(problems[0]?.fix).toContain('"drill.seal_file"');
  expect(problems[0]?.fix).not.toContain('data directory');
});

itConcurrent(
  "does not restore a snapshot that the server's KMS cannot decrypt, and continues once it can",
  async () => {
    let isDecryptAllowed = false;
    const kms = await proxyForTest(moto.endpoint, async (exchange) => {
      const body = Buffer.concat(await Array.fromAsync<Buffer>(exchange.incoming));
      // The ciphertexts of moto begin with the ID of their key.
      const usesSourceKey = Buffer.from(JSON.parse(String(body)).CiphertextBlob ?? '', 'base64').includes(
        keyId,
      );
      if (usesSourceKey && !isDecryptAllowed)
        await respondWithJson(exchange, 400, { __type: 'AccessDeniedException' });
      else await exchange.relay(await exchange.forward([body]));
    });
    const { destination } = await takeSnapshot();
    const { server, host } = await prepareNewServer(
      awsKmsStanza(kms.address, await moto.createKmsKey()),
      destination,
    );

    const failed = await host.run('bootstrap');
    expect(failed.code).toBe(1);
    expect(failed.stderr).toContain(
      'its KMS cannot decrypt the snapshot; the server does not have the snapshot yet',
    );
    expect(failed.stderr).toContain(
      "fix: check that the server can decrypt with the source cluster's KMS key",
    );

    isDecryptAllowed = true;
    const restored = await host.run('bootstrap');
    expect(restored, restored.stderr).toMatchObject({ code: 0, rows: [{ result: 'restored' }] });
    server.adopt(source);
    expect(await secretOf(server)).toBe('kept');
  },
);

itConcurrent('says that a dry run of a bootstrap has not checked the KMS key', async () => {
  const { server, host } = await prepareNewServer(otherStanza, (await takeSnapshot()).destination);
  expect(await host.run('bootstrap', '--dry-run')).toMatchObject({
    code: 0,
    summary: [expect.stringMatching(/^not checked: whether the server can use the source cluster's KMS key/)],
    rows: [{ result: 'would be restored if its KMS can decrypt it' }],
  });
  expect(await isInitialized(server)).toBe(false);
});

/** Bootstraps a server through a proxy. `intercept` gets each request that follows the upload. */
async function bootstrapThroughProxy(intercept: (exchange: Exchange) => Promise<void>) {
  const { destination } = await takeSnapshot();
  const { server } = await prepareNewServer(stanza, destination);
  let isUploaded = false;
  const proxy = await proxyForTest(server.address, (exchange) => {
    if (isUploaded) return intercept(exchange);
    isUploaded = isRestore(exchange);
    return passThrough(exchange);
  });
  const settings = { addr: proxy.address, local_storage: { path: destination }, recovery: {} };
  return await (await prepareHost(server, stanza, settings)).run('bootstrap');
}

const SEALED = { ...SEAL_STATUS, type: 'awskms', sealed: true };

itConcurrent(
  'does not blame the KMS key if the server stays sealed after its KMS has decrypted the snapshot',
  async () => {
    const { stderr } = await bootstrapThroughProxy((exchange) => respondWithJson(exchange, 200, SEALED));
    expect(stderr).toMatch(
      /stays sealed; the server might have the snapshot \S+\.snap \(restore_failed\)\nfix: check the server's log/,
    );
  },
);

itConcurrent('does not blame the KMS if the server stops responding after the restore', async () => {
  let hasCrashed = false;
  const { stderr } = await bootstrapThroughProxy(async (exchange) => {
    hasCrashed ||= exchange.path.endsWith('sys/health');
    if (hasCrashed) exchange.cut();
    else await respondWithJson(exchange, 200, SEALED);
  });
  expect(stderr).toContain('stopped responding');
  expect(stderr).not.toContain('KMS');
});

itConcurrent('refuses a server with another type of KMS before it initializes it', async () => {
  const { destination } = await takeSnapshot();
  const { server } = await prepareNewServer(stanza, destination);
  const proxy = await proxyForTest(server.address, (exchange) =>
    exchange.path.endsWith('sys/seal-status')
      ? respondWithJson(exchange, 200, { ...SEALED, type: 'gcpckms', initialized: false })
      : passThrough(exchange),
  );
  const settings = { addr: proxy.address, local_storage: { path: destination }, recovery: {} };
  const { code, stderr } = await (await prepareHost(server, stanza, settings)).run('bootstrap', '--dry-run');
  expect(stderr).toContain('its seal is gcpckms, but the snapshot needs awskms');
  expect(code).toBe(5);
});
