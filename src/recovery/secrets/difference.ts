// The input and the result of comparing an item from a snapshot with the live cluster.

import { toShellWord } from '../../base/text/shell-word.ts';
import type { SnapshotError } from '../../errors.ts';
import type * as kv from '../../vault/kv.ts';
import type { Snapshot } from '../select/read-snapshot.ts';

export interface RecoveryRequest {
  /** The path to read from the snapshot, without its namespace. The path of a folder ends with a slash. */
  readonly path: string;
  /** The path to write to. It only differs from `path` with `--to`. */
  readonly targetPath: string;
  /**
   * Whether the operator has chosen a snapshot with `--snapshot` or `--before`. If so, a deleted secret is
   * recovered from that snapshot even if Vault could undelete it.
   */
  readonly isSnapshotChosen: boolean;
  /** Whether a flag replaces the confirmation of the plan, so that nobody sees what would be overwritten. */
  readonly isUnattended: boolean;
}

/**
 * The state of an item in the live cluster, compared with a snapshot:
 *
 * - `same` or `changed`: both have the item, with the same value or with different values.
 * - `missing`: only the snapshot has it.
 * - `destroyed`: only the snapshot has its value, because the current version in Vault was destroyed.
 * - `deleted`: Vault can undelete it.
 * - `expired`: the snapshot has it, but its time has run out.
 * - `newer`: only the cluster has it.
 * - `gone`: neither has it.
 */
export type ItemState =
  | 'same'
  | 'changed'
  | 'missing'
  | 'destroyed'
  | 'deleted'
  | 'expired'
  | 'newer'
  | 'gone';

/**
 * The result of comparing one item with the live cluster. An item is a secret, a transit key, a policy or an
 * engine.
 */
export interface Difference {
  readonly path: string;
  /** The state of the item, or the error that prevents its comparison or its recovery. */
  readonly state: ItemState | SnapshotError;
  /** When the compared snapshot was taken. It is undefined if no snapshot was needed. */
  readonly takenAt?: Date;
  /** The version of the value in the snapshot. This and the next two fields only exist in KV version 2. */
  readonly version?: kv.VersionStamp | undefined;
  /** The version of the value that Vault serves at this path. */
  readonly liveVersion?: kv.VersionStamp | undefined;
  /** The latest version according to Vault's metadata, if Vault no longer serves its value. */
  readonly lostVersion?: kv.VersionStamp | undefined;
  /** If the item is an engine, this is the snapshot that contains the engine. */
  readonly engineSnapshot?: Snapshot;
  readonly needsRaw?: boolean;
  /**
   * Warnings about this item's recovery, such as data that stays lost. While `write` recovers an engine, it
   * can add more warnings to this list.
   */
  readonly caveats?: readonly Caveat[];
  readonly undeleteCommand?: string;
  /** Why the item is not written without the operator's choice: there might be newer data. */
  readonly refusal?: SnapshotError;
  /**
   * Writes the item, and rejects unless Vault then returns what the snapshot has. It is undefined if there is
   * nothing to write.
   */
  readonly write?: (() => Promise<void>) | undefined;
}

/** A warning for the operator about something that a recovery does not bring back, or could not confirm. */
export interface Caveat {
  readonly subject: string;
  readonly message: string;
  readonly fix: string;
  /** A caveat with a code makes the command fail, because a part of the item is not recovered. */
  readonly code?: 'refused';
}

export function describeDeleted(
  { mount, namespace }: kv.SecretsEngine,
  path: string,
  version: number,
  program: string,
): Difference {
  const pathInMount = path.slice(mount.length);
  const namespaceFlag = namespace ? `-namespace=${toShellWord(namespace)} ` : '';
  const name = `${pathInMount.startsWith('-') ? '-- ' : ''}${toShellWord(pathInMount)}`;
  const undeleteCommand =
    `${program} kv undelete ${namespaceFlag}-mount=${toShellWord(mount.slice(0, -1))} ` +
    `-versions=${version} ${name}`;
  return { path, state: 'deleted', undeleteCommand };
}
