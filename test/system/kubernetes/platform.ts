import { join } from 'node:path';
import type { ServerChild } from '../../support/helpers/child.ts';
import { sendRequest } from '../../support/helpers/send-request.ts';
import { until } from '../../support/helpers/wait.ts';
import { Kubernetes } from '../../support/servers/hosts/kubernetes.ts';
import { MINIO, OPENBAO, serverBinary } from '../../support/servers/install/binaries.ts';
import { makeBucket, type S3Server } from '../../support/servers/storage/s3-server.ts';
import { makeImage } from '../packaging/image.ts';
import { startWebhook } from './webhook.ts';

export const BUCKET = 'acme-vault-snapshots';
export const ACCOUNT = { accessKeyId: 'test-access-key', secretAccessKey: 'test-secret-key' };
export const KMS_TOKEN = 'token-of-a-test';
export const KMS_PORT = 8300;

/** A Kubernetes with our image, and the services outside its pods. All tests of a file share it. */
export interface Platform {
  readonly kubernetes: Kubernetes;
  readonly store: S3Server;
  readonly webhook: ServerChild;
  /** The `seal` stanza for the KMS. */
  readonly seal: string;
  stop(): Promise<void>;
}

export async function startPlatform(): Promise<Platform> {
  const image = await makeImage();
  const kubernetes = await Kubernetes.start();
  const endpoint = `http://${kubernetes.node}:9000`;
  const address = ['--address', `${kubernetes.node}:9000`, '--console-address', '127.0.0.1:9001'];
  const child = await kubernetes.serve(
    await serverBinary(MINIO),
    ['server', '--quiet', ...address, join(kubernetes.directory, 'minio')],
    { MINIO_ROOT_USER: ACCOUNT.accessKeyId, MINIO_ROOT_PASSWORD: ACCOUNT.secretAccessKey, MINIO_CI_CD: '1' },
  );
  const store = { endpoint, ...ACCOUNT, child, stop: () => child.kill() };
  await until('a bucket', () => makeBucket(store, BUCKET).then(() => true));
  const webhook = await startWebhook(kubernetes);
  const { kms, seal } = await startKms(kubernetes);
  await kubernetes.loadImage(image);
  const stop = async () => {
    for (const server of [child, webhook, kms]) await server.kill();
    await kubernetes.end();
  };
  return { kubernetes, store, webhook, seal, stop };
}

/** Starts a server with a transit key outside the pods, and returns it with its `seal` stanza. */
async function startKms(kubernetes: Kubernetes): Promise<{ kms: ServerChild; seal: string }> {
  const [address, token] = [`${kubernetes.node}:${KMS_PORT}`, KMS_TOKEN];
  const args = ['server', '-dev', `-dev-listen-address=${address}`, `-dev-root-token-id=${token}`];
  const kms = await kubernetes.serve(await serverBinary(OPENBAO), [...args, '-dev-no-store-token'], {});
  const write = async (path: string, body: object) =>
    (await sendRequest({ method: 'PUT', url: `http://${address}/v1/${path}`, body, token })).status < 300;
  await until('the transit secrets engine', () => write('sys/mounts/transit', { type: 'transit' }));
  await until('the transit key', () => write('transit/keys/ours', {}));
  const seal = `seal "transit" {
    address = "http://${address}"
    token = "${token}"
    disable_renewal = "true"
    key_name = "ours"
    mount_path = "transit/"
  }`;
  return { kms, seal };
}
