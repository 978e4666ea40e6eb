// Follows the guide for each cloud on a booted Debian, against the cloud's emulator. The test only supplies the
// endpoint and answers the questions. The commands that create buckets and identities cannot run here.

import { generateKeyPairSync } from 'node:crypto';
import { generateBlobSASQueryParameters, StorageSharedKeyCredential } from '@azure/storage-blob';
import { afterAll, beforeAll, beforeEach, expect, it } from 'vitest';
import { WebReceiver } from '../../support/fakes/web-receiver.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { blocksOf, missingLines } from '../../support/repository/docs-blocks.ts';
import { readRepositoryFile } from '../../support/repository/root.ts';
import { AZURITE_ACCOUNT, AZURITE_KEY, startAzurite } from '../../support/servers/storage/azurite.ts';
import { createGcsBucket, startFakeGcs } from '../../support/servers/storage/fake-gcs.ts';
import { startMinio } from '../../support/servers/storage/minio.ts';
import { makeBucket } from '../../support/servers/storage/s3-server.ts';
import { GuideHost } from './guide-host.ts';
import { usesSsh, Workstation } from './workstation.ts';

const BUCKET = 'acme-vault-snapshots';
const DIRECTORY = '/etc/vault-snapshotd';

interface Emulator {
  /** The argument of `init` that selects the emulator. */
  readonly endpoint: string;
  /** The answers to the questions of `init`, after the webhook. */
  readonly answers: readonly string[];
  /** The daemon's secret, which no other user may be able to read. */
  readonly secret: string;
}

let host: GuideHost;
let workstation: Workstation;

beforeAll(async () => {
  host = await GuideHost.boot();
  workstation = new Workstation(host.system);
  await workstation.addThreeNodes();
});

afterAll(() => host?.end());

beforeEach(async () => {
  await host.reset();
  await host.must('install -D -m 0644 /etc/vault.d/ca.pem /etc/ssl/vault-ca.pem');
});

it.each([
  ['docs/aws.md', prepareS3],
  ['docs/s3-compatible.md', prepareS3],
  ['docs/google-cloud.md', prepareGcs],
  ['docs/azure.md', prepareAzure],
])('leads to a signed snapshot and an alert: %s', async (path, prepare) => {
  const page = readRepositoryFile(path);
  const { endpoint, answers, secret } = await prepare(page);
  const webhook = await WebReceiver.start();
  const input = [webhook.address, ...answers].join('\n');

  for (const block of blocksOf(page).filter(({ notRun }) => notRun === undefined)) {
    if (usesSsh(block.commands)) {
      expect(await workstation.paste(block.commands)).not.toContain(secret);
      continue;
    }
    const commands = block.commands
      .replace(/ --ask \S+/, ` ${endpoint}$& <<'END'\n${input}\nEND`)
      .replace(/^sudo \S+create-role.sh/m, 'echo "$VAULT_TOKEN" | $&');
    const { code, stdout, stderr } = await host.type({ ...block, commands });
    expect(code, `${path}:${block.line}\n${stdout}${stderr}`).toBe(0);
    expect(missingLines(block.shown, stdout), `${path}:${block.line}\n${stdout}`).toEqual([]);
    expect(stdout + stderr).not.toContain(secret);
  }

  await workstation.expectCopies();
  expect(webhook.received.map(({ body }) => body)).toEqual([expect.stringContaining('test alert')]);
  expect(await host.must('vault-snapshotd status')).toContain(': all good: ');
  // With a public key, only a snapshot with a valid signature is listed as verified.
  expect(await host.must('vault-snapshotd check')).toMatch(/^signatures +ok +the signing key matches/m);
  expect(await host.must('vault-snapshotd list')).toMatch(/\.snap +verified /);
  const file = (await host.must(`grep -rlF -- '${secret}' ${DIRECTORY}`)).trim();
  expect(await host.must(`stat -c '%U:%G %a' ${file}`)).toBe('root:vault-snapshotd 640\n');
});

async function prepareS3(): Promise<Emulator> {
  const minio = await startMinio();
  onTestFinished(() => minio.stop());
  await makeBucket(minio, BUCKET, { hasLocks: true });
  const { endpoint, accessKeyId, secretAccessKey } = minio;
  return {
    endpoint: `s3_endpoint=${endpoint}`,
    answers: [accessKeyId, secretAccessKey],
    secret: secretAccessKey,
  };
}

/** The emulator needs no login, so the key is only stored and copied. */
async function prepareGcs(): Promise<Emulator> {
  const server = await startFakeGcs();
  onTestFinished(() => server.stop());
  await createGcsBucket(server.endpoint, BUCKET, {});
  const { privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });
  const pem = privateKey.export({ type: 'pkcs8', format: 'pem' }).toString();
  const key = { type: 'service_account', client_email: 'vault-snapshotd@acme.example', private_key: pem };
  await installCommand('gcloud', scriptThatPrints(JSON.stringify(key)));
  return { endpoint: `endpoint=${server.endpoint}`, answers: [], secret: pem.split('\n')[2]! };
}

/** Azurite enforces the access policy, which has the permissions from the guide. */
async function prepareAzure(page: string): Promise<Emulator> {
  const azurite = await startAzurite();
  onTestFinished(() => azurite.stop());
  const [containerName, identifier] = ['snapshots', 'vault-snapshotd'];
  const [, permissions = '', expiry = ''] = /--permissions (\w+) --expiry (\S+)/.exec(page) ?? [];
  const { containerClient } = await azurite.service.createContainer(containerName);
  const accessPolicy = { permissions, startsOn: new Date(0), expiresOn: new Date(expiry) };
  await containerClient.setAccessPolicy(undefined, [{ id: identifier, accessPolicy }]);
  const accountKey = new StorageSharedKeyCredential(AZURITE_ACCOUNT, AZURITE_KEY);
  const secret = generateBlobSASQueryParameters({ containerName, identifier }, accountKey).toString();
  await installCommand('az', scriptThatPrints(secret));
  return { endpoint: `endpoint=${azurite.endpoint}`, answers: [], secret };
}

function scriptThatPrints(text: string): string {
  return `#!/bin/sh\ncat <<'END'\n${text}\nEND\n`;
}

async function installCommand(name: string, script: string): Promise<void> {
  await host.write(`/usr/bin/${name}`, script);
  await host.must(`chmod +x /usr/bin/${name}`);
}
