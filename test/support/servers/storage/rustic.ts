import { execFile } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { PutObjectCommand } from '@aws-sdk/client-s3';
import { RUSTIC, serverBinary } from '../install/binaries.ts';
import { makeRepository, REPOSITORY_PASSWORD } from './restic.ts';
import { adminClient, makeBucket, type S3Access } from './s3-server.ts';

/** A rustic repository with its cold part in a bucket, and its hot part in a directory. */
export interface SplitRepository {
  readonly bucket: string;
  readonly hot: string;
  /** Returns the block for `restic_storage`. A proxy can take the place of the server. */
  settings(endpoint?: string): Readonly<Record<string, unknown>>;
  /** Runs rustic as an operator would, and returns its output. */
  rustic(...args: readonly string[]): Promise<string>;
}

export async function makeSplitRepository(server: S3Access, directory: string): Promise<SplitRepository> {
  const binary = await serverBinary(RUSTIC);
  const bucket = `cold-${randomBytes(6).toString('hex')}`;
  const hot = join(directory, 'hot');
  await uploadEmptyRepository(server, bucket, join(directory, 'empty'));
  const environment = {
    AWS_ACCESS_KEY_ID: server.accessKeyId,
    AWS_SECRET_ACCESS_KEY: server.secretAccessKey,
  };
  const env = {
    ...environment,
    RUSTIC_REPOSITORY: 'opendal:s3',
    OPENDALCOLD_ENDPOINT: server.endpoint,
    OPENDALCOLD_REGION: 'us-east-1',
    OPENDALCOLD_BUCKET: bucket,
    OPENDALCOLD_ROOT: '/backups',
    RUSTIC_REPO_HOT: hot,
    RUSTIC_PASSWORD: REPOSITORY_PASSWORD,
  };
  const rustic = async (...args: readonly string[]) =>
    (await promisify(execFile)(binary, ['--no-cache', ...args], { env })).stdout;
  await rustic('init', '--hot-only');
  const settings = (endpoint = server.endpoint) => ({
    binary,
    repository: `s3:${endpoint}/${bucket}/backups`,
    hot_repository: hot,
    password: REPOSITORY_PASSWORD,
    environment,
  });
  return { bucket, hot, settings, rustic };
}

/**
 * Uploads our prepared empty repository, because `rustic init` would create a key that takes much longer to
 * open.
 */
async function uploadEmptyRepository(server: S3Access, bucket: string, source: string): Promise<void> {
  await Promise.all([makeBucket(server, bucket), makeRepository(source)]);
  const keys = await readdir(join(source, 'keys'));
  const admin = adminClient(server);
  for (const name of ['config', ...keys.map((key) => `keys/${key}`)]) {
    const Body = await readFile(join(source, name));
    await admin.send(new PutObjectCommand({ Bucket: bucket, Key: `backups/${name}`, Body }));
  }
  admin.destroy();
}
