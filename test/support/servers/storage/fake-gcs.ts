import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { ServerChild } from '../../helpers/child.ts';
import { freePorts } from '../../helpers/ports.ts';
import { FAKE_GCS, serverBinary } from '../install/binaries.ts';
import { type StartedServer, sharedEndpoint } from '../shared-servers.ts';

interface BucketOptions {
  readonly hasVersions?: boolean;
}

/** A fake-gcs-server that keeps everything in memory. */
export interface FakeGcs {
  readonly endpoint: string;
  createBucket(name: string, options?: BucketOptions): Promise<void>;
}

/** Returns the fake-gcs-server that all tests of the run share. Create a bucket for each test there. */
export async function sharedFakeGcs(): Promise<FakeGcs> {
  const endpoint = await sharedEndpoint('fake-gcs');
  return { endpoint, createBucket: (name, options = {}) => createGcsBucket(endpoint, name, options) };
}

export async function startFakeGcs(): Promise<StartedServer> {
  const binary = await serverBinary(FAKE_GCS);
  const [port = 0] = await freePorts('127.0.0.1', 1);
  const dir = await mkdtemp(join(tmpdir(), 'fake-gcs-'));
  const endpoint = `http://127.0.0.1:${port}`;
  const args = [
    '-backend',
    'memory',
    '-scheme',
    'http',
    '-host',
    '127.0.0.1',
    '-port',
    String(port),
    '-log-level',
    'warn',
  ];
  const child = await ServerChild.start(binary, args, join(dir, 'log'));
  const stop = async () => {
    await child.kill();
    await rm(dir, { recursive: true });
  };
  await child.untilReady(
    'fake-gcs-server to respond',
    async () => (await fetch(`${endpoint}/_internal/healthcheck`)).ok,
  );
  return { endpoint, stop };
}

export async function createGcsBucket(
  endpoint: string,
  name: string,
  { hasVersions = false }: BucketOptions,
): Promise<void> {
  const body = JSON.stringify({ name, versioning: { enabled: hasVersions } });
  const response = await fetch(`${endpoint}/storage/v1/b`, { method: 'POST', body });
  if (!response.ok)
    throw new Error(`fake-gcs-server made no bucket: ${response.status} ${await response.text()}`);
}
