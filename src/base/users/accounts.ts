// Looks up users and groups. It asks `getent` and `id`, because accounts can also come from LDAP or systemd.

import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { NEVER_ABORTED, timedOut, withTimeout } from '../async/timeout.ts';

/** The IDs with which a process runs. */
export interface User {
  readonly uid: number;
  readonly gid: number;
}

export interface Account extends User {
  readonly name: string;
  readonly home: string;
}

/** The ID of the user `nobody` and of its group. */
export const NOBODY = 65_534;

/** Returns the account with this name or ID, or undefined if there is none. */
export async function findAccount(nameOrId: string | number): Promise<Account | undefined> {
  const [name, , uid, gid, , home = '/'] = await lookUp('passwd', nameOrId);
  return name ? { name, uid: Number(uid), gid: Number(gid), home } : undefined;
}

/** Returns the name of a user, or the ID if that user has no account. */
export async function findUserName(uid: number): Promise<string> {
  return (await findAccount(uid))?.name ?? `${uid}`;
}

/** Returns the name of a group, or the ID if there is no such group. */
export async function findGroupName(gid: number): Promise<string> {
  const [name] = await lookUp('group', gid);
  return name ?? `${gid}`;
}

/** Returns the ID of the group with this name or ID, or undefined if there is none. */
export async function findGroupId(nameOrId: string): Promise<number | undefined> {
  const [name, , gid] = await lookUp('group', nameOrId);
  return name ? Number(gid) : undefined;
}

/** Returns the groups of a user, beginning with the primary group. A user without an account has none. */
export async function listGroups(uid: number): Promise<readonly number[]> {
  return (await tryRunProgram('/usr/bin/id', ['-G', `${uid}`]))?.match(/\d+/g)?.map(Number) ?? [];
}

/**
 * Whether this is the user's private group: the primary group, with the user's name and no other member. Many
 * distributions create one for each person, and let it write to that person's files.
 */
export async function hasPrivateGroup({ uid, gid }: User): Promise<boolean> {
  const [account, [groupName, , , members]] = await Promise.all([findAccount(uid), lookUp('group', gid)]);
  return account?.gid === gid && account.name === groupName && (members === '' || members === account.name);
}

/** Returns the fields of an entry, or an empty list if there is no such entry. */
async function lookUp(database: 'passwd' | 'group', key: string | number): Promise<readonly string[]> {
  return (await tryRunProgram('/usr/bin/getent', [database, `${key}`]))?.trim().split(':') ?? [];
}

const PROGRAM_TIMEOUT_MS = 10_000;

/** Runs a program and returns its output, or undefined if it fails, times out or is not installed. */
export async function tryRunProgram(program: string, args: readonly string[]): Promise<string | undefined> {
  const timeoutError = () => timedOut('the program does not respond');
  return await withTimeout(NEVER_ABORTED, PROGRAM_TIMEOUT_MS, timeoutError, async (signal) => {
    const running = promisify(execFile)(program, args, { env: {}, signal });
    return (await running.catch(() => undefined))?.stdout;
  });
}
