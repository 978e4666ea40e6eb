import { statSync } from 'node:fs';
import { join } from 'node:path';
import type { Environment } from '../../base/secret.ts';
import type { User } from '../../base/users/accounts.ts';
import { findNonRootOwner, requireTrustedProgram } from '../../base/users/path-owner.ts';
import { defineKey, type KeyDefinitions, type Values } from '../../configuration/keys/key-definition.ts';
import type { DriverDeps } from '../../core/storage/contract.ts';
import { SnapshotError, tryOrUndefined } from '../../errors.ts';
import { type Dialect, RESTIC, type ResticProgram } from './program.ts';
import { RUSTIC } from './rustic.ts';

export const RESTIC_KEYS = {
  repository: defineKey(
    'repository',
    'Repository in restic syntax, such as `/srv/restic` or `s3:https://s3.example/bucket`. ' +
      'Create it with `restic init`.',
    { required: true, example: '<repository>' },
  ),
  password: defineKey(
    'secret',
    'Repository password. Also store it outside Vault, or you cannot restore Vault.',
    {
      required: true,
      env: 'RESTIC_PASSWORD',
      example: { credential: 'snapshot-restic-password' },
    },
  ),
  host: defineKey('name', 'Host name of the snapshots in restic. Must be unique for each cluster.', {
    default: 'vault',
  }),
  binary: defineKey('text', '`restic`, `rustic`, or the path to one of them.', { default: 'restic' }),
  hot_repository: defineKey(
    'repository',
    'Only for [rustic](restic.md): a second repository for the metadata, ' +
      'so that `repository` can be in an archive tier.',
  ),
  options: defineKey(
    'texts',
    'Extended options for restic, such as `s3.storage-class=STANDARD_IA`. For rustic: ' +
      'OpenDAL options of `repository`, such as `default_storage_class=GLACIER`.',
  ),
  environment: defineKey(
    'environment',
    'Environment variables for restic or rustic, such as bucket credentials.',
  ),
} as const satisfies KeyDefinitions;

export type ResticSettings = Values<typeof RESTIC_KEYS>;

/**
 * restic and rustic do not inherit these environment variables. They hold the credentials for Vault and
 * Infisical, or conflict with the variables that the driver sets.
 */
const NOT_INHERITED = /^(VAULT_|BAO_|INFISICAL_|RUSTIC_|OPENDAL|RESTIC_(PASSWORD|REPOSITORY))/;
/**
 * The directories of the system's CAs. If restic or rustic gets our CA file in SSL_CERT_FILE, it also gets
 * these directories, so that it still trusts the system's CAs.
 */
const SYSTEM_CERTIFICATES = '/etc/ssl/certs:/etc/pki/tls/certs';

/**
 * Returns the dialect of the configured program, and recognizes rustic by the name of its binary. Throws if
 * the settings do not fit that program.
 */
export function dialectOf({ binary, hot_repository, environment }: ResticSettings): Dialect {
  const dialect = /rustic[^/]*$/.test(binary) ? RUSTIC : RESTIC;
  // Only rustic supports a hot repository. restic would ignore the setting, and the hot repository would then
  // lack the new snapshots.
  if (hot_repository !== undefined && dialect !== RUSTIC)
    throw new SnapshotError('storage_misconfigured', 'restic cannot use "hot_repository"', {
      advice: 'set "binary" to "rustic"',
    });
  // With this variable, rustic would use a hot repository without the driver knowing. The driver would then
  // not keep metadata, such as the catalog, readable while the data is archived: see `maxInlineBytes()` in
  // `restic.ts`.
  if (environment?.has('RUSTIC_REPO_HOT'))
    throw new SnapshotError('storage_misconfigured', '"environment" must not contain RUSTIC_REPO_HOT', {
      advice: 'move its value to "hot_repository"',
    });
  return dialect;
}

/** Reads the secrets each time, so that rotated secrets are used immediately. */
export async function prepareProgram(
  settings: ResticSettings,
  deps: DriverDeps,
  { useCache = true } = {},
): Promise<ResticProgram> {
  const dialect = dialectOf(settings);
  const {
    binary,
    repository,
    hot_repository: hotRepository,
    password,
    options = [],
    environment = new Map(),
  } = settings;

  const configuredEnv: Record<string, string> = {};
  for (const [name, source] of environment) configuredEnv[name] = (await source.read()).reveal();
  const repositoryPassword = (await password.read()).reveal();

  // If another user controls a local repository, root runs the program as that user. Otherwise, that user
  // could redirect root's writes to other files. The program then only inherits PATH, because that user must
  // not see root's environment variables.
  const user =
    deps.rootHost && ((await findRepositoryOwner(repository)) ?? (await findRepositoryOwner(hotRepository)));
  const isInherited = (name: string) => (user ? name === 'PATH' : !NOT_INHERITED.test(name));
  const inheritedEntries = Object.entries(deps.env).filter(([name]) => isInherited(name));
  const certificateEnv = deps.caCert && { SSL_CERT_FILE: deps.caCert, SSL_CERT_DIR: SYSTEM_CERTIFICATES };
  const env: Environment = {
    ...Object.fromEntries(inheritedEntries),
    ...certificateEnv,
    ...configuredEnv,
    TZ: 'UTC',
  };

  // Root runs the path that it has checked, because a second search in PATH could find another file.
  const program = deps.rootHost ? (findInPath(binary, env) ?? join('/usr/bin', binary)) : binary;
  if (deps.rootHost) await requireTrustedProgram('binary', program);

  // restic follows links in its cache, so root does not use a cache that another user can change.
  const cache = env.RESTIC_CACHE_DIR;
  const isForeignCache = deps.rootHost && !user && cache && (await findNonRootOwner(cache));

  const access = {
    repository: withRestCredentials(repository, env),
    hotRepository: hotRepository && withRestCredentials(hotRepository, env),
    password: repositoryPassword,
    options,
  };
  return {
    binary: program,
    args: dialect.globalArgs(options, useCache && !isForeignCache ? cache : undefined),
    env: { ...dialect.variables(access, env), ...env },
    secrets: [repositoryPassword, ...Object.values(configuredEnv)],
    user,
    errors: dialect.errors,
  };
}

async function findRepositoryOwner(repository: string | undefined): Promise<User | undefined> {
  const directory = repository && localDirectoryOf(repository);
  return directory ? await findNonRootOwner(directory) : undefined;
}

function findInPath(program: string, { PATH = '' }: Environment): string | undefined {
  if (program.includes('/')) return program;
  const paths = PATH.split(':').map((directory) => join(directory, program));
  return paths.find(isExecutableFile);
}

/** Whether root can run this file. Any of its execute bits is enough for that. */
function isExecutableFile(path: string): boolean {
  const stats = tryOrUndefined(() => statSync(path));
  return stats?.isFile() === true && (stats.mode & 0o111) !== 0;
}

export function localDirectoryOf(repository: string): string | undefined {
  return /^(?:local:)?(\/.*)$/.exec(repository)?.[1];
}

/**
 * Puts the credentials for a REST server into its URL, because restic before version 0.16 ignores
 * RESTIC_REST_USERNAME and RESTIC_REST_PASSWORD.
 */
function withRestCredentials(repository: string, env: Environment): string {
  const { RESTIC_REST_USERNAME: user, RESTIC_REST_PASSWORD: password } = env;
  if (!user || !password) return repository;
  const login = `${encodeURIComponent(user)}:${encodeURIComponent(password)}@`;
  return repository.replace(/^rest:https?:\/\//, (scheme) => scheme + login);
}
