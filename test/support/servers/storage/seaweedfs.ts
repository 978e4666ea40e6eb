import { existsSync } from 'node:fs';
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { ServerChild } from '../../helpers/child.ts';
import { freePorts } from '../../helpers/ports.ts';
import { SEAWEEDFS, serverBinary } from '../install/binaries.ts';
import { type S3Server, untilServing } from './s3-server.ts';

/**
 * Starts SeaweedFS. That takes a few seconds, so use one server for all tests of a file. If
 * `checksSignatures` is false, it also accepts requests from a program whose clock the test has advanced.
 */
export async function startSeaweedfs({ checksSignatures = true } = {}): Promise<S3Server> {
  try {
    return await startOnce(checksSignatures);
  } catch (error) {
    // If one of its services cannot start, SeaweedFS runs but never opens its S3 port. So any failure gets a
    // second attempt, with new ports and a new directory. The first directory stays, because it has the log.
    console.warn('starting SeaweedFS again:', error);
    return await startOnce(checksSignatures);
  }
}

async function startOnce(checksSignatures: boolean): Promise<S3Server> {
  const dir = await mkdtemp(join(tmpdir(), 'seaweedfs-'));
  const data = join(dir, 'data');
  await mkdir(data);
  const account = { accessKeyId: 'test-access-key', secretAccessKey: 'test-secret-key-of-seaweedfs' };
  const credentials = [{ accessKey: account.accessKeyId, secretKey: account.secretAccessKey }];
  const config = join(dir, 's3.json');
  await writeFile(
    config,
    JSON.stringify({
      identities: [{ name: 'admin', credentials, actions: ['Admin', 'Read', 'Write', 'List'] }],
    }),
  );
  const services = [
    'master.port',
    'master.port.grpc',
    'volume.port',
    'volume.port.grpc',
    'filer.port',
    'filer.port.grpc',
    's3.port',
    's3.port.grpc',
  ] as const;
  const ports = await freePortsWithoutSockets(services.length);
  const port = ports[services.indexOf('s3.port')];
  const listen = [
    '-ip=127.0.0.1',
    '-ip.bind=127.0.0.1',
    ...services.map((name, index) => `-${name}=${ports[index]}`),
  ];
  const sockets = [
    `-filer.localSocket=${join(dir, 'filer.sock')}`,
    `-s3.localSocket=${join(dir, 's3.sock')}`,
  ];
  // Disable telemetry and two services with fixed ports.
  const off = ['-master.telemetry=false', '-s3.port.iceberg=0', '-s3.port.lance=0'];
  // Each bucket needs its own volumes, and the default allows only seven.
  const volumes = ['-master.volumeSizeLimitMB=1024', '-volume.max=1000'];
  const args = [
    'server',
    `-dir=${data}`,
    '-filer',
    '-s3',
    ...(checksSignatures ? [`-s3.config=${config}`] : []),
    ...volumes,
    ...listen,
    ...sockets,
    ...off,
  ];
  const logFile = join(dir, 'seaweedfs.log');
  const env = { PATH: process.env.PATH, HOME: dir, WEED_MASTER_VOLUME_GROWTH_COPY_1: '1' };
  const child = await ServerChild.start(await serverBinary(SEAWEEDFS), args, logFile, env);
  const endpoint = `http://127.0.0.1:${port}`;
  await untilServing(child, `${endpoint}/healthz`);
  return {
    endpoint,
    ...account,
    child,
    stop: async () => {
      await child.kill();
      for (const path of [dir, ...ports.flatMap(socketsOf)]) await rm(path, { recursive: true, force: true });
    },
  };
}

/** Returns the sockets that SeaweedFS might create for a port. They are always in /tmp, and survive a kill. */
function socketsOf(port: number): readonly string[] {
  return ['master', 'volume', 'filer', 's3'].map((service) => `/tmp/seaweedfs-${service}-grpc-${port}.sock`);
}

/** Returns free ports that have no leftover socket. SeaweedFS hangs if another user has left one. */
async function freePortsWithoutSockets(count: number): Promise<readonly number[]> {
  const ports: number[] = [];
  while (ports.length < count) {
    const candidates = await freePorts('127.0.0.1', count - ports.length);
    ports.push(...candidates.filter((port) => !socketsOf(port).some((path) => existsSync(path))));
  }
  return ports;
}
