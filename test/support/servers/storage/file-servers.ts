import { existsSync } from 'node:fs';
import { mkdir, mkdtemp, readdir, rm, writeFile } from 'node:fs/promises';
import { tmpdir, userInfo } from 'node:os';
import { join } from 'node:path';
import ssh2 from 'ssh2';
import { ServerChild, unprivileged } from '../../helpers/child.ts';
import { freePorts, isListening } from '../../helpers/ports.ts';
import { RCLONE, serverBinary } from '../install/binaries.ts';

/** A server on loopback where one user can store files. */
export interface FileServer {
  readonly port: number;
  readonly user: string;
  /** The directory of the user on this host. */
  readonly files: string;
  /** The path under which clients see that directory. */
  readonly path: string;
  stop(): Promise<void>;
}

export interface SftpServer extends FileServer {
  /** The Ed25519 and the RSA host key, in the format of `known_hosts`. */
  readonly hostKeys: readonly [string, string];
  /** The file of an authorized private key. */
  readonly privateKey: string;
  /** The file of another authorized key, with `PASSWORD` as its passphrase. */
  readonly lockedKey: string;
}

const { utils } = ssh2;

export const PASSWORD = 'the password of a test';

/**
 * Starts rclone as an SFTP server, which needs no root and installs in seconds. Unlike OpenSSH, it supports
 * no extensions, and renaming replaces an existing file.
 */
export async function startRclone(): Promise<SftpServer> {
  const home = await makeHome();
  const { keys, hostFiles, authorizedFile } = await makeKeys(home);
  const options = ['--authorized-keys', authorizedFile, ...hostFiles.map((file) => `--key=${file}`)];
  const listen = ['--config', '', '--addr', `127.0.0.1:${home.port}`];
  const login = ['--user', 'backup', '--pass', PASSWORD];
  const args = ['serve', 'sftp', home.files, ...listen, ...login, ...options];
  const server = await startUnprivileged(home, await serverBinary(RCLONE), args);
  return { ...server, ...keys, user: 'backup', path: '/' };
}

/**
 * Starts rclone as an S3 server, which ignores `If-None-Match`. Each of its directories is a bucket, and
 * `PASSWORD` is the user's secret key.
 */
export async function startRcloneS3(): Promise<FileServer> {
  const home = await makeHome();
  const listen = ['--config', '', '--addr', `127.0.0.1:${home.port}`];
  const args = ['serve', 's3', home.files, ...listen, '--auth-key', `backup,${PASSWORD}`];
  return { ...(await startUnprivileged(home, await serverBinary(RCLONE), args)), user: 'backup', path: '/' };
}

export async function startOpenSsh(): Promise<SftpServer> {
  const program = debianProgram('/usr/sbin/sshd', 'openssh-server');
  const home = await makeHome();
  const { keys, hostFiles, authorizedFile } = await makeKeys(home);
  const config = join(home.directory, 'sshd_config');
  const listen = [
    `ListenAddress 127.0.0.1:${home.port}`,
    ...hostFiles.map((file) => `HostKey ${file}`),
    'PidFile none',
  ];
  const login = [`AuthorizedKeysFile ${authorizedFile}`, 'StrictModes no', 'UsePAM yes'];
  await writeFile(config, [...listen, ...login, 'Subsystem sftp internal-sftp', ''].join('\n'));
  const server = await startUnprivileged(home, program, ['-D', '-e', '-f', config]);
  return {
    ...server,
    ...keys,
    user: process.getuid?.() === 0 ? 'nobody' : userInfo().username,
    path: home.files,
  };
}

/** What a file server needs: a directory for its configuration, one for the served files, and a port. */
interface ServerHome {
  readonly directory: string;
  readonly files: string;
  readonly port: number;
}

export async function makeHome(): Promise<ServerHome> {
  const directory = await mkdtemp(join(tmpdir(), 'file-server-'));
  const files = join(directory, 'files');
  await mkdir(files);
  const [port = 0] = await freePorts('127.0.0.1', 1);
  return { directory, files, port };
}

async function makeKeys({ directory }: ServerHome) {
  const pathOf = (name: string) => join(directory, name);
  const ed25519 = await makeSshKey(pathOf('host-ed25519'));
  const rsa = await makeSshKey(pathOf('host-rsa'), 'rsa');
  const user = await makeSshKey(pathOf('user'));
  const locked = await makeSshKey(pathOf('locked'), 'ed25519', PASSWORD);
  const authorizedFile = pathOf('authorized_keys');
  await writeFile(authorizedFile, `${user.publicKey}\n${locked.publicKey}\n`);
  const hostKeys = [ed25519.publicKey, rsa.publicKey] as const;
  const keys = { hostKeys, privateKey: user.file, lockedKey: locked.file };
  return { keys, hostFiles: [ed25519.file, rsa.file], authorizedFile };
}

export interface SshKey {
  /** The file of the private key. */
  readonly file: string;
  /** The public key, in the format of `known_hosts`. */
  readonly publicKey: string;
}

/** Generates a key pair, and writes it to `file` and `file.pub`. A passphrase encrypts the private key. */
export async function makeSshKey(
  file: string,
  type: 'ed25519' | 'rsa' = 'ed25519',
  passphrase?: string,
): Promise<SshKey> {
  const encryption = passphrase === undefined ? undefined : { passphrase, cipher: 'aes256-ctr', rounds: 1 };
  const make = () =>
    type === 'rsa'
      ? utils.generateKeyPairSync('rsa', { bits: 2048 })
      : utils.generateKeyPairSync('ed25519', encryption);
  let keys = make();
  // One in 256 Ed25519 keys begins with a zero byte, which ssh2 wrongly drops. Only such a key ends with
  // base64 padding, so generate another one in that case.
  while (type === 'ed25519' && keys.public.endsWith('=')) keys = make();
  await writeFile(file, keys.private, { mode: 0o600 });
  await writeFile(`${file}.pub`, `${keys.public}\n`);
  return { file, publicKey: keys.public };
}

/**
 * Starts a server like `startIn`. If this process is root, the server runs as nobody, who then owns its home.
 */
export async function startUnprivileged(home: ServerHome, program: string, args: readonly string[]) {
  const { directory } = home;
  const owned = [directory, ...(await readdir(directory)).map((name) => join(directory, name))];
  return await startIn(home, ...(await unprivileged(program, args, owned)));
}

/** Starts a server, and waits until it listens on its port. Stopping it removes its home. */
export async function startIn(
  { directory, files, port }: ServerHome,
  program: string,
  args: readonly string[],
) {
  const child = await ServerChild.start(program, args, join(directory, 'log'));
  await child.untilReady(`${program} to listen`, () => isListening(port));
  return {
    port,
    files,
    stop: () => child.kill().then(() => rm(directory, { recursive: true, force: true })),
  };
}

/** Returns the path if the program exists. Otherwise, the error names the Debian package to install. */
export function debianProgram(path: string, name: string): string {
  if (existsSync(path)) return path;
  throw new Error(`${path} is not installed: run "apt-get install ${name}"`);
}
