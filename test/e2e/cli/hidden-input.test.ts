// Types secrets into a real terminal, in which an interactive shell has started the command. No secret may appear on
// the screen or reach that shell, and the terminal must get its settings back.

import { execFileSync } from 'node:child_process';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { toShellWord } from '../../../src/base/text/shell-word.ts';
import { clusterNameOf, createRecoveryFixture } from '../../support/fixtures/recovery-fixture.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { until } from '../../support/helpers/wait.ts';
import { runInProcess } from '../../support/program/in-process.ts';
import { BUNDLE_COMMAND } from '../../support/program/program.ts';
import { Terminal } from '../../support/program/terminal.ts';
import { removeVault, startVault } from '../../support/servers/vault/vault.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';

const SECRET = 'https://hooks.test/never-show-this';
/** The operator pastes the secret three times, and the last line is incomplete. */
const REPEATED_SECRET = `${SECRET}\r${SECRET}\r${SECRET}`;
const CTRL_C = '\u0003';
const CTRL_D = '\u0004';
const CTRL_V = '\u0016';
const CTRL_Z = '\u001a';
const CTRL_BACKSLASH = '\u001c';
const PROMPT = 'ready> ';
/** When a job stops, bash turns the echo on for good, and dash changes nothing. */
const SHELLS = { bash: ['bash', '--norc', '-i'], dash: ['dash', '-i'] };

/** Starts a command in an interactive shell, and waits for its first question. */
async function start(shell: keyof typeof SHELLS, command: readonly string[], question: string) {
  const HOME = await scratchDirectory();
  const terminal = new Terminal(SHELLS[shell], { PS1: PROMPT, HOME, HISTFILE: '' });
  await terminal.until(PROMPT);
  const line = command.map(toShellWord).join(' ');
  await writeFile(join(HOME, 'run'), `ulimit -c 0; echo "$$ $(tty) $(stty -g)" >~/facts; exec ${line}`);
  terminal.type('sh ~/run\r');
  await terminal.until(question);
  const [pid, device = '', settings] = (await readFile(join(HOME, 'facts'), 'utf8')).trim().split(' ');
  const stty = (flag: string) => execFileSync('stty', ['-F', device, flag], { encoding: 'utf8' });
  const enter = async (keys: string) => {
    terminal.type(keys);
    await terminal.until(PROMPT);
  };
  const isInState = async (state: string) =>
    (await readFile(`/proc/${pid}/stat`, 'utf8')).includes(`) ${state} `);
  // If a signal arrives just before `read` begins, a script only runs its trap after the input.
  await until('the command to wait for input', () => isInState('S'));

  return {
    terminal,
    pid: Number(pid),
    enter,
    isInState,
    // At its own prompt, bash also turns the echo off, but together with "icanon".
    untilHidden: () => until('the echo to be off', async () => / icanon .* -echo /.test(stty('-a'))),
    async expectCleanExit(code: number, secrets: readonly string[] = [SECRET]) {
      await terminal.until(PROMPT);
      await enter('echo "exit code $?, settings $(stty -g)."\r');
      for (const secret of secrets) expect(terminal.screen).not.toContain(secret);
      expect(terminal.screen).toContain(`exit code ${code}, settings ${settings}.`);
    },
  };
}

async function startInit(shell: keyof typeof SHELLS, nodeOptions: readonly string[] = []) {
  const out = await scratchDirectory();
  const [node, bundle] = BUNDLE_COMMAND;
  const command = [node, ...nodeOptions, bundle, 'init', 'local', '--ask', 'webhook', '--out', out];
  const session = await start(shell, command, 'Webhook URL');
  return { ...session, readAnswer: () => readFile(join(out, 'snapshot.env'), 'utf8') };
}

/** Writes create-role.sh, and a stand-in for `vault` that saves its token. Returns their directory. */
async function writeScript(beforePolicy = ':'): Promise<string> {
  const out = await scratchDirectory();
  await runInProcess(['init', 'local', '--out', out]);
  const vault = `#!/bin/sh
[ "$1" != token ] || exit 2
echo "$VAULT_TOKEN" >${out}/token
[ "$1" != policy ] || { ${beforePolicy}; }
echo done`;
  await writeFile(join(out, 'vault'), vault, { mode: 0o755 });
  return out;
}

async function startScript(shell: keyof typeof SHELLS, interpreter: string, beforePolicy?: string) {
  const out = await writeScript(beforePolicy);
  const command = ['env', `PATH=${out}:/usr/bin:/bin`, ...interpreter.split(' '), `${out}/create-role.sh`];
  const session = await start(shell, command, 'Your Vault token: ');
  return { ...session, readAnswer: () => readFile(join(out, 'token'), 'utf8') };
}

