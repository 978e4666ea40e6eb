// Builds the container image, unpacks it, and runs it in a chroot against a real server.

import { chmod, mkdir, readFile, stat, symlink, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { verifyArchiveBuffer } from '../../support/fixtures/verify-archive-buffer.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { removeVault, startVault } from '../../support/servers/vault/vault.ts';
import { type AppRole, appRole } from '../../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';
import { makeImage } from './image.ts';
import { runHere } from './packages.ts';

const CONFIG = '/etc/vault.d/snapshot.json';
const STATE = '/var/lib/vault-snapshotd';
const USER = 65532;

let archive: string;
let vault: VaultNode;
let role: AppRole;

beforeAll(async () => {
  archive = await makeImage();
  vault = await startVault();
  role = await appRole(vault);
}, 1_800_000);

afterAll(() => vault && removeVault(vault));

/** Unpacks the image and resolves with its configuration. */
async function unpackImage(root: string): Promise<object> {
  const directory = await scratchDirectory();
  await runHere('tar', ['--extract', '--file', archive, '--directory', directory]);
  const read = async (name: string) => JSON.parse(await readFile(join(directory, name), 'utf8'));
  const [{ Config, Layers }] = await read('manifest.json');
  for (const layer of Layers)
    await runHere('tar', [
      '--extract',
      '--file',
      join(directory, layer),
      '--directory',
      root,
      '--same-owner',
    ]);
  return (await read(Config)).config;
}

describe('the image', () => {
  /** Runs the image like Kubernetes: with a read-only root and a volume for the state. */
  async function start(scratch: string, user: number, args: readonly string[]): Promise<string> {
    const script = [
      'mount --bind "$1/root" "$1/root"',
      'mount -o remount,bind,ro "$1/root"',
      'mount --rbind /proc "$1/root/proc"',
      'mount --rbind /dev "$1/root/dev"',
      `chown ${user}:${user} "$1/state"`,
      `mount --bind "$1/state" "$1/root${STATE}"`,
      'root=$1/root',
      'shift',
      `exec env -i PATH=/usr/sbin:/usr/bin STATE_DIRECTORY=${STATE} chroot --userspec=${user}:${user} "$root" /usr/bin/vault-snapshotd "$@"`,
    ];
    const command = ['sh', '-euc', script.join('\n'), 'sh', scratch, ...args];
    return (await runHere('unshare', ['--mount', ...command])).stdout;
  }

  it.each([USER, 0])('takes a snapshot as user %i with a read-only root', async (user) => {
    const scratch = await scratchDirectory();
    for (const folder of ['root', 'state']) await mkdir(join(scratch, folder));
    expect(await unpackImage(join(scratch, 'root'))).toMatchObject({
      User: `${USER}:${USER}`,
      Env: expect.arrayContaining([`STATE_DIRECTORY=${STATE}`]),
      Entrypoint: ['/usr/bin/vault-snapshotd'],
    });
    expect((await stat(join(scratch, 'root', STATE))).uid).toBe(USER);
    const guide = join(scratch, 'root/usr/share/doc/vault-snapshotd/docs/troubleshooting.md');
    expect(await readFile(guide, 'utf8')).toContain('## No new snapshots');
    await mkdir(join(scratch, 'root', dirname(CONFIG)));
    // The role ID is stored as in a ConfigMap: behind a link, in a directory with mode 777.
    const volume = join(scratch, 'root/volume');
    await mkdir(volume);
    await chmod(volume, 0o777);
    await writeFile(join(volume, '..data'), role.roleId);
    await symlink('..data', join(volume, 'role'));
    const role_id = { file: '/volume/role' };
    const local_storage = { path: join(STATE, 'snapshots') };
    const config = JSON.stringify({ addr: vault.address, role_id, secret_id: role.secretId, local_storage });
    await writeFile(join(scratch, 'root', CONFIG), config);
    expect(JSON.parse(await start(scratch, user, ['--once', '--json']))).toMatchObject({ problems: [] });
    const { stdout: snapshotPath } = await runHere('find', [
      join(scratch, 'state/snapshots'),
      '-name',
      '*.snap',
    ]);
    await verifyArchiveBuffer(await readFile(snapshotPath.trim()));
  });
});
