// rustic uses the same repositories as restic, so `restic.ts` is the driver for both. This file has what
// differs: the commands, the variables and the error messages.
//
// rustic can also split a repository in two. The *cold* repository has all files, and can be in an archive
// tier. The *hot* repository has a second copy of everything except the contents of the backups. rustic only
// reads the cold repository to restore those contents.

import type { Environment } from '../../base/secret.ts';
import type { Dialect, ErrorFormat } from './program.ts';

/**
 * rustic must not load a profile (its configuration file), because a profile can run commands. By default, it
 * would load the profile of the user's other backups, or a profile in the current directory. No option turns
 * that off, so rustic gets this path, which can never exist.
 */
const NO_PROFILE = '/dev/null/none.toml';

/**
 * Maps output to the error names in `errors.ts`, because rustic exits with 1 after any error. The
 * first match wins. A match without a name makes the error count as temporary.
 */
const ERROR_NAMES: readonly (readonly [RegExp, string | undefined])[] = [
  [/InvalidObjectState/, 'InvalidObjectState'],
  [/BlobArchived/, 'BlobArchived'],
  [/403 Forbidden\) for url \(?\S+\/snapshots\/[0-9a-f]/, 'ObjectLocked'],
  [/password .*incorrect/i, 'restic 12'],
  [/no space left|disk quota exceeded|insufficient storage/i, 'ENOSPC'],
  [/read-only file system/i, 'EROFS'],
  [/\(40[13] |status: 40[13]|permission ?denied|not permitted|credential/i, 'EACCES'],
  [/UnknownIssuer/, 'SELF_SIGNED_CERT_IN_CHAIN'],
  // The server is unreachable or busy. rustic often continues, and then reports a missing file or repository,
  // so this pattern must come before the patterns for those errors.
  [/error sending request|status: (429|5\d\d)|server error \(5\d\d/, undefined],
  [/No suitable id found/, 'ENOENT'],
  [/No repository config|NoSuchBucket/, 'RusticRepositoryNotFound'],
  [/hot (and cold )?repositor/, 'RusticHotColdMismatch'],
  [/No such file|NotFound|not found in index|404 Not Found/, 'RusticFileNotFound'],
  [/backend type .* is not supported/, 'RusticBackendUnsupported'],
];

const ERROR_FORMAT: ErrorFormat = {
  // rustic exits with 0 after a signal, after a partial listing, and after a backup that could not read its
  // input.
  hiddenFailure: /^\[ERROR\] |^\[WARN\] (Error reading snapshot|ignoring error:)|Ctrl-C received/m,
  notInstalledCode: 'RusticNotInstalled',
  parse(stderr) {
    // Remove the lines about progress. They contain the name of the repository, which could match a pattern
    // by accident.
    const problems = stderr.replace(/^\[INFO\] (?!Ctrl-C).*\n|^\[WARN\] using no config file.*\n/gm, '');
    const name = ERROR_NAMES.find(([pattern]) => pattern.test(problems))?.[1];
    return { name, text: findReason(problems) };
  },
};

export const RUSTIC: Dialect = {
  name: 'rustic',
  listArgs: ['snapshots', '--json', '--group-by', ''],
  openArgs: ['cat', 'config'],
  backupArgs: (fileName) => [
    'backup',
    '-',
    '--stdin-filename',
    fileName,
    // Without this flag, rustic might reuse the file of the previous snapshot, because stdin has neither a
    // time nor a size.
    '--force',
    // Without this flag, the snapshot would record all arguments.
    '--command',
    'vault-snapshotd',
  ],
  note: { fileFlag: '--description-from' },
  dumpArgs: (id, fileName) => ['dump', `${id}:${fileName}`],
  // rustic prints nothing while it prunes, so only the caller's deadline applies.
  pruneIdleTimeoutMs: Number.POSITIVE_INFINITY,
  errors: ERROR_FORMAT,
  globalArgs: (_options, cacheDirectory) =>
    cacheDirectory ? ['--cache-dir', cacheDirectory] : ['--no-cache'],
  variables: ({ repository, hotRepository, password, options }, env) => ({
    RUSTIC_USE_PROFILE: NO_PROFILE,
    RUSTIC_NO_PROGRESS: 'true',
    // rustic retries a failed request three times. That is less than its default, because our callers also
    // retry.
    RUSTIC_REPO_OPT_RETRY: '3',
    RUSTIC_PASSWORD: password,
    ...locationVariables(repository, 'RUSTIC_REPOSITORY', 'OPENDALCOLD', env),
    ...(hotRepository && locationVariables(hotRepository, 'RUSTIC_REPO_HOT', 'OPENDALHOT', env)),
    ...optionVariables(options),
  }),
};

interface S3Location {
  readonly endpoint: string;
  readonly bucket: string;
  /** The prefix has no slash at either end, and can be empty. */
  readonly prefix: string;
}

/**
 * Parses restic's syntax, such as `s3:https://s3.example/bucket/prefix`. Returns undefined for other
 * repositories.
 */
export function parseS3Location(repository: string): S3Location | undefined {
  const [, scheme = 'https', host, bucket, prefix = ''] =
    /^s3:(?:(https?):)?(?:\/\/)?([^/]+)\/([^/]+)\/*(.*?)\/*$/.exec(repository) ?? [];
  return host && bucket ? { endpoint: `${scheme}://${host}`, bucket, prefix } : undefined;
}

/**
 * Returns the variables that select a repository. rustic does not know restic's `s3:` syntax. It reaches
 * buckets with the library OpenDAL, whose options are in the variables that begin with `variablePrefix`.
 */
function locationVariables(
  repository: string,
  repositoryVariable: string,
  variablePrefix: string,
  env: Environment,
): Environment {
  const location = parseS3Location(repository);
  if (!location) return { [repositoryVariable]: repository };
  return {
    [repositoryVariable]: 'opendal:s3',
    [`${variablePrefix}_ENDPOINT`]: location.endpoint,
    [`${variablePrefix}_BUCKET`]: location.bucket,
    [`${variablePrefix}_ROOT`]: `/${location.prefix}`,
    [`${variablePrefix}_REGION`]: env.AWS_REGION ?? env.AWS_DEFAULT_REGION ?? 'us-east-1',
    // With this checksum, the server verifies each upload. That matters in an archive tier, where we cannot
    // read the upload back.
    [`${variablePrefix}_CHECKSUM_ALGORITHM`]: 'crc32c',
  };
}

/**
 * Turns options such as `default_storage_class=GLACIER` into variables. They only apply to the cold
 * repository. Otherwise, a storage class would archive the hot repository, too.
 */
function optionVariables(options: readonly string[]): Environment {
  const variables: Record<string, string> = {};
  for (const option of options) {
    const [name = '', ...value] = option.split('=');
    variables[`OPENDALCOLD_${name.toUpperCase()}`] = value.join('=');
  }
  return variables;
}

/**
 * Extracts the reason for a failure. rustic prints it either as a log line, or between hints and a stack
 * trace.
 */
function findReason(stderr: string): string {
  const [, message, cause] = /\nMessage:\n(.+)(?:[\s\S]*\nCaused by:\n(.+))?/.exec(stderr) ?? [];
  const lastLoggedError = stderr.match(/(?<=^\[ERROR\] ).+/gm)?.at(-1);
  const reason = cause ? `${message} ${cause}` : (lastLoggedError ?? message ?? stderr);
  // Remove the whole request and response, which OpenDAL adds to its errors.
  return reason.replace(/, context: \{.*\} => /, ': ');
}
