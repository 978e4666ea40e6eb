// Runs the commands in the alert about a mass deletion in a terminal, and checks what Vault then serves.

import { readFile, writeFile } from 'node:fs/promises';
import { request } from 'node:http';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { takenAt } from '../../../../src/core/snapshot/name.ts';
import { snapshotsIn } from '../../../support/fixtures/program-fixture.ts';
import {
  clusterNameOf,
  createRecoveryFixture,
  type RecoveryFixture,
} from '../../../support/fixtures/recovery-fixture.ts';
import { onTestFinished } from '../../../support/helpers/test-end.ts';
import { untilTrue } from '../../../support/helpers/wait.ts';
import { OPENBAO, TESTED_PROGRAM, TESTED_SERVER } from '../../../support/servers/install/binaries.ts';
import { removeVault, startVault } from '../../../support/servers/vault/vault.ts';
import { vaultForTest } from '../../../support/servers/vault/vault-for-test.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';

const NAMES = Array.from({ length: 24 }, (_, index) => `item-${index}`);

let node: VaultNode;

beforeAll(async () => {
  node = await startVault();
});

afterAll(() => node && removeVault(node));

const send = (method: string, path: string) => node.request(method, path, undefined, node.rootToken);

async function writeAll(folder: string, password: string): Promise<void> {
  for (const name of NAMES) await node.write(`${folder}${name}`, { password });
}

async function removeAll(folder: string, names: readonly string[] = NAMES): Promise<void> {
  for (const name of names) await send('DELETE', `${folder}${name}`);
}

async function expectServed(folder: string, password: string, names = NAMES): Promise<void> {
  for (const name of names)
    expect((await send('GET', `${folder}${name}`)).json.data, name).toEqual({ password });
}

async function configureDaemon(fixture: RecoveryFixture, changes: object): Promise<void> {
  const file = join(fixture.directory, 'snapshot.json');
  const settings = JSON.parse(await readFile(file, 'utf8'));
  await writeFile(file, JSON.stringify({ ...settings, ...changes }));
}

/** Takes the snapshot that shows the deletion, and returns the arguments of each `recover` command in the alert. */
async function readAlertCommands(fixture: RecoveryFixture): Promise<readonly string[][]> {
  await fixture.take();
  const daemonConfig = join(fixture.directory, 'snapshot.json');
  const { problems } = await fixture.call(['list', '--json', '--config', daemonConfig]);
  const fix = problems.find(({ message }) => message.includes('mass deletion'))?.fix ?? '';
  const commands = fix.match(/(?<="vault-snapshotd )recover [^"]+/g) ?? [];
  return commands.map((command) => [...command.split(' '), '--config', fixture.config]);
}

/** Runs each `recover` command of the alert as it is printed, and agrees to its plan. */
async function followAlert(fixture: RecoveryFixture, vault = node): Promise<void> {
  const agree = async (prompt: string) => {
    if (prompt.startsWith('Recover which?')) return 'all';
    return prompt.endsWith('[y/N] ') ? 'y' : await clusterNameOf(vault);
  };
  for (const command of await readAlertCommands(fixture)) {
    const { code, stderr } = await fixture.call(command, {}, agree);
    expect(code, `${command.join(' ')}\n${stderr}`).toBe(0);
  }
}