const INTERPRETERS = ['dash', 'bash', 'bash --posix'];

describe.each([
  { name: 'init --ask', startIn: startInit, codes: { stop: 143, quit: 131, alarm: 142 } },
  ...INTERPRETERS.map((interpreter) => ({
    name: `${interpreter} create-role.sh`,
    startIn: (shell: keyof typeof SHELLS) => startScript(shell, interpreter),
    codes: { stop: 130, quit: 130, alarm: 130 },
  })),
])('$name', ({ startIn, codes }) => {
  it('discards a secret that is pasted too often', async () => {
    const { terminal, expectCleanExit, readAnswer } = await startIn('dash');
    terminal.type(REPEATED_SECRET);
    await expectCleanExit(0);
    expect(await readAnswer()).toContain(SECRET);
  });

  it.each(['bash', 'dash'] as const)('hides the secret after Ctrl-Z and fg in %s', async (shell) => {
    const { terminal, enter, untilHidden, expectCleanExit, readAnswer } = await startIn(shell);
    await enter(CTRL_Z);
    terminal.type('fg\n');
    await untilHidden();
    terminal.type(`${SECRET}\r`);
    await expectCleanExit(0);
    expect(await readAnswer()).toContain(SECRET);
  });

  it.each([
    ['Ctrl-C', CTRL_C, codes.stop],
    ['Ctrl-\\', CTRL_BACKSLASH, codes.quit],
  ])('restores the terminal after %s', async (_name, key, code) => {
    const { terminal, expectCleanExit } = await startIn('dash');
    terminal.type(`${SECRET}${key}`);
    await expectCleanExit(code);
  });

  it.each([
    ['SIGTERM', codes.stop],
    ['SIGHUP', codes.stop],
    ['SIGQUIT', codes.quit],
    ['SIGALRM', codes.alarm],
  ])('discards an incomplete line after %s', async (signal, code) => {
    const { terminal, pid, expectCleanExit } = await startIn('dash');
    await terminal.typeUnseen(SECRET);
    process.kill(pid, signal);
    await expectCleanExit(code);
  });
});

describe('a command', () => {
  it('leaves the input to the shell after bg, and hides the secret after fg', async () => {
    const { terminal, enter, isInState, untilHidden, expectCleanExit } = await startInit('bash');
    // Reads of stdin can only block once the command has run "stty" after its first read.
    await enter(CTRL_Z);
    terminal.type('fg\n');
    await untilHidden();
    await enter(CTRL_Z);
    await enter('bg\n');
    await until('the command to wait', () => isInState('S'));
    // The second line waits in the terminal while Node starts.
    await enter(`${toShellWord(process.execPath)} -e 0; read -r line\ntext\n`);
    terminal.type('fg\n');
    await untilHidden();
    terminal.type(`${SECRET}\r`);
    await expectCleanExit(0);
  });

  it('discards waiting input after an error', async () => {
    const { terminal, expectCleanExit } = await startInit('dash');
    terminal.type(`no URL\r${REPEATED_SECRET}`);
    await expectCleanExit(2);
  });

  it('discards waiting input after a crash', async () => {
    const crash = 'data:text/javascript,process.on("SIGURG", () => { throw new Error("crash"); })';
    const { terminal, pid, expectCleanExit } = await startInit('dash', ['--import', crash]);
    await terminal.typeUnseen(SECRET);
    process.kill(pid, 'SIGURG');
    await expectCleanExit(70);
  });

  it('can be ended while it is suspended', async () => {
    const { pid, enter } = await startInit('bash');
    await enter(CTRL_Z);
    await enter('kill %1\r');
    await until('the process to end', () =>
      readFile(`/proc/${pid}/cmdline`, 'utf8').then((text) => !text, Boolean),
    );
  });

  it('leaves type-ahead to the shell if it asks for no secret', async () => {
    const terminal = new Terminal(SHELLS.dash, { PS1: PROMPT });
    const command = [...BUNDLE_COMMAND, 'init', 'local', '--out', await scratchDirectory()];
    terminal.type(`${command.map(toShellWord).join(' ')}\recho "exit code $?"\r`);
    await terminal.until('exit code 0');
  });
});

