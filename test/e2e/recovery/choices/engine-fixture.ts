// The tests in this folder check which value `recover` writes, judged by what Vault serves afterwards. This
// file gives each test its own KV secrets engine on a shared server, and plays the operator.

import { expect } from 'vitest';
import { fieldOf } from '../../../../src/base/fields.ts';
import { createRecoveryFixture, type RecoveryOutput } from '../../../support/fixtures/recovery-fixture.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';

/** The questions of `recover`, each with a part of its prompt. */
const QUESTIONS = {
  key: /Unseal or recovery key/,
  change: /which change\?/,
  write: /Write /,
  secrets: /Recover which\?/,
  other: /^/,
} as const;

type Question = keyof typeof QUESTIONS;

interface Dialog extends RecoveryOutput {
  /** The questions that the command has asked, in order. */
  readonly questions: readonly string[];
}

let engineCount = 0;

/** Enables a new secrets engine, and creates a host that takes snapshots and has no unseal keys. */
export async function createEngineFixture(node: VaultNode, type: 'kv-v2' | 'kv' = 'kv-v2') {
  const mount = `engine-${++engineCount}`;
  const send = (method: string, path: string) => node.request(method, path, undefined, node.rootToken);
  const isVersioned = type === 'kv-v2';
  const dataPath = (name: string) => `${mount}/${isVersioned ? 'data/' : ''}${name}`;
  const enable = () => node.write(`sys/mounts/${mount}`, { type });
  await enable();
  const host = await createRecoveryFixture(node, { recovery: {} });
  const args = ['recover', '--json', '--config', host.config];
  const keys = ['--keys', `${host.directory}/keys`];

  return {
    mount,
    host,
    send,
    enable,
    put: (name: string, value: string) =>
      node.write(dataPath(name), isVersioned ? { data: { value } } : { value }),
    purge: (name: string) => send('DELETE', `${mount}/${isVersioned ? 'metadata/' : ''}${name}`),
    softDelete: (name: string) => send('DELETE', dataPath(name)),
    destroy: (name: string, version: number) =>
      node.write(`${mount}/destroy/${name}`, { versions: [version] }),

    /** Returns the value of each of these secrets, or undefined if Vault does not serve it. */
    async served(...names: readonly string[]) {
      const values: unknown[] = [];
      for (const name of names) {
        const { data } = (await send('GET', dataPath(name))).json;
        values.push(fieldOf(isVersioned ? fieldOf(data, 'data') : data, 'value'));
      }
      return values;
    },

    /** Runs `recover` as a script would, with the keys in a file. */
    recover: (...words: readonly string[]) => host.call([...args, ...keys, '--yes', ...words]),

    /** Runs `recover` as a script would that has this token, and no keys. */
    recoverWithoutKeys: (words: readonly string[], token = node.adminToken) =>
      host.call([...args, '--yes', ...words], { VAULT_TOKEN: token }),

    /** Runs `recover` in a terminal. Types the unseal key when asked, and otherwise the next of these answers. */
    async recoverInTerminal(words: readonly string[], answers: readonly string[]): Promise<Dialog> {
      const remaining = [...answers];
      const questions: Question[] = [];
      const output = await host.call([...args, ...words], {}, async (prompt) => {
        const question = toQuestion(prompt);
        questions.push(question);
        return (question === 'key' ? node.keys[0] : remaining.shift()) ?? '';
      });
      return { ...output, questions };
    },

    /** Runs a command that `recover` has printed. */
    async runPrinted(command: string | undefined): Promise<RecoveryOutput> {
      expect(command).toBeDefined();
      return await host.call(command!.split(' '));
    },
  };
}

function toQuestion(prompt: string): Question {
  return (Object.keys(QUESTIONS) as Question[]).find((question) => QUESTIONS[question].test(prompt))!;
}

/** Returns the arguments of each command that ends a fix, in order. */
export function printedCommands({ problems }: RecoveryOutput): readonly string[] {
  return problems.flatMap(({ fix }) => /vault-snapshotd (recover [^"]+)"?$/.exec(fix ?? '')?.[1] ?? []);
}

/** Starts the clock that `readServerTime` reads. */
export const mountClock = (node: VaultNode) => node.write('sys/mounts/clock', { type: 'kv-v2' });

/** Returns a time on the server's clock that is after everything so far, and before everything that follows. */
export async function readServerTime(node: VaultNode): Promise<string> {
  const times = new Set<string>();
  while (times.size < 3) {
    const { data } = await node.write('clock/data/tick', { data: {} });
    times.add(new Date(String(fieldOf(data, 'created_time'))).toISOString());
  }
  return [...times][1]!;
}
