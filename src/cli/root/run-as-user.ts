// Runs a command again as another user, without the help of systemd. This process stays root, and only passes
// on the output and the signals.

import { once } from 'node:events';
import { isAbsolute, resolve } from 'node:path';
import type { Host } from '../../base/host.ts';
import type { Environment } from '../../base/secret.ts';
import { findAccount, type User } from '../../base/users/accounts.ts';
import { startAsUser } from '../../base/users/switch-user.ts';
import { REPLACEABLE_FILE_GUIDE } from '../../configuration/file-repairs.ts';
import {
  findUnknownVariables,
  listKeyVariables,
  selectSettingVariables,
} from '../../configuration/keys/variables.ts';
import { mightContainSecret } from '../../configuration/parse/apply-variables.ts';
import { findOldUnitDirectory } from '../../configuration/service.ts';
import { prepareStateDirectoryFor } from '../../configuration/state-directory.ts';
import { DRIVERS } from '../../drivers/drivers.ts';
import { advise, SnapshotError } from '../../errors.ts';

/** The variables of root that the other user gets, because they are not secret. */
const PUBLIC_VARIABLES = [
  /^(PATH|LANG|LC_\w+|TZ|TERM|NO_COLOR)$/,
  // These connect the daemon with its supervisor.
  /^(JOURNAL_STREAM|NOTIFY_SOCKET|WATCHDOG_USEC|INVOCATION_ID|MAINPID|KUBERNETES_SERVICE_HOST)$/,
  // These say where the servers are, and how to recognize them.
  /^(VAULT|BAO)_(ADDR|NAMESPACE|CACERT|CAPATH|TLS_SERVER_NAME|SKIP_VERIFY)$/,
  /^(AWS_(DEFAULT_)?REGION|AWS_EC2_METADATA_DISABLED|NODE_EXTRA_CA_CERTS|SSL_CERT_(FILE|DIR))$/,
  /^(https?|no)_proxy$/i,
];
/** Matches a URL with a user or a password, but not the name of an abstract socket, which begins with "@". */
const HAS_CREDENTIALS = /.@/;

/** Returns the command's exit code. `config` is the path of the command's configuration file. */
export async function runAsUser(
  user: User,
  config: string,
  host: Host,
  variables: Environment,
): Promise<number> {
  // The other process does not get unknown variables, which might be secrets, so it cannot report them.
  for (const { name, fix, isDangerous } of findUnknownVariables(host.env, DRIVERS)) {
    const message = `environment, ${name}: unknown variable: ${fix}`;
    if (isDangerous) throw new SnapshotError('config_invalid', message);
    (await import('../render/print.ts')).printNotice(message, host);
  }
  const oldUnitDirectory = await findOldUnitDirectory();
  const env = {
    ...selectPublicVariables(host.env),
    ...selectSettings(host.env),
    ...variables,
    HOME: (await findAccount(user.uid))?.home ?? '/',
    STATE_DIRECTORY:
      oldUnitDirectory?.uid === user.uid ? oldUnitDirectory.path : await prepareStateDirectoryFor(user, host),
  };
  // The other user might be unable to enter our working directory, and would then look for the file in "/".
  const args = isAbsolute(config) ? host.argv : [...host.argv, '--config', resolve(config)];
  const child = await startAsUser(user, host, { args, env, directory: resolve('.') });

  child.stdout?.setEncoding('utf8').on('data', host.out);
  child.stderr?.setEncoding('utf8').on('data', host.err);
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGUSR1'] as const)
    host.on(signal, () => child.kill(signal));

  await once(child, 'close');
  if (child.exitCode !== null) return child.exitCode;
  throw new SnapshotError('stopped', `the process of user ${user.uid} was stopped by ${child.signalCode}`);
}

/**
 * Returns root's variables that set keys. Throws if one might contain a secret: the other user must not get it,
 * and without it, the command would run with other settings, for example without `signing_key`.
 */
function selectSettings(env: Environment): Environment {
  const texts = selectSettingVariables(env);
  const settings: Record<string, string> = {};
  for (const variable of listKeyVariables(DRIVERS)) {
    const text = texts.get(variable.name);
    if (text === undefined) continue;
    if (mightContainSecret(text, variable))
      throw new SnapshotError('refused', `${variable.name}: root does not pass a secret to another user`, {
        advice: advise`run this as the other user, or repair that file (${REPLACEABLE_FILE_GUIDE})`,
      });
    settings[variable.name] = text;
  }
  return settings;
}

export function selectPublicVariables(env: Environment): Environment {
  const isPublic = ([name, value = '']: [string, string | undefined]) =>
    PUBLIC_VARIABLES.some((pattern) => pattern.test(name)) && !HAS_CREDENTIALS.test(value);
  return Object.fromEntries(Object.entries(env).filter(isPublic));
}
