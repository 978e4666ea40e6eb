// Tests what the commands say about a cluster without recovery keys, and follows their advice.

import { join } from 'node:path';
import { expect } from 'vitest';
import {
  clusterNameOf,
  createRecoveryFixture,
  runRestore,
  secretOf,
} from '../../../support/fixtures/recovery-fixture.ts';
import { itConcurrent } from '../../../support/helpers/test-end.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';
import {
  CREATE_KEYS_COMMAND,
  createRecoveryKeys,
  INITIALIZE_STANZA,
  startOpenBao,
  startSelfInitialized,
  untilServing,
} from './self-initialized.ts';

const KEY_PROMPT = 'Unseal or recovery key';
const pressEnter = async () => '';

itConcurrent('check warns on every node until the cluster has recovery keys, but does not fail', async () => {
  const { node, seal } = await startSelfInitialized();
  const standby = await startOpenBao(seal, 'standby');
  await standby.request('PUT', 'sys/storage/raft/join', { leader_api_addr: node.address, non_voter: true });
  await untilServing(standby);
  const check = async (server: VaultNode) => {
    const { call, directory } = await createRecoveryFixture(server);
    const output = await call(['check', '--json', '--config', join(directory, 'snapshot.json')]);
    expect(output.code, JSON.stringify(output)).toBe(0);
    return output.problems.filter(({ message }) => message.includes('recovery keys'));
  };
  const warning = { fix: expect.stringContaining(`"${CREATE_KEYS_COMMAND}"`) };
  for (const server of [node, standby]) expect(await check(server)).toMatchObject([warning]);
  await createRecoveryKeys(node);
  for (const server of [node, standby]) expect(await check(server)).toEqual([]);
});

itConcurrent('the commands that need recovery keys refuse before they ask anything', async () => {
  const { node, fixture } = await startSelfInitialized();
  const name = await fixture.take();
  await node.request('DELETE', 'app/secret', undefined, node.rootToken);
  for (const command of [
    ['recover', 'app/secret'],
    ['diff', name],
    ['verify', name, '--keys', '-'],
    ['emergency-kit', join(fixture.directory, 'kit.json')],
    ['drill', '--keys', '-'],
  ]) {
    const output = await fixture.call([...command, '--json', '--config', fixture.config], {}, pressEnter);
    expect(output, command[0]).toMatchObject({
      code: 5,
      stderr: expect.not.stringMatching(`${KEY_PROMPT}|Type the name`),
      problems: [
        {
          message: expect.stringContaining('had no recovery keys'),
          fix: expect.stringContaining(`"${CREATE_KEYS_COMMAND}"`),
        },
      ],
    });
  }
});

itConcurrent('restore warns that newer recovery keys stop working, and says how to get others', async () => {
  const { node, fixture } = await startSelfInitialized();
  await fixture.take();
  await createRecoveryKeys(node);
  await node.write('app/secret', { value: 'second' });
  const output = await runRestore(fixture, '--confirm', await clusterNameOf(node));
  expect(output.code, output.stderr).toBe(0);
  expect(output.stderr).toContain('the snapshot has no recovery keys');
  expect(JSON.stringify(output.rows)).toContain(CREATE_KEYS_COMMAND);
  expect(await secretOf(node)).toBe('first');

  await node.terminate();
  await node.start();
  await untilServing(node);
  expect(await createRecoveryKeys(node)).toHaveLength(5);
});

itConcurrent('bootstrap names the "initialize" stanza, and needs no keys once it is removed', async () => {
  const { node, fixture, seal } = await startSelfInitialized();
  await node.write('app/secret', { value: 'second' });
  await fixture.take();
  await node.kill();
  const bootstrapNewNode = async (config: string) => {
    const newNode = await startOpenBao(config);
    if (config.includes(INITIALIZE_STANZA)) await untilServing(newNode);
    const settings = { recovery: {}, local_storage: { path: fixture.destination } };
    const host = await createRecoveryFixture(newNode, settings);
    const args = ['bootstrap', '--json', '--config', host.config, '--keys', '-'];
    return { newNode, output: await host.call(args, {}, pressEnter) };
  };

  const refusal = (await bootstrapNewNode(`${seal}\n${INITIALIZE_STANZA}`)).output;
  expect(refusal.problems).toMatchObject([{ fix: expect.stringContaining('"initialize" stanza') }]);

  const { newNode, output } = await bootstrapNewNode(seal);
  expect(output.code, output.stderr).toBe(0);
  expect(output.stderr).not.toContain(KEY_PROMPT);
  expect(output.summary?.at(-1)).toContain(CREATE_KEYS_COMMAND);

  // An operator puts the stanza back.
  await newNode.terminate();
  Object.assign(newNode.settings, { extraConfig: `${seal}\n${INITIALIZE_STANZA}` });
  await newNode.start();
  expect(await untilServing(newNode)).toBe('second');
  expect(await createRecoveryKeys(newNode)).toHaveLength(5);
});
