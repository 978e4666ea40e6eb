// The driver for a directory on this host, which can also be a network mount. `disk-access.ts` has its file
// operations.
//
// Root never touches a directory that another user can change, because that user could lead it to any file with
// a link. A child process of that user does the file operations instead, so the kernel enforces the limits, and
// new snapshots belong to that user. `disk-client.ts` is root's side, and `disk-server.ts` is the child's.

import { resolve } from 'node:path';
import { NOBODY, type User } from '../../base/users/accounts.ts';
import { findNonRootOwner } from '../../base/users/path-owner.ts';
import { defineKey, type KeyDefinitions } from '../../configuration/keys/key-definition.ts';
import { findDaemonUser } from '../../configuration/service.ts';
import type { DriverDefinition } from '../../core/storage/contract.ts';
import { createDirectoryDriver } from '../directory-driver.ts';
import { createDiskAccess } from './disk-access.ts';
import { createDiskAccessAs } from './disk-client.ts';

const keys = {
  path: defineKey(
    'path',
    'Directory for the snapshots. ' +
      'If it is on a separate mount, add `RequiresMountsFor=` to the systemd unit. ' +
      'Otherwise, snapshots go to the root disk while nothing is mounted.',
    { required: true, example: '/var/backups/vault-snapshotd' },
  ),
} as const satisfies KeyDefinitions;

export const local: DriverDefinition<typeof keys> = {
  kind: 'local',
  block: 'local_storage',
  keys,
  isLocal: true,
  usesHostClock: true,
  hasConditionalWrites: true,
  // The key `volume` is ignored. It comes from old Helm charts of a fork of the Lucretius agent, which this
  // daemon replaces.
  agentKeys: { volume: null },
  location: ({ path }) => [resolve(path)],
  async open({ path }, { processes, rootHost }) {
    const root = resolve(path);
    const user = rootHost && (await findDirectoryUser(root));
    const files = user ? createDiskAccessAs(user, root, rootHost) : createDiskAccess(root);
    return createDirectoryDriver(root, files, processes);
  },
};

/**
 * Returns the user as whom root opens a directory. That is usually the directory's owner. If root owns the
 * directory but other users can write to it, the user `nobody` stands in for those users. If it is the daemon's
 * group that can write, this returns the daemon's user instead of `nobody`.
 */
async function findDirectoryUser(path: string): Promise<User | undefined> {
  const owner = await findNonRootOwner(path);
  const daemon = owner?.uid === NOBODY ? await findDaemonUser() : undefined;
  return daemon && daemon.gid === owner?.gid ? daemon : owner;
}
