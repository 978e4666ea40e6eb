import { writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { Authority } from '../../helpers/certificates.ts';
import { PYFTPDLIB, serverBinary } from '../install/binaries.ts';
import {
  debianProgram,
  type FileServer,
  makeHome,
  PASSWORD,
  startIn,
  startUnprivileged,
} from './file-servers.ts';

export interface FtpsServer extends FileServer {
  /** The private CA that has signed its certificate. */
  readonly caFile: string;
}

/** The names in a server's certificate. 127.0.0.2 is the address of `NatGateway`. */
const NAMES = ['DNS:localhost', 'IP:127.0.0.1', 'IP:127.0.0.2'];

export interface PyftpdlibOptions {
  /** The names in the server's certificate. */
  readonly names?: readonly string[];
  /** FTP commands that the server rejects as unknown. */
  readonly unknownCommands?: readonly string[];
  /** The user's permissions, in pyftpdlib's letters. */
  readonly permissions?: string;
  /** Makes the server use a certificate from another CA for data connections. */
  readonly hasImpostor?: boolean;
  /** The ports for data connections. The default is any free port. */
  readonly passivePorts?: readonly number[];
}

/**
 * Starts pyftpdlib, which needs no root. Unlike vsftpd, it supports MLSD, and does not require data
 * connections to resume the TLS session.
 */
export async function startPyftpdlib(options: PyftpdlibOptions = {}): Promise<FtpsServer> {
  const { names = NAMES, unknownCommands = [], permissions = 'elradfmwM', hasImpostor = false } = options;
  const home = await makeHome();
  const { caFile, certificate } = await makeCertificate(home.directory, 'server', names);
  const impostor = hasImpostor
    ? (await makeCertificate(home.directory, 'impostor', names)).certificate
    : undefined;
  const user = 'backup';
  const settings = {
    ...home,
    ...certificate,
    impostor,
    user,
    password: PASSWORD,
    permissions,
    unknownCommands,
    passivePorts: options.passivePorts,
  };
  const packages = dirname(dirname(await serverBinary(PYFTPDLIB)));
  const script = join(import.meta.dirname, '../python/pyftpdlib/server.py');
  const server = await startIn(home, 'env', [
    `PYTHONPATH=${packages}`,
    'python3',
    script,
    JSON.stringify(settings),
  ]);
  return { ...server, user, path: '/', caFile };
}

/**
 * Starts vsftpd. It has no MLSD, and requires each data connection to resume the TLS session of its control
 * connection. `changes` override settings in vsftpd.conf. The server's time zone is nine hours ahead of UTC,
 * which only matters with `use_localtime`.
 */
export async function startVsftpd(
  changes: Readonly<Record<string, string | number>> = {},
): Promise<FtpsServer> {
  const program = debianProgram('/usr/sbin/vsftpd', 'vsftpd');
  const home = await makeHome();
  const { caFile, certificate } = await makeCertificate(home.directory, 'server', NAMES);
  const [config, passwords] = [join(home.directory, 'vsftpd.conf'), join(home.directory, 'passwords')];
  const settings = {
    listen: 'YES',
    listen_address: '127.0.0.1',
    listen_port: home.port,
    // Only root can check the passwords of system users, so tests log in as the anonymous user, whose
    // password is in a file.
    run_as_launching_user: 'YES',
    anonymous_enable: 'YES',
    secure_email_list_enable: 'YES',
    email_password_file: passwords,
    write_enable: 'YES',
    anon_upload_enable: 'YES',
    anon_mkdir_write_enable: 'YES',
    anon_other_write_enable: 'YES',
    anon_world_readable_only: 'NO',
    anon_umask: '077',
    ssl_enable: 'YES',
    allow_anon_ssl: 'YES',
    force_anon_logins_ssl: 'YES',
    force_anon_data_ssl: 'YES',
    require_ssl_reuse: 'YES',
    rsa_cert_file: certificate.certFile,
    rsa_private_key_file: certificate.keyFile,
    ...changes,
  };
  await writeFile(passwords, `${PASSWORD}\n`);
  const lines = Object.entries(settings).map(([name, value]) => `${name}=${value}\n`);
  await writeFile(config, lines.join(''));
  const server = await startUnprivileged(home, 'env', ['TZ=JST-9', program, config]);
  return { ...server, user: 'anonymous', path: home.files, caFile };
}

async function makeCertificate(directory: string, name: string, names: readonly string[]) {
  const authority = await Authority.create(directory, `${name}-ca`);
  return { caFile: authority.caFile, certificate: await authority.issue(name, { usage: 'server', names }) };
}
