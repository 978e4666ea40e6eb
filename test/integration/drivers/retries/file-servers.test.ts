import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { Storage } from '../../../../src/core/storage/storage.ts';
import { freePorts } from '../../../support/helpers/ports.ts';
import { type ConnectionFault, NatGateway } from '../../../support/proxies/nat-gateway.ts';
import { type FileServer, startRclone } from '../../../support/servers/storage/file-servers.ts';
import { startPyftpdlib } from '../../../support/servers/storage/ftps-servers.ts';
import { ftpsDestination, sftpDestination } from '../../../support/storage/file-server-contract.ts';
import { type DestinationOptions, openStorage } from '../../../support/storage/open-storage.ts';
import { storageForTest } from '../../../support/storage/storage-for-test.ts';
import { CALL_NAMES, CALLS, type CallName, fill } from './calls.ts';

interface Fixture {
  readonly server: FileServer;
  readonly destination: DestinationOptions;
  readonly ports: readonly number[];
}

type Case = readonly [call: CallName, action: ConnectionFault['action'], afterBytes: number];

describe.each([
  ['SFTP', startSftp],
  ['FTPS', startFtps],
])('%s', (_, start) => {
  let fixture: Fixture;
  let direct: Storage;

  beforeAll(async () => {
    fixture = await start();
    direct = openStorage(fixture.destination);
    await fill(direct);
  });

  afterAll(async () => {
    direct.close();
    await fixture.server.stop();
  });

  it.each<Case>([
    ...CALL_NAMES.map((call): Case => [call, 'reset', 500]),
    ['read', 'reset', 750_000],
    ['read', 'end', 750_000],
  ])('can %s despite the %s of a connection after %i bytes', async (call, action, afterBytes) => {
    const { server, destination, ports } = fixture;
    const gateway = new NatGateway();
    for (const port of ports) {
      await gateway.forward(port);
      gateway.faults.set(port, { action, afterBytes, isOnce: true });
    }
    const block = { ...destination.block, host: `${gateway.host}:${server.port}` };
    await CALLS[call](storageForTest({ ...destination, block }), direct);
    expect(gateway.faults.size, 'the fault has not happened').toBe(0);
  });
});

async function startSftp(): Promise<Fixture> {
  const server = await startRclone();
  return { server, destination: sftpDestination(server), ports: [server.port] };
}

async function startFtps(): Promise<Fixture> {
  const passivePorts = await freePorts('127.0.0.1', 4);
  const server = await startPyftpdlib({ passivePorts });
  return { server, destination: ftpsDestination(server), ports: [server.port, ...passivePorts] };
}