describe.each(INTERPRETERS)('%s create-role.sh', (interpreter) => {
  it('hides the token after Ctrl-Z, bg and fg', async () => {
    const { terminal, enter, isInState, untilHidden, expectCleanExit } = await startScript(
      'bash',
      interpreter,
    );
    await enter(CTRL_Z);
    await enter('bg\n');
    await until('the script to stop again', () => isInState('T'));
    terminal.type('fg\n');
    await untilHidden();
    terminal.type(`${SECRET}\r`);
    await expectCleanExit(0);
  });

  it('hides what is typed while it talks to Vault, even after Ctrl-Z', async () => {
    // Like `vault`, the stand-in reads the policy first. By then, bash has started both sides of the pipe. While it
    // starts a command, Ctrl-Z can stop that command in spite of the trap.
    const wait = 'cat >/dev/null; echo waiting; read -r line </dev/tty';
    const { terminal, expectCleanExit } = await startScript('bash', interpreter, wait);
    terminal.type(`${SECRET}\r`);
    await terminal.until('waiting');
    terminal.type(`${CTRL_Z}${REPEATED_SECRET}`);
    await expectCleanExit(0);
  });

  it('reads the token from a pipe', async () => {
    const out = await writeScript();
    const options = { input: SECRET, env: { PATH: `${out}:/usr/bin:/bin` }, stdio: 'pipe' } as const;
    execFileSync('sh', ['-c', `${interpreter} ${out}/create-role.sh`], options);
    expect(await readFile(join(out, 'token'), 'utf8')).toBe(`${SECRET}\n`);
  });
});

describe('a recovery', () => {
  let node: VaultNode;

  beforeAll(async () => {
    node = await startVault({ shares: 3, threshold: 2 });
    await node.write('sys/mounts/kv', { type: 'kv' });
  });

  afterAll(() => node && removeVault(node));

  async function startRecovery(shell: keyof typeof SHELLS, ...args: readonly string[]) {
    const fixture = await createRecoveryFixture(node, { recovery: {} });
    await node.write('kv/lost', { user: 'ada' });
    await fixture.take();
    await node.request('DELETE', 'kv/lost', undefined, node.rootToken);
    return await start(shell, [...BUNDLE_COMMAND, ...args, '--config', fixture.config], 'Your Vault token: ');
  }

  /** Keeps the command between two questions, because it waits for a response. */
  function pauseVault(): void {
    onTestFinished(() => node.resume());
    node.pause();
  }

  it.each([
    { commands: [] },
    { commands: [CTRL_Z] },
    { commands: [CTRL_Z, 'bg\r'] },
  ])('hides keys that are pasted before their prompt, after $commands', async ({ commands }) => {
    const { terminal, enter, untilHidden, expectCleanExit } = await startRecovery(
      'bash',
      'recover',
      'kv/lost',
    );
    pauseVault();
    terminal.type(`${node.adminToken}\r`);
    await terminal.until('\n');
    for (const command of commands) await enter(command);
    if (commands.length > 0) terminal.type('fg\r');
    await untilHidden();
    terminal.type(`${node.keys.join('\r')}\r`);
    node.resume();
    await terminal.until('[y/N] ');
    terminal.type('yes\r');
    await expectCleanExit(0, [node.adminToken, ...node.keys]);
    expect(terminal.screen).toContain('[y/N] yes\n');
  });

  it('never takes hidden input as the answer to a visible question', async () => {
    const { terminal, expectCleanExit } = await startRecovery('dash', 'recover', 'kv/lost');
    // After Ctrl-V, Enter does not end the terminal's line, so the command reads the "no" along with the keys.
    terminal.type(`${node.adminToken}\r${node.keys[0]}\r${node.keys[1]}${CTRL_V}\rno\r`);
    await terminal.until('[y/N] ');
    terminal.type('y\r');
    await expectCleanExit(0, [node.adminToken, ...node.keys]);
    expect(terminal.screen).toContain('recovered (was missing)');
  });

  it('takes the end of the input as a "no"', async () => {
    const keys = join(await scratchDirectory(), 'keys');
    await writeFile(keys, node.keys.join('\n'), { mode: 0o600 });
    const args = ['recover', 'kv/lost', '--keys', keys, '--keys', '-'];
    const { terminal, expectCleanExit } = await startRecovery('dash', ...args);
    terminal.type(`${node.adminToken}\r${CTRL_D}`);
    await terminal.until('[y/N] ');
    await expectCleanExit(5, [node.adminToken]);
  });

  it('discards a repeated token before a visible question, and hides input again after it', async () => {
    const { terminal, untilHidden } = await startRecovery('dash', 'restore');
    const name = await clusterNameOf(node);
    terminal.type(`${node.adminToken}\r${node.adminToken}\r${node.adminToken}`);
    await terminal.until('Type the cluster name');
    pauseVault();
    terminal.type(`${name}\r`);
    await terminal.until(`: ${name}\n`);
    await untilHidden();
    expect(terminal.screen).not.toContain(node.adminToken);
    terminal.type(CTRL_C);
  });
});