it('shows the plan for a folder, so that secrets can stay deleted after a partial recovery', async () => {
  const fixture = await createRecoveryFixture(node);
  await node.write('sys/mounts/partial', { type: 'kv' });
  await writeAll('partial/', 'right');
  await fixture.take();
  await removeAll('partial/');
  const [command = []] = await readAlertCommands(fixture);

  await fixture.call(command, {}, async () => 'all but item-0');
  const { stderr } = await fixture.call(command, {}, async () => 'n');

  expect(stderr).toMatch(/item-0 +missing.*\[(all|y\/N)/s);
  expect((await send('GET', 'partial/item-0')).status).toBe(404);
  await expectServed('partial/', 'right', NAMES.slice(1));
});

it('shows the plan for a disabled engine, and writes nothing unless the operator agrees', async () => {
  const fixture = await createRecoveryFixture(node);
  await node.write('sys/mounts/retired', { type: 'kv' });
  await writeAll('retired/', 'right');
  await fixture.take();
  await send('DELETE', 'sys/mounts/retired');
  const [command = []] = await readAlertCommands(fixture);

  const { stderr } = await fixture.call(command, {}, async () => 'n');

  expect(stderr).toMatch(/retired\/.*Type the cluster name/s);
  expect((await send('GET', 'sys/mounts')).json.data).not.toHaveProperty(['retired/']);
});

it('recovers the last values of a folder whose deletion began before the last good snapshot', async () => {
  const fixture = await createRecoveryFixture(node);
  await node.write('sys/mounts/slow', { type: 'kv' });
  await writeAll('slow/', 'old');
  await fixture.take();
  await writeAll('slow/', 'rotated');
  await removeAll('slow/', NAMES.slice(0, 2));
  await fixture.take();
  await removeAll('slow/');

  await followAlert(fixture);

  await expectServed('slow/', 'old', NAMES.slice(0, 2));
  await expectServed('slow/', 'rotated', NAMES.slice(2));
});

it('recovers the keys of a transit engine that is still enabled', async () => {
  const fixture = await createRecoveryFixture(node);
  await node.write('sys/mounts/transit', { type: 'transit' });
  const keys = NAMES.slice(0, 10);
  for (const key of keys) await node.write(`transit/keys/${key}`);
  for (const key of keys) await node.write(`transit/keys/${key}/config`, { deletion_allowed: true });
  await fixture.take();
  await removeAll('transit/keys/', keys);

  await followAlert(fixture);

  expect((await send('GET', 'transit/keys?list=true')).json.data).toEqual({ keys });
});

describe('after an interrupted disable of KV version 2', () => {
  const SECRETS = Array.from({ length: 100 }, (_, index) => `apps/data/item-${index}`);

  // Vault deletes the salt, the versions, `policy/metadata` and the metadata of the secrets, in this order.
  it.for([
    'salt',
    'policy/metadata',
  ])('alerts once %s is gone, and keeps the complete snapshot', async (record) => {
    const { vault, fixture, complete } = await createHalfDisabledEngine(record);

    const [command] = await readAlertCommands(fixture);
    expect(command?.slice(0, 4)).toEqual(['recover', 'apps/', '--snapshot', complete]);

    expect((await vault.request('DELETE', 'sys/mounts/apps', undefined, vault.rootToken)).status).toBe(204);
    const later: string[] = [];
    while (later.length < 5) later.push(await fixture.take());
    expect(await snapshotsIn(fixture.destination)).toEqual([complete, ...later.slice(-3)]);

    await followAlert(fixture, vault);
    await expectLatestValues(vault);
  });

  it('recovers every secret from a saved snapshot while the rest of the engine is moved aside', async () => {
    const { vault, fixture } = await createHalfDisabledEngine('salt');
    const read = (path: string) => vault.request('GET', path, undefined, vault.rootToken);
    const run = async (...args: readonly string[]) => {
      const { code, stderr } = await fixture.call([...args, '--config', fixture.config], {}, () =>
        clusterNameOf(vault),
      );
      expect(code, stderr).toBe(0);
    };
    const { uuid } = (await read('sys/mounts/apps')).json.data as { uuid: string };
    const incomplete = await fixture.take();
    const original = process.cwd();
    onTestFinished(() => process.chdir(original));
    process.chdir(fixture.directory);

    await run('download', '--before', takenAt(incomplete)!.toISOString(), 'before.snap');
    const { data } = await vault.write('sys/remount', { from: 'apps/', to: 'apps-rest/' });
    const status = `sys/remount/status/${(data as { migration_id: string }).migration_id}`;
    await vault.until('the move', async () => (await read(status)).text.includes('success'));
    await run('recover', 'apps/', '--snapshot', './before.snap');

    await expectLatestValues(vault);
    expect((await read('sys/mounts')).json.data).toMatchObject({ 'apps-rest/': { uuid } });
  });

  it('links to the guide if the engine is still tainted', async () => {
    const { fixture, complete } = await createHalfDisabledEngine('salt');

    const args = ['recover', 'apps/', '--snapshot', complete, '--no-overwrite', '--yes', '--json'];
    const { code, problems } = await fixture.call([...args, '--config', fixture.config]);

    expect(code).not.toBe(0);
    expect(problems[0]).toMatchObject({
      message: expect.stringContaining('is tainted'),
      fix: expect.stringContaining('docs/recover-engines.md#if-the-disable-was-interrupted'),
    });
  });

  async function expectLatestValues(vault: VaultNode): Promise<void> {
    for (const path of SECRETS) {
      const { json } = await vault.request('GET', path, undefined, vault.rootToken);
      expect(json.data, path).toMatchObject({ data: { password: `latest of ${path}` } });
    }
  }

  /** Fills `apps/`, takes the snapshot `complete`, and disables the engine until Vault has deleted this record. */
  async function createHalfDisabledEngine(record: string) {
    const vault = await vaultForTest({ extraConfig: 'raw_storage_endpoint = true' });
    // If this process stalls, Vault can finish the disable first. The setup then starts over.
    for (let attempt = 0; attempt < 10; attempt += 1) {
      const fixture = await createRecoveryFixture(vault);
      await configureDaemon(fixture, { retain: 3 });
      await vault.write('sys/mounts/apps', { type: 'kv', options: { version: '2' } });
      for (const age of ['first', 'second', 'latest'])
        for (const path of SECRETS) await vault.write(path, { data: { password: `${age} of ${path}` } });
      const complete = await fixture.take();
      await interruptDisable(vault, record);
      const mounts = await vault.until('the list of engines', async () => {
        const { json } = await vault.request('GET', 'sys/mounts', undefined, vault.rootToken);
        return json.data as object | undefined;
      });
      if ('apps/' in mounts) return { vault, fixture, complete };
    }
    throw new Error('Vault finished each disable before the test could interrupt it');
  }

  /** Starts to disable `apps/`, and stops Vault's deletions as soon as this record is gone. */
  async function interruptDisable(vault: VaultNode, record: string): Promise<void> {
    const read = (path: string) => vault.request('GET', path, undefined, vault.rootToken);
    const { uuid } = (await read('sys/mounts/apps')).json.data as { uuid: string };
    const { keys } = (await read(`sys/raw/logical/${uuid}/?list=true`)).json.data as { keys: string[] };
    const isGone = async () => (await read(`sys/raw/logical/${uuid}/${keys[0]}${record}`)).status === 404;
    expect(await isGone()).toBe(false);
    const logStart = (await readFile(vault.logFile, 'utf8')).length;

    const options = { method: 'DELETE', headers: { 'X-Vault-Token': vault.rootToken } };
    const disable = request(`${vault.address}/v1/sys/mounts/apps`, options);
    disable.on('error', () => {}).end();
    await untilTrue(isGone);
    disable.destroy();

    // Vault stops if its client hangs up, as after Ctrl-C. OpenBao continues unless it crashes.
    if (TESTED_PROGRAM === 'bao') {
      await vault.kill();
      await vault.restart();
      return;
    }
    await vault.until('the end of the disable', async () => {
      const log = await readFile(vault.logFile, 'utf8');
      return /unmount failed|successfully unmounted/.test(log.slice(logStart));
    });
  }
});

describe.each(TESTED_SERVER === OPENBAO ? ['', 'team/'] : [''])('in the namespace "%s"', (namespace) => {
  beforeAll(async () => {
    if (namespace) await node.write(`sys/namespaces/${namespace.slice(0, -1)}`);
  });

  /** The usual policy of the daemon cannot read the mounts of namespaces, so it gets the root token. */
  async function createHost(): Promise<RecoveryFixture> {
    const fixture = await createRecoveryFixture(node, {}, { isOperatorRoot: true });
    await configureDaemon(fixture, { token: node.rootToken });
    return fixture;
  }

  it('recovers a wiped folder', async () => {
    const fixture = await createHost();
    await node.write(`${namespace}sys/mounts/shop/wiped`, { type: 'kv' });
    await writeAll(`${namespace}shop/wiped/app/`, 'right');
    await fixture.take();
    await removeAll(`${namespace}shop/wiped/app/`);

    await followAlert(fixture);

    await expectServed(`${namespace}shop/wiped/app/`, 'right');
  });

  it('recovers a disabled engine', async () => {
    const fixture = await createHost();
    await node.write(`${namespace}sys/mounts/shop/disabled`, { type: 'kv' });
    await writeAll(`${namespace}shop/disabled/`, 'right');
    await fixture.take();
    await send('DELETE', `${namespace}sys/mounts/shop/disabled`);

    await followAlert(fixture);

    await expectServed(`${namespace}shop/disabled/`, 'right');
  });
});
