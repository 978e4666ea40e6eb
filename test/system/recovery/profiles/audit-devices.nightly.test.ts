// Tests that an isolated server opens the snapshot of a cluster with audit devices, although it can reach neither
// their directories nor their sockets.

import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { startAutoUnsealed } from '../../../e2e/recovery/auto-unsealed.ts';
import {
  clusterNameOf,
  createRecoveryFixture,
  mountSecret,
  secretOf,
} from '../../../support/fixtures/recovery-fixture.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';
import { onTestFinished } from '../../../support/helpers/test-end.ts';
import { vaultForTest } from '../../../support/servers/vault/vault-for-test.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';

/** OpenBao needs this to enable a device through its API. Vault ignores it. */
const ALLOW_AUDIT_API = 'unsafe_allow_api_audit_creation = true';
const WITHOUT_AUDIT_NOTE = 'opening the snapshot again without its audit devices';

/** Enables a device, and returns a function that reads what it has logged. */
type EnableDevice = (node: VaultNode) => Promise<() => Promise<string>>;

const enableFileDevice: EnableDevice = async (node) => {
  const file_path = join(await scratchDirectory(), 'audit.log');
  await node.write('sys/audit/only', { type: 'file', options: { file_path } });
  return () => readFile(file_path, 'utf8');
};

const enableSocketDevice: EnableDevice = async (node) => {
  let log = '';
  const collector = createServer((socket) => {
    socket.on('data', (data) => (log += data)).on('error', () => undefined);
  });
  await once(collector.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void collector.close());
  const address = `127.0.0.1:${(collector.address() as AddressInfo).port}`;
  await node.write('sys/audit/only', { type: 'socket', options: { address, socket_type: 'tcp' } });
  return async () => log;
};

describe.each([
  ['file', enableFileDevice, false],
  ['socket', enableSocketDevice, true],
])('with only a %s device', (_, enableDevice, needsSecondServer) => {
  it('passes a drill and opens a shell, without writing to the real audit log', async () => {
    const node = await vaultForTest({ extraConfig: ALLOW_AUDIT_API, isBare: true });
    const readAuditLog = await enableDevice(node);
    await mountSecret(node);
    await node.write('app/only-read-in-the-copy', { value: 'first' });
    const fixture = await createRecoveryFixture(node, { drill: { paths: ['app/only-read-in-the-copy'] } });
    await fixture.take();
    const countMentions = async () => (await readAuditLog()).split('only-read-in-the-copy').length - 1;

    const drill = await fixture.call(['drill', '--json', '--config', fixture.config]);
    const shell = await fixture.call(['shell', '--config', fixture.config, '--', 'true']);

    expect(drill, JSON.stringify(drill)).toMatchObject({ code: 0, rows: [{ result: 'restored and read' }] });
    expect(drill.stderr.includes(WITHOUT_AUDIT_NOTE)).toBe(needsSecondServer);
    expect(shell.code, shell.stderr).toBe(0);
    expect(await countMentions(), 'the request and the response of the write').toBe(2);
  });

  it('recovers a secret and creates an emergency kit with auto-unseal', async () => {
    const {
      source,
      keys,
      sealFile: seal_file,
      remove,
    } = await startAutoUnsealed(ALLOW_AUDIT_API, { isBare: true });
    onTestFinished(remove);
    await enableDevice(source);
    await mountSecret(source);
    await source.write('app/secret', { value: 'first' });
    const fixture = await createRecoveryFixture(Object.assign(source, { keys }), { drill: { seal_file } });
    await fixture.take();
    await source.request('DELETE', 'app/secret', undefined, source.rootToken);
    const flags = ['--json', '--config', fixture.config];
    const kit = join(fixture.directory, 'kit.json');

    const recovered = await fixture.call(['recover', 'app/secret', '--yes', ...flags]);
    const created = await fixture.call(['emergency-kit', kit, ...flags], {}, () => clusterNameOf(source));

    expect(recovered, recovered.stderr).toMatchObject({ code: 0, rows: [{ result: 'recovered' }] });
    expect(await secretOf(source)).toBe('first');
    expect(created.code, created.stderr).toBe(0);
  });
});
