// If the operator has started this command with sudo, the commands that it recommends need sudo, too. Only `render/`
// adds it, so alerts, logs and JSON never have it.

import { type Host, isJournal } from '../base/host.ts';
import { type Advice, RichText, type TextPart } from '../errors.ts';

/** When root runs a command as another user, this variable passes on the result of `findSudoPrefix`. */
export const SUDO_VARIABLE = 'VAULT_SNAPSHOTD_SUDO';

/** sudo usually drops these variables. If one is set anyway, the next command needs it, too. */
const CALLER_VARIABLE = /^(VAULT|BAO|AWS|AZURE|GOOGLE|INFISICAL|RESTIC|RUSTIC)_\w+$/;

/** Matches the commands that manage the service, or repair the permissions of its files in one or several steps. */
const ROOT_COMMAND = /^(sh -c ')?(systemctl|chmod|chgrp|install|setfacl) /;

/** Returns `sudo` with its flags, or undefined if the operator has not typed it, as in the shell of `sudo -i`. */
export function findSudoPrefix(host: Host): string | undefined {
  const { env } = host;
  if (env[SUDO_VARIABLE]) return env[SUDO_VARIABLE];
  if (!host.isRoot || !env.SUDO_COMMAND?.includes('vault-snapshotd')) return undefined;
  if (env.KUBERNETES_SERVICE_HOST || isJournal(host)) return undefined;
  const names = Object.keys(env).filter((name) => CALLER_VARIABLE.test(name));
  return names.length > 0 ? `sudo --preserve-env=${names.sort().join()}` : 'sudo';
}

/** Adds sudo to the commands of this program and its service. Others, such as `vault`, need the operator's login. */
export function addSudo(advice: Advice, prefix: string | undefined): Advice {
  if (!prefix || typeof advice === 'string') return advice;
  const addToPart = (part: TextPart): TextPart => {
    const { type, text } = part;
    if (type !== 'command') return part;
    if (ROOT_COMMAND.test(text)) return { ...part, text: `sudo ${text}` };
    return /^vault-snapshotd (?!help|keygen)/.test(text) ? { ...part, text: `${prefix} ${text}` } : part;
  };
  return new RichText(advice.parts.map(addToPart));
}
