import { hash } from 'node:crypto';
import { selectSettingVariables } from '../../configuration/keys/variables.ts';
import type { CommandContext } from '../context.ts';
import { askDaemon } from './ask-daemon.ts';
import { DAEMON_REQUESTS } from './daemon-requests.ts';

/**
 * Returns the names of this command's variables that the daemon on this host does not share. With any of them,
 * the daemon would not do what the operator has asked for. The comparison happens here, because the daemon must
 * not even get a hash of root's secrets.
 */
export async function findDifferingVariables(context: CommandContext): Promise<readonly string[]> {
  const variables = [...selectSettingVariables(context.host.env)].filter(
    ([name]) => !name.startsWith('VAULT_SNAPSHOTD_LOG_'),
  );
  if (variables.length === 0) return [];
  const hashes = await askDaemon(DAEMON_REQUESTS.variables(), context);
  if (!hashes) return [];
  return variables.filter(([name, value]) => hashes[name] !== hash('sha256', value)).map(([name]) => name);
}
