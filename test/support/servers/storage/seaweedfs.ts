import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { ServerChild } from '../../helpers/child.ts';
import { freePorts } from '../../helpers/ports.ts';
import { sendRequest } from '../../helpers/send-request.ts';
import { SEAWEEDFS, serverBinary } from '../install/binaries.ts';
import { type StartedServer, sharedEndpoint } from '../shared-servers.ts';
import { type S3Access, untilServing } from './s3-server.ts';

const ACCOUNT = { accessKeyId: 'test-access-key', secretAccessKey: 'test-secret-key-of-seaweedfs' };

/** Each bucket needs a volume of its own, and all tests of a run create their buckets on the same server. */
const MAX_VOLUMES = 100_000;

interface SeaweedfsOptions {
  /** If this is false, the server also accepts requests from a program whose clock the test has advanced. */
  readonly checksSignatures?: boolean;
}

/** Returns the SeaweedFS that all tests of the run share. Create a bucket for each test there. */
export async function sharedSeaweedfs({ checksSignatures = true }: SeaweedfsOptions = {}): Promise<S3Access> {
  const endpoint = await sharedEndpoint(checksSignatures ? 'seaweedfs' : 'seaweedfs-without-signatures');
  return { endpoint, ...ACCOUNT };
}

/**
 * Starts the master, the volume server, the filer and the S3 gateway, each in its own process. In a
 * single `weed server`, they would talk through sockets in /tmp, whatever `TMPDIR` says, and would hang if
 * another user had left a socket with the same name.
 */
export async function startSeaweedfs({
  checksSignatures = true,
}: SeaweedfsOptions = {}): Promise<StartedServer> {
  const binary = await serverBinary(SEAWEEDFS);
  const directory = await mkdtemp(join(tmpdir(), 'seaweedfs-'));
  const env = {
    PATH: process.env.PATH,
    HOME: directory,
    TMPDIR: directory,
    WEED_MASTER_VOLUME_GROWTH_COPY_1: '1',
  };
  const children: ServerChild[] = [];
  const startService = async (name: string, flags: readonly string[]) => {
    const [port, grpcPort] = await freePorts('127.0.0.1', 2);
    const listen = ['-ip=127.0.0.1', '-ip.bind=127.0.0.1', `-port=${port}`, `-port.grpc=${grpcPort}`];
    const child = await ServerChild.start(binary, [name, ...listen, ...flags], join(directory, 'log'), env);
    children.push(child);
    return { child, url: `http://127.0.0.1:${port}`, address: `127.0.0.1:${port}.${grpcPort}` };
  };
  const stop = async () => {
    for (const child of children) await child.kill();
    await rm(directory, { recursive: true });
  };

  try {
    // Each service only starts when those that it needs are ready, because it would otherwise retry slowly.
    const master = await startService('master', masterFlags(directory));
    const askMaster = (path: string) => sendRequest({ method: 'GET', url: `${master.url}/${path}` });
    const isLeader = async () => (await askMaster('cluster/status')).json.IsLeader === true;
    await master.child.until('the master of SeaweedFS', isLeader);

    const volume = await startService('volume', await volumeFlags(directory, master.address));
    const filer = await startService('filer', filerFlags(directory, master.address));
    const canStore = async () => (await askMaster('dir/assign')).status === 200;
    await volume.child.until('the volume server of SeaweedFS', canStore);
    await untilServing(filer.child, `${filer.url}/healthz`);

    const account = checksSignatures ? [`-config=${await writeAccount(directory)}`] : [];
    const gateway = await startService('s3', [...gatewayFlags(directory, filer.address), ...account]);
    await untilServing(gateway.child, `${gateway.url}/healthz`);
    return { endpoint: gateway.url, stop };
  } catch (error) {
    await stop();
    throw error;
  }
}

function masterFlags(directory: string): readonly string[] {
  return [`-mdir=${join(directory, 'master')}`, '-peers=none', '-volumeSizeLimitMB=1024', '-telemetry=false'];
}

async function volumeFlags(directory: string, master: string): Promise<readonly string[]> {
  const volumes = join(directory, 'volumes');
  await mkdir(volumes);
  return [`-master=${master}`, `-dir=${volumes}`, `-max=${MAX_VOLUMES}`];
}

function filerFlags(directory: string, master: string): readonly string[] {
  return [
    `-master=${master}`,
    `-defaultStoreDir=${directory}`,
    `-localSocket=${join(directory, 'filer.sock')}`,
  ];
}

function gatewayFlags(directory: string, filer: string): readonly string[] {
  // The last two flags disable services that would listen on fixed ports.
  return [
    `-filer=${filer}`,
    `-localSocket=${join(directory, 's3.sock')}`,
    '-port.iceberg=0',
    '-port.lance=0',
  ];
}

/** Writes the file that defines the only account, and returns its path. */
async function writeAccount(directory: string): Promise<string> {
  const file = join(directory, 's3.json');
  const credentials = [{ accessKey: ACCOUNT.accessKeyId, secretKey: ACCOUNT.secretAccessKey }];
  const admin = { name: 'admin', credentials, actions: ['Admin', 'Read', 'Write', 'List'] };
  await writeFile(file, JSON.stringify({ identities: [admin] }));
  return file;
}
