// Key holders are hard to gather, so a command that cannot succeed must fail before it asks for their keys.

import { readdir, readFile, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { startAutoUnsealed } from '../../../e2e/recovery/auto-unsealed.ts';
import { startHttpVault } from '../../../support/fakes/vault/http-vault.ts';
import {
  clusterNameOf,
  createRecoveryFixture,
  mountSecret,
  type RecoveryFixture,
  secretOf,
} from '../../../support/fixtures/recovery-fixture.ts';
import { BUNDLE_COMMAND } from '../../../support/program/program.ts';
import { Terminal } from '../../../support/program/terminal.ts';
import { OPENBAO, TESTED_SERVER } from '../../../support/servers/install/binaries.ts';
import { removeVault, startVault } from '../../../support/servers/vault/vault.ts';
import { createToken } from '../../../support/servers/vault/vault-data.ts';
import { emptyVaultForTest, vaultForTest } from '../../../support/servers/vault/vault-for-test.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';

let node: VaultNode;

beforeAll(async () => {
  node = await startVault({ shares: 3, threshold: 2 });
  await mountSecret(node);
  await node.write('app/secret', { value: 'kept' });
});

afterAll(() => node && removeVault(node));

/** Returns a host that has a snapshot, but no keys. */
async function prepareHost(settings = {}, source = node) {
  const fixture = await createRecoveryFixture(source, { recovery: {}, ...settings });
  return { ...fixture, name: await fixture.take() };
}

/** Starts a command with `--keys -`, which makes it ask for the keys on the terminal. */
function startInTerminal(
  fixture: RecoveryFixture,
  [command = '', ...args]: readonly string[],
  token = node.adminToken,
): Terminal {
  const PATH = `${dirname(process.execPath)}:/usr/sbin:/usr/bin:/sbin:/bin`;
  const argv = [...BUNDLE_COMMAND, command, '--config', fixture.config, '--keys', '-', ...args];
  return new Terminal(argv, { PATH, HOME: fixture.directory, VAULT_TOKEN: token });
}

/** Checks that the command prints `text` and exits without having asked for a key. */
async function expectExitBeforeKeys(terminal: Terminal, text: string, exitCode: number): Promise<void> {
  await terminal.until(text);
  expect(await terminal.ended, terminal.screen).toBe(exitCode);
  expect(terminal.screen).not.toContain('Unseal or recovery key');
}

async function typeKeys(
  terminal: Terminal,
  { keys, threshold }: Pick<VaultNode, 'keys' | 'threshold'>,
): Promise<void> {
  for (const [index, key] of keys.slice(0, threshold).entries()) {
    await terminal.until(`key ${index + 1} of ${threshold}: `);
    terminal.type(`${key}\r`);
  }
}

describe('restore', () => {
  it('reports an invalid token', async () => {
    await expectExitBeforeKeys(
      startInTerminal(await prepareHost(), ['restore'], 'invalid'),
      'your token is invalid',
      77,
    );
  });

  it('reports a missing permission', async () => {
    const token = await createToken(node, {}, 'path "sys/*" { capabilities = ["read"] }', 'read-only');
    const terminal = startInTerminal(await prepareHost(), ['restore'], token);
    await expectExitBeforeKeys(terminal, 'your token lacks "update" on sys/storage/raft/snapshot', 77);
  });

  it('reports a wrong cluster name', async () => {
    await expectExitBeforeKeys(
      startInTerminal(await prepareHost(), ['restore', '--confirm', 'other']),
      'not "other"',
      5,
    );
  });

  it('asks for no keys if the cluster has auto-unseal', async () => {
    const cluster = await startAutoUnsealed();
    onTestFinished(() => cluster.remove());
    const { source } = cluster;
    const terminal = startInTerminal(
      await prepareHost({}, source),
      ['restore', '--dry-run'],
      source.adminToken,
    );
    await expectExitBeforeKeys(terminal, 'this was a dry run', 0);
  });

  it('asks for the keys after the cluster name, and takes the safety snapshot after the keys', async () => {
    const cluster = await vaultForTest();
    await mountSecret(cluster);
    await cluster.write('app/secret', { value: 'old' });
    const fixture = await prepareHost({}, cluster);
    await cluster.write('app/secret', { value: 'new' });
    const terminal = startInTerminal(fixture, ['restore'], cluster.adminToken);
    await terminal.until('Type the cluster name');
    terminal.type(`${await clusterNameOf(cluster)}\r`);
    await typeKeys(terminal, cluster);
    await terminal.until('current state saved');
    expect(await terminal.ended, terminal.screen).toBe(0);
    expect(await secretOf(cluster)).toBe('old');
  });
});

describe('bootstrap', () => {
  it('needs no keys for a server that is in use', async () => {
    await expectExitBeforeKeys(
      startInTerminal(await prepareHost(), ['bootstrap']),
      'is already initialized',
      0,
    );
  });

  it('names the invalid field if another service responds', async () => {
    const service = await startHttpVault(() => ({ status: 200, json: { status: 'ok' } }));
    const terminal = startInTerminal(await prepareHost({ addr: service.address }), ['bootstrap']);
    await expectExitBeforeKeys(terminal, 'sys/seal-status: invalid response: "initialized" is missing', 69);
  });

  it('refuses a server that was initialized while it waited for the keys', async () => {
    const server = await emptyVaultForTest({ nodeId: 'new' });
    const terminal = startInTerminal(await prepareHost({ addr: server.address }), ['bootstrap']);
    await terminal.until('Continue? [y/N] ');
    await server.init(1, 1);
    terminal.type('y\r');
    await typeKeys(terminal, node);
    await terminal.until('was initialized in the meantime');
    expect(await terminal.ended).toBe(5);
  });

  it('refuses another product without initializing the server, and then restores with typed keys', async () => {
    const server = await emptyVaultForTest({ nodeId: 'new' });
    const fixture = await prepareHost({ addr: server.address });
    const [product, otherProduct] = TESTED_SERVER === OPENBAO ? ['openbao', 'vault'] : ['vault', 'openbao'];
    await expectExitBeforeKeys(
      startInTerminal(fixture, ['bootstrap', '--product', otherProduct]),
      `not from ${product}`,
      5,
    );
    expect((await server.request('GET', 'sys/seal-status')).json.initialized).toBe(false);

    const terminal = startInTerminal(fixture, ['bootstrap']);
    await terminal.until('Continue? [y/N] ');
    terminal.type('y\r');
    await typeKeys(terminal, node);
    expect(await terminal.ended, terminal.screen).toBe(0);
    expect(terminal.screen).toContain('Next steps:\n1. ');
    expect((await server.request('GET', 'app/secret', undefined, node.rootToken)).json.data).toEqual({
      value: 'kept',
    });
  });
});

describe('drill', () => {
  it('reports a damaged snapshot, and records the failed drill', async () => {
    const fixture = await prepareHost();
    const file = join(fixture.destination, fixture.name);
    await writeFile(file, (await readFile(file)).fill(0, 600, 700));
    await expectExitBeforeKeys(startInTerminal(fixture, ['drill']), fixture.name, 65);
    expect(await readdir(join(fixture.destination, 'manifests'))).toContainEqual(
      expect.stringMatching(/^drill-/),
    );
  });

  it('opens the snapshot with typed keys', async () => {
    const terminal = startInTerminal(await prepareHost(), ['drill']);
    await typeKeys(terminal, node);
    expect(await terminal.ended, terminal.screen).toBe(0);
    expect(terminal.screen).toContain('restored and read');
  });
});

it.each(['drill', 'shell'])('%s reports a server that does not start', async (command) => {
  const fixture = await prepareHost({ drill: { server: '/bin/false' } });
  await expectExitBeforeKeys(startInTerminal(fixture, [command]), 'isolated server', 1);
});

it('shell reports a command that does not exist', async () => {
  const terminal = startInTerminal(await prepareHost(), ['shell', '--', 'no-such-program']);
  await expectExitBeforeKeys(terminal, 'no-such-program: command not found', 2);
});

it('emergency-kit reports that the cluster has no KMS', async () => {
  const fixture = await prepareHost();
  const terminal = startInTerminal(fixture, ['emergency-kit', join(fixture.directory, 'kit.json')]);
  await expectExitBeforeKeys(terminal, 'opens without a KMS', 5);
});

it('emergency-kit refuses a server at a URL, and says where to run it', async () => {
  const fixture = await prepareHost({ drill: { server: 'http://127.0.0.1:1' } });
  const terminal = startInTerminal(fixture, ['emergency-kit', join(fixture.directory, 'kit.json')]);
  await expectExitBeforeKeys(terminal, 'fix: run this on a host that has "vault" or "bao"', 2);
});

it('reports a missing seal stanza, and creates and uses an emergency kit with typed keys', async () => {
  const cluster = await startAutoUnsealed();
  onTestFinished(() => cluster.remove());
  const recoveryKeys = { keys: cluster.keys, threshold: 2 };
  const withoutKms = await prepareHost({}, cluster.source);
  await expectExitBeforeKeys(
    startInTerminal(withoutKms, ['shell']),
    'the snapshot needs its KMS, but "drill.seal_file" is not set',
    5,
  );

  const withKms = await prepareHost({ drill: { seal_file: cluster.sealFile } }, cluster.source);
  const kit = join(withKms.directory, 'kit.json');
  const creation = startInTerminal(withKms, ['emergency-kit', kit]);
  await creation.until('Type the name of the cluster');
  creation.type(`${await clusterNameOf(cluster.source)}\r`);
  await typeKeys(creation, recoveryKeys);
  expect(await creation.ended, creation.screen).toBe(0);

  const shell = startInTerminal(withoutKms, ['shell', '--keys', kit, '--', 'true']);
  await typeKeys(shell, recoveryKeys);
  expect(await shell.ended, shell.screen).toBe(0);
});
