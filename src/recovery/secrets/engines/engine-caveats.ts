import { toShellWord } from '../../../base/text/shell-word.ts';
import { formatTime } from '../../../base/units.ts';
import { unsafeNameError } from '../../../core/vault/http/request-path.ts';
import { type Advice, advise, cli, quotedCommand } from '../../../errors.ts';
import type { Caveat } from '../difference.ts';
import type { Engine } from './engine.ts';
import { toSkippedCaveat } from './write-engine.ts';

export function listEngineCaveats(engine: Engine, program: string): readonly Caveat[] {
  return [
    ...describeSkippedRecords(engine),
    ...describeLostChanges(engine, program),
    ...describeLostSettings(engine),
  ];
}

function describeSkippedRecords({ path, skippedRecords }: Engine): readonly Caveat[] {
  return skippedRecords.map((name) => toSkippedCaveat(`${path}${name}`, unsafeNameError(`${path}${name}`)));
}

/**
 * Describes what the recovery cannot bring back: changes after the snapshot, and anything that Vault revoked
 * when the engine was disabled. The details depend on the type of the engine.
 */
function describeLostChanges(
  { path, mount: { type, kvV2Prefix: versioned }, snapshot }: Engine,
  program: string,
) {
  const since = `after ${formatTime(snapshot.takenAt)}`;
  const caveat = (message: string, fix: Advice) => ({ subject: path, message, fix });
  if (versioned) {
    const fix = advise`redo any settings in ${path}config. ${cli('shell')} shows older versions`;
    return [caveat(`has no older or deleted versions, and nothing written ${since}`, fix)];
  }
  if (type === 'transit')
    return [
      caveat(
        `keys and key versions created ${since} are lost`,
        `find the data that needs them, and redo any settings in ${path}config/keys`,
      ),
    ];

  const lostChanges = caveat(
    `changes ${since} are lost, and deleted entries are back`,
    'repeat these changes',
  );
  if (type === 'kv') return [lostChanges];
  if (type === 'pki')
    return [lostChanges, caveat(`certificates revoked ${since} are valid again`, 'revoke them')];
  if (path.startsWith('auth/')) {
    const fix = 'let clients log in again. Use the new accessor in aliases and templated policies';
    return [
      lostChanges,
      caveat('its tokens stay revoked, and users get new entities without their groups', fix),
    ];
  }

  const leases = caveat('its leases stay revoked', 'let clients request new credentials');
  const rotate = advise`run ${quotedCommand(`${program} write -f ${toShellWord(`${path}rotate-role/NAME`)}`)} for each
      static role. Reset a root password by hand`;
  const passwords = caveat(`passwords that Vault rotated ${since} are outdated`, rotate);
  return type === 'database' ? [lostChanges, leases, passwords] : [lostChanges, leases];
}

/** The API does not accept the lockout settings in the form in which the server stores them. */
function describeLostSettings({ path, mount }: Engine) {
  if (!mount.entry.config?.user_lockout_config) return [];
  return [
    { subject: path, message: 'its user_lockout_config has the default value', fix: 'tune the engine again' },
  ];
}
