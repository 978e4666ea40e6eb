import { execFile } from 'node:child_process';
import { readdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { ServerChild, unprivileged } from '../helpers/child.ts';
import { freePorts } from '../helpers/ports.ts';
import { scratchDirectory } from '../helpers/scratch.ts';
import { onTestFinished } from '../helpers/test-end.ts';

const run = promisify(execFile);

/** Debian has a folder here for each installed version. */
const VERSIONS_DIRECTORY = '/usr/lib/postgresql';

export const POSTGRESQL_ADMIN = { username: 'postgres', password: 'first-admin-password' };

/** Starts PostgreSQL for the current test. Every login needs a password. */
export async function startPostgresql() {
  const versions = (await readdir(VERSIONS_DIRECTORY)).map(Number);
  const programs = `${VERSIONS_DIRECTORY}/${Math.max(...versions)}/bin`;
  const directory = await scratchDirectory();
  const data = join(directory, 'data');
  const passwordFile = join(directory, 'password');
  await writeFile(passwordFile, POSTGRESQL_ADMIN.password);
  const admin = [`--username=${POSTGRESQL_ADMIN.username}`, `--pwfile=${passwordFile}`];
  const initArgs = [...admin, '--auth=scram-sha-256', '--no-locale', '--no-sync', data];
  await run(...(await unprivileged(`${programs}/initdb`, initArgs, [directory, passwordFile])));

  const [port] = await freePorts('127.0.0.1', 1);
  const address = `127.0.0.1:${port}`;
  const serverArgs = ['-D', data, '-h', '127.0.0.1', '-p', String(port), '--unix_socket_directories='];
  const command = await unprivileged(`${programs}/postgres`, serverArgs, []);
  const child = await ServerChild.start(...command, join(directory, 'log'));
  onTestFinished(async () => {
    // SIGTERM would wait for Vault's connections, and SIGKILL would leave shared memory behind.
    child.signal('SIGQUIT');
    await child.exited;
  });

  /** Logs in and runs a statement. Rejects if the login fails. */
  async function query({ username, password }: Readonly<Record<string, unknown>>, statement: string) {
    const env = { PGUSER: String(username), PGPASSWORD: String(password) };
    const { stdout } = await run(
      `${programs}/psql`,
      ['-XAtc', statement, `postgresql://${address}/postgres`],
      { env },
    );
    return stdout.trim();
  }
  await child.until('PostgreSQL to accept logins', () =>
    query(POSTGRESQL_ADMIN, 'SELECT 1').catch(() => undefined),
  );
  return { address, query };
}
