// The smallest Ceph cluster that serves S3: one monitor, one OSD that keeps its data in memory, and the
// gateway, radosgw. It needs neither root nor a manager.

import { execFile } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { machine, tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { NEVER_ABORTED, timedOut, withTimeout } from '../../../../src/base/async/timeout.ts';
import { ServerChild } from '../../helpers/child.ts';
import { freePorts } from '../../helpers/ports.ts';
import { WAIT_TIMEOUT_MS } from '../../helpers/wait.ts';
import { CEPH } from '../install/binaries.ts';
import { installServer } from '../install/install.ts';
import { type S3Server, untilServing } from './s3-server.ts';

const ACCOUNT = { accessKeyId: 'test-access-key', secretAccessKey: 'test-secret-key-of-ceph' };
const LIBRARIES = `lib/${machine()}-linux-gnu`;

/**
 * Starts Ceph, which the first call also downloads. Use one cluster for all tests of a file. The `child` of
 * the result is the gateway.
 */
export async function startCeph(): Promise<S3Server> {
  const timeoutError = () => timedOut('the installation of Ceph timed out');
  const install = (signal: AbortSignal) => installServer(CEPH, console.error, signal);
  const radosgw = await withTimeout(NEVER_ABORTED, WAIT_TIMEOUT_MS, timeoutError, install);
  const root = join(radosgw, '../../..');
  const dir = await mkdtemp(join(tmpdir(), 'ceph-'));
  const [port = 0, monitorPort = 0] = await freePorts('127.0.0.1', 2);
  const cluster = { root, dir, id: randomUUID(), port, monitor: `v2:127.0.0.1:${monitorPort}` };
  const configFile = join(dir, 'ceph.conf');
  await writeFile(configFile, renderConfig(cluster));

  const libraries = [LIBRARIES, `usr/${LIBRARIES}`, `usr/${LIBRARIES}/ceph`, 'usr/lib'];
  const env = {
    PATH: `${join(root, 'usr/bin')}:${process.env.PATH}`,
    LD_LIBRARY_PATH: libraries.map((path) => join(root, path)).join(':'),
    CEPH_CONF: configFile,
  };
  const run = (program: string, ...args: string[]) =>
    promisify(execFile)(program, args, { env, timeout: WAIT_TIMEOUT_MS });
  const logFile = join(dir, 'ceph.log');
  const children: ServerChild[] = [];
  const start = async (program: string, ...args: string[]) => {
    const child = await ServerChild.start(program, ['-d', ...args], logFile, env);
    children.push(child);
    return child;
  };

  const [monitorMap, osdMap] = [join(dir, 'monmap'), join(dir, 'osdmap')];
  await run(
    'monmaptool',
    '--create',
    '--fsid',
    cluster.id,
    '--addv',
    'a',
    `[${cluster.monitor}]`,
    monitorMap,
  );
  // This map already contains the OSD. Adding it later would need the `ceph` command, and thus Debian's
  // Python.
  await run('osdmaptool', '--createsimple', '1', osdMap);
  await run('ceph-mon', '--id', 'a', '--mkfs', '--monmap', monitorMap, '--osdmap', osdMap);
  await start('ceph-mon', '--id', 'a');
  await mkdir(join(dir, 'osd'));
  await run('ceph-osd', '--id', '0', '--mkfs', '--no-mon-config');
  await start('ceph-osd', '--id', '0');
  // This waits for the OSD, and creates the gateway's pools.
  const keys = ['--access-key', ACCOUNT.accessKeyId, '--secret-key', ACCOUNT.secretAccessKey];
  await run('radosgw-admin', 'user', 'create', '--uid', 'test', '--display-name', 'test', ...keys);
  const gateway = await start('radosgw');
  const endpoint = `http://127.0.0.1:${port}`;
  await untilServing(gateway, endpoint);
  return {
    endpoint,
    ...ACCOUNT,
    child: gateway,
    async stop() {
      await Promise.all(children.map((child) => child.kill()));
      await rm(dir, { recursive: true, force: true });
    },
  };
}

interface CephCluster {
  /** Where the packages were unpacked. */
  readonly root: string;
  readonly dir: string;
  readonly id: string;
  readonly port: number;
  readonly monitor: string;
}

function renderConfig({ root, dir, id, port, monitor }: CephCluster): string {
  return `[global]
fsid = ${id}
mon_host = [${monitor}]
ms_bind_msgr1 = false
auth_cluster_required = none
auth_service_required = none
auth_client_required = none
# The gateway would insist on encryption, which needs authentication.
ms_mon_client_mode = crc

# The defaults are directories of the host.
run_dir = ${dir}
crash_dir = ${dir}
admin_socket = ""
keyring = /dev/null
log_file = ""
mon_cluster_log_to_file = false
mon_data = ${dir}/mon
osd_data = ${dir}/osd
rgw_data = ${dir}
plugin_dir = ${root}/usr/${LIBRARIES}/ceph
erasure_code_dir = ${root}/usr/${LIBRARIES}/ceph/erasure-code
osd_class_dir = ${root}/usr/${LIBRARIES}/rados-classes

# One copy of the data is enough.
osd_pool_default_size = 1
osd_pool_default_pg_num = 1
osd_pool_default_pgp_num = 1
osd_pool_default_pg_autoscale_mode = off
osd_crush_chooseleaf_type = 0
osd_objectstore = memstore
memstore_device_bytes = 8G
# Otherwise, the monitor stops if less than 5% of the disk is free.
mon_data_avail_crit = 0
# Each new pool waits for this several times. The default is one second.
paxos_propose_interval = 0.02
paxos_min_wait = 0.01

rgw_frontends = beast endpoint=127.0.0.1:${port}
rgw_thread_pool_size = 16

[osd]
public_addr = 127.0.0.1
cluster_addr = 127.0.0.1
`;
}
