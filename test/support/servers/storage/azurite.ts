import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { Agent } from 'node:https';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import {
  BlobServiceClient,
  type StoragePipelineOptions,
  StorageSharedKeyCredential,
} from '@azure/storage-blob';
import type { ServerTls } from '../../helpers/certificates.ts';
import { ServerChild } from '../../helpers/child.ts';
import { freePorts, isListening } from '../../helpers/ports.ts';
import { type StartedServer, sharedEndpoint } from '../shared-servers.ts';

/** The public account of the emulator. Its key is in the documentation of Azurite. */
export const AZURITE_ACCOUNT = 'devstoreaccount1';
export const AZURITE_KEY =
  'Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==';

export interface Azurite {
  /** The URL of the blob service. */
  readonly endpoint: string;
  /** A client that gives a test direct access to the server, without our driver. */
  readonly service: BlobServiceClient;
  /** Creates a container and resolves with its name. */
  newContainer(): Promise<string>;
}

export interface AzuriteOptions {
  /** A certificate enables HTTPS, and logins with OAuth tokens. */
  readonly tls?: ServerTls;
}

/** Returns the Azurite that all tests of the run share. Create a container for each test there. */
export async function sharedAzurite(): Promise<Azurite> {
  return connect(await sharedEndpoint('azurite'));
}

/** Starts the emulator of Azure Blob Storage on loopback. */
export async function startAzurite({ tls }: AzuriteOptions = {}): Promise<Azurite & StartedServer> {
  const [port = 0] = await freePorts('127.0.0.1', 1);
  const dir = await mkdtemp(join(tmpdir(), 'azurite-'));
  const main = join(
    dirname(createRequire(import.meta.url).resolve('azurite/package.json')),
    'dist/src/blob/main.js',
  );
  const quiet = ['--silent', '--disableTelemetry', '--skipApiVersionCheck'];
  const listen = ['--blobHost', '127.0.0.1', '--blobPort', String(port), '--location', dir];
  const secure = tls === undefined ? [] : ['--cert', tls.certFile, '--key', tls.keyFile, '--oauth', 'basic'];
  const log = join(dir, 'azurite.log');
  const child = await ServerChild.start(process.execPath, [main, ...quiet, ...listen, ...secure], log);
  await child.untilReady('Azurite to listen', () => isListening(port));
  const endpoint = `${tls === undefined ? 'http' : 'https'}://127.0.0.1:${port}/${AZURITE_ACCOUNT}`;
  const stop = async () => {
    await child.kill();
    await rm(dir, { recursive: true });
  };
  return { ...connect(endpoint, tls), stop };
}

function connect(endpoint: string, tls?: ServerTls): Azurite {
  const options: StoragePipelineOptions & { readonly agent?: Agent } =
    tls === undefined ? {} : { agent: new Agent({ ca: readFileSync(tls.caFile) }) };
  const service = new BlobServiceClient(
    endpoint,
    new StorageSharedKeyCredential(AZURITE_ACCOUNT, AZURITE_KEY),
    options,
  );
  return {
    endpoint,
    service,
    newContainer: async () => {
      const name = `container-${randomBytes(8).toString('hex')}`;
      await service.createContainer(name);
      return name;
    },
  };
}
