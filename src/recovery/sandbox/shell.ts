// Runs the operator's shell or command against an isolated server. There, `vault` and `bao` must only ever
// talk to that server, so the operator's own settings for the live cluster are moved to variables that begin
// with `LIVE_`. The helper `live` puts them back for a single command, as in `live vault kv get secret/db`.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { statSync } from 'node:fs';
import { mkdir, symlink, writeFile } from 'node:fs/promises';
import { resolve } from 'node:path';
import type { Secret } from '../../base/secret.ts';
import { SnapshotError, throwIfAborted, toExpectedError, tryOrUndefined } from '../../errors.ts';
import type { Snapshot } from '../../selection/read-snapshot.ts';
import type { Recovery } from '../recovery.ts';
import type { RecoveryServer } from '../recovery-server.ts';
import { externalServerUrl, type OpenedSnapshot, RAW_ENDPOINT_SETTING } from './sandbox.ts';

/**
 * These environment variables tell `vault` and `bao` which server to use. Each name exists with the prefixes
 * `VAULT_` and `BAO_`. If both are set, OpenBao prefers `BAO_`.
 */
const CLIENT_VARIABLES = ['ADDR', 'TOKEN', 'AGENT_ADDR', 'PROXY_ADDR', 'HTTP_PROXY', 'CONFIG_PATH', 'CACERT'];

/** The helper `live`, which runs its arguments against the live cluster, with the operator's own settings. */
const LIVE_SCRIPT = `#!/bin/sh
for name in ${CLIENT_VARIABLES.join(' ')}; do
  unset "VAULT_$name" "BAO_$name"
  eval "value=\\$LIVE_$name"
  [ -z "$value" ] || export "VAULT_$name=$value"
done
exec "$@"
`;

/**
 * A token helper that keeps tokens in the server's directory. Without it, `vault login` would overwrite the
 * operator's saved token for the live cluster.
 */
const TOKEN_HELPER_SCRIPT = `#!/bin/sh
token=$(dirname "$0")/token
case $1 in
  get) cat "$token" 2>/dev/null || true ;;
  store) cat >"$token" ;;
  erase) rm -f "$token" ;;
esac
`;

/**
 * The shell skips the operator's startup files. Those files could set VAULT_ADDR, even before each prompt,
 * and commands would then change the live cluster.
 */
const INTERACTIVE_SHELL = ['bash', '--norc', '-i'];

export function requirePrograms(recovery: Recovery, command: readonly string[]): void {
  const [program = ''] = command.length > 0 ? command : INTERACTIVE_SHELL;
  // `runShell` creates these programs itself.
  const providedPrograms = externalServerUrl(recovery) ? ['live'] : ['live', 'vault', 'bao'];
  const directories = recovery.host.env.PATH?.split(':') ?? [];
  const isFile = (path: string) => tryOrUndefined(() => statSync(path).isFile()) === true;
  for (const name of ['setpriv', program]) {
    const paths = name.includes('/') ? [name] : directories.map((directory) => resolve(directory, name));
    if (providedPrograms.includes(name) || paths.some(isFile)) continue;
    throw new SnapshotError('usage', 'command not found', {
      subject: name,
      advice: 'correct its name, or install it',
    });
  }
}

/**
 * Runs the command, or an interactive shell if it is empty, and returns its exit code. Throws if the isolated
 * server ends first.
 */
export async function runShell(
  recovery: Recovery,
  { takenAt }: Snapshot,
  { directory, binary, server, logIn }: OpenedSnapshot,
  { command, needsRaw }: { readonly command: readonly string[]; readonly needsRaw: boolean },
): Promise<number> {
  const token = await logIn();
  if (needsRaw) await checkRawAccess(recovery, server, token);

  const binDirectory = `${directory}/bin`;
  await installHelpers(binDirectory, binary);

  const operatorEnv = moveSettingsToLiveVariables(recovery);
  const time = `${takenAt.toISOString().slice(0, 16).replace('T', ' ')} UTC`;
  const env = {
    ...operatorEnv,
    VAULT_ADDR: server.address,
    VAULT_TOKEN: token.reveal(),
    VAULT_CONFIG_PATH: `${binDirectory}/client.hcl`,
    PATH: `${binDirectory}:${operatorEnv.PATH}`,
    PS1: `\\[\\e[7m\\] Vault as of ${time} \\[\\e[0m\\] $ `,
    PROMPT_COMMAND: undefined,
    // With an empty HISTFILE, bash saves no history.
    HISTFILE: '',
  };
  if (command.length === 0)
    recovery.print(`Vault as of ${time}. Use "live COMMAND" for the live cluster, "exit" to clean up.`);

  recovery.host.terminal.showInput();
  // With `--pdeathsig`, the shell ends when this process does, even after `kill -9`.
  const args = ['--pdeathsig', 'HUP', '--', ...(command.length > 0 ? command : INTERACTIVE_SHELL)];
  const child = spawn('setpriv', args, { env, stdio: 'inherit' });
  server.signal.addEventListener('abort', () => child.kill('SIGHUP'), { once: true });
  const [exitCode] = (await once(child, 'close')) as [number | null];
  throwIfAborted(server.signal);
  return exitCode ?? 1;
}

/**
 * Throws if the server has no `sys/raw`, which can happen if the operator has started it. A token that cannot use
 * `sys/raw` only gets a warning, because the operator can still log in with another one in the shell.
 */
async function checkRawAccess({ print }: Recovery, server: RecoveryServer, token: Secret): Promise<void> {
  try {
    await server.call({ path: 'sys/raw/core?list=true', token });
  } catch (error) {
    const { httpStatus } = toExpectedError(error, server.signal);
    if (httpStatus === 404) {
      const advice = `start a new, empty server with "${RAW_ENDPOINT_SETTING}", then run this again`;
      throw server.makeError('refused', 'sys/raw is disabled', advice);
    }
    if (httpStatus !== 403) throw error;
    print("--raw: the shell's token cannot list sys/raw, so log in there with one that can");
  }
}

async function installHelpers(binDirectory: string, serverBinary: string | undefined): Promise<void> {
  await mkdir(binDirectory);
  // The server's binary is also the client, so link it as `vault` and `bao`. If the operator has started the
  // server, we do not know its binary, and the shell uses the client in the operator's PATH.
  if (serverBinary)
    for (const name of ['vault', 'bao']) await symlink(serverBinary, `${binDirectory}/${name}`);
  await writeFile(`${binDirectory}/live`, LIVE_SCRIPT, { mode: 0o700 });
  await writeFile(`${binDirectory}/keep-token`, TOKEN_HELPER_SCRIPT, { mode: 0o700 });
  await writeFile(`${binDirectory}/client.hcl`, `token_helper = "${binDirectory}/keep-token"\n`);
}

/**
 * Returns the operator's environment, with variables such as VAULT_ADDR renamed to LIVE_ADDR. If the operator
 * has not set the URL or the CA certificate, they come from the configuration.
 */
function moveSettingsToLiveVariables({ host, loaded }: Recovery): Record<string, string | undefined> {
  const { addr, tls } = loaded.values;
  const env: Record<string, string | undefined> = {
    ...host.env,
    LIVE_ADDR: [addr].flat()[0],
    LIVE_CACERT: tls.ca_cert,
  };
  for (const name of CLIENT_VARIABLES) {
    env[`LIVE_${name}`] = host.env[`BAO_${name}`] || host.env[`VAULT_${name}`] || env[`LIVE_${name}`];
    delete env[`BAO_${name}`];
    delete env[`VAULT_${name}`];
  }
  return env;
}
