import { copyFile, mkdir, mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { ServerTls } from '../../helpers/certificates.ts';
import { ServerChild } from '../../helpers/child.ts';
import { freePorts } from '../../helpers/ports.ts';
import { MINIO, serverBinary } from '../install/binaries.ts';
import { type S3Server, untilServing } from './s3-server.ts';

export interface Minio extends S3Server {
  /** Starts the server again with the same data, after `child` was killed. */
  restart(): Promise<void>;
}

interface MinioOptions {
  readonly tls?: ServerTls;
  /** Enables virtual-hosted addressing, with host names such as `BUCKET.DOMAIN`. */
  readonly domain?: string;
}

export async function startMinio({ tls, domain }: MinioOptions = {}): Promise<Minio> {
  const dir = await mkdtemp(join(tmpdir(), 'minio-'));
  const certificates = join(dir, 'certificates');
  await mkdir(certificates);
  if (tls !== undefined) {
    await copyFile(tls.certFile, join(certificates, 'public.crt'));
    await copyFile(tls.keyFile, join(certificates, 'private.key'));
  }
  const [port = 0, consolePort = 0] = await freePorts('127.0.0.1', 2);
  const account = { accessKeyId: 'test-access-key', secretAccessKey: 'test-secret-key-of-minio' };
  const listen = ['--address', `127.0.0.1:${port}`, '--console-address', `127.0.0.1:${consolePort}`];
  const logFile = join(dir, 'minio.log');
  const env = {
    PATH: process.env.PATH,
    HOME: dir,
    MINIO_ROOT_USER: account.accessKeyId,
    MINIO_ROOT_PASSWORD: account.secretAccessKey,
    MINIO_BROWSER: 'off',
    ...(domain && { MINIO_DOMAIN: domain }),
    // Tests of server-side encryption use this key.
    MINIO_KMS_SECRET_KEY: `test-key:${Buffer.alloc(32, 'k').toString('base64')}`,
    // Without this, MinIO refuses a directory on the root disk.
    MINIO_CI_CD: '1',
  };
  const binary = await serverBinary(MINIO);
  const args = ['server', '--quiet', '--certs-dir', certificates, ...listen, join(dir, 'data')];
  const endpoint = `${tls === undefined ? 'http' : 'https'}://127.0.0.1:${port}`;
  const serve = async () => {
    const started = await ServerChild.start(binary, args, logFile, env);
    await untilServing(started, `${endpoint}/minio/health/ready`, tls);
    return started;
  };
  let child = await serve();
  return {
    endpoint,
    ...account,
    get child() {
      return child;
    },
    async restart() {
      child = await serve();
    },
    stop: () => child.kill().then(() => rm(dir, { recursive: true, force: true })),
  };
}
