// `users/` protects root, and anyone who handles keys, from the other users of the host. It rests on one
// rule, which is in this file:
//
//   A file is *trusted* if it belongs to root, to the user who runs the command, or to the user who has called
//   `sudo`, and nobody else can write to it. Each link on the way to it must belong to one of them, too.
//
// The directories do not count, because HashiCorp's package gives /etc/vault.d to the user `vault`. That user
// can replace a file at any moment, so the rule is applied to the file that was opened, not to its name.
// `cli/root/drop-root.ts` decides what happens if a file is not trusted, and docs/security.md names the limits.
//
// - `switch-user.ts` starts a process as another user.
// - `path-owner.ts` finds out who can change a program or a directory.
// - `fallback-directory.ts` keeps a private directory in /var/tmp for a user without a home.
// - `walk-path.ts` follows a path link by link, and `accounts.ts` looks up users and groups.

import type { Stats } from 'node:fs';
import { access, constants, type FileHandle, open, readFile } from 'node:fs/promises';
import { isFileSystemError } from '../file-system.ts';
import type { Host } from '../host.ts';
import { hasPrivateGroup, type User } from './accounts.ts';
import { findOwnerWithGroup, findWriter, isRootProcess } from './path-owner.ts';
import { ONLY_AS_PATH, openWithoutLinks, type PathStep, walkPath } from './walk-path.ts';

/** The users whose files are trusted. */
export type TrustedUsers = { readonly ids: ReadonlySet<number>; readonly isInPod: boolean } | 'everyone';

export function trustedUsersOf({ uid, env }: Pick<Host, 'uid' | 'env'>): Exclude<TrustedUsers, 'everyone'> {
  return {
    ids: new Set([0, uid, Number(env.SUDO_UID ?? uid)]),
    isInPod: Boolean(env.KUBERNETES_SERVICE_HOST),
  };
}

/** Thrown instead of returning the content of a file that is not trusted. */
export class UntrustedFile extends Error {
  /** The real path of the file, or the path of the link that is not trusted. */
  readonly path: string;
  readonly stats: Stats;
  /** Whether the wrong user owns it, or others can write to it. */
  readonly flaw: 'owner' | 'writable';
  /** The user who can change it. If that is a whole group or everyone, `nobody` stands in for them. */
  readonly writer: User;
  /** The users whose files would have been trusted. */
  readonly trustedIds: ReadonlySet<number>;

  constructor(
    path: string,
    stats: Stats,
    flaw: UntrustedFile['flaw'],
    writer: User,
    trustedIds: ReadonlySet<number>,
  ) {
    super(`${path}: another user can change it`);
    this.path = path;
    this.stats = stats;
    this.flaw = flaw;
    this.writer = writer;
    this.trustedIds = trustedIds;
  }
}

const MAX_FILE_BYTES = 16_777_216;

/** Reads a file, or throws `UntrustedFile`. */
export async function readTrustedFile(path: string, trustedUsers: TrustedUsers): Promise<Buffer> {
  if (trustedUsers === 'everyone') return await readFile(path);
  const requireTrustedOwner = async (ownedPath: string, stats: Stats) => {
    if (trustedUsers.ids.has(stats.uid)) return;
    throw new UntrustedFile(ownedPath, stats, 'owner', await findOwnerWithGroup(stats), trustedUsers.ids);
  };

  const { realPath, links } = isOwnDescriptor(path)
    ? { realPath: path, links: [] }
    : await resolveLinks(path);
  for (const link of links) await requireTrustedOwner(link.path, link.stats);

  await using file = isOwnDescriptor(path) ? await open(path) : await openWithoutLinks(realPath);
  const stats = await file.stat();
  await requireTrustedOwner(realPath, stats);
  if (isOwnDescriptor(path) && !stats.isFile()) return await file.readFile();

  requireRegularFile(stats, MAX_FILE_BYTES);
  const writer = await findWriter(realPath, stats);
  const isPrivateGroup = writer?.gid === stats.gid && (await hasPrivateGroup(stats));
  // Kubernetes gives the files of a Secret or a ConfigMap to the pod's `fsGroup` as writable, but mounts them read-only.
  const isPodVolume = writer && trustedUsers.isInPod && (await isOnReadOnlyMount(realPath));
  if (writer && !isPrivateGroup && !isPodVolume)
    throw new UntrustedFile(realPath, stats, 'writable', writer, trustedUsers.ids);
  return await file.readFile();
}

async function isOnReadOnlyMount(path: string): Promise<boolean> {
  return await access(path, constants.W_OK).then(
    () => false,
    (error) => isFileSystemError(error, 'EROFS'),
  );
}

/** Whether the caller of this program has opened the file, as in `--config <(sops -d snapshot.json)`. */
export function isOwnDescriptor(path: string): boolean {
  return /^\/(dev\/stdin|(dev|proc\/self)\/fd\/\d+)$/.test(path);
}

/**
 * Reads a secret or a certificate, whoever owns it, but refuses pipes and devices, which might never end. Root
 * only follows another user's link to a file of that same user. Otherwise, the link could make root read any
 * file.
 */
export async function readRegularFile(path: string, maxBytes = MAX_FILE_BYTES): Promise<Buffer> {
  const checksLinks = (await isRootProcess()) && !isOwnDescriptor(path);
  const { realPath, links } = checksLinks ? await resolveLinks(path) : { realPath: path, links: [] };
  // Without O_NONBLOCK, opening a pipe would wait until another process writes to it.
  await using file = checksLinks ? await openWithoutLinks(realPath) : await open(path, constants.O_NONBLOCK);
  const stats = await file.stat();

  const foreignLink = links.find((link) => link.stats.uid !== 0 && link.stats.uid !== stats.uid);
  if (foreignLink) throw new Error(`root does not follow another user's link: ${foreignLink.path}`);
  requireRegularFile(stats, maxBytes);
  return await file.readFile();
}

/** Opens a directory, whoever owns it. Throws `UntrustedFile` if another user's link leads there. */
export async function openTrustedDirectory(
  path: string,
  trustedIds: ReadonlySet<number>,
): Promise<FileHandle> {
  const { realPath, links } = await resolveLinks(path);
  const foreign = links.find(({ stats }) => !trustedIds.has(stats.uid));
  if (foreign)
    throw new UntrustedFile(
      foreign.path,
      foreign.stats,
      'owner',
      await findOwnerWithGroup(foreign.stats),
      trustedIds,
    );
  return await openWithoutLinks(realPath, ONLY_AS_PATH | constants.O_DIRECTORY);
}

type Link = Pick<PathStep, 'path'> & { readonly stats: Stats };

/** Returns the path without links, and the links that lead there. */
async function resolveLinks(requestedPath: string): Promise<{ realPath: string; links: readonly Link[] }> {
  const links: Link[] = [];
  let realPath = requestedPath;
  for await (const { path, stats } of walkPath(requestedPath)) {
    if (stats?.isSymbolicLink()) links.push({ path, stats });
    // Merely opening a device can already have an effect, such as starting a watchdog.
    if (stats?.isCharacterDevice() || stats?.isBlockDevice()) requireRegularFile(stats, 0);
    realPath = path;
  }
  return { realPath, links };
}

function requireRegularFile(stats: Stats, maxBytes: number): void {
  if (!stats.isFile()) throw new Error('not a regular file');
  if (stats.size > maxBytes) throw new Error(`larger than ${maxBytes} bytes`);
}
