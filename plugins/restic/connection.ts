/** The connection settings in `database/config/NAME`. Vault shows all of them except the password. */
export interface Connection {
  readonly repository: string;
  /**
   * A name for the key that opens the repository. Vault's `rotate-root` only works if the connection has a
   * user name.
   */
  readonly username: string;
  readonly password: string;
}

/** The part of `google.protobuf.Struct` that we need. */
export interface Struct {
  readonly fields?: Readonly<Record<string, { readonly stringValue?: string }>>;
}

/** Reads the settings that Vault has sent. Throws if one is missing, or if the repository is not allowed. */
export function readConnection({ fields = {} }: Struct): Connection {
  const read = (name: string) => {
    const value = fields[name]?.stringValue;
    if (!value) throw new Error(`${name}: missing`);
    return value;
  };
  const connection = {
    repository: read('repository'),
    username: read('username'),
    password: read('password'),
  };
  const problem = findRepositoryProblem(connection.repository);
  if (problem !== undefined) throw new Error(`repository: ${problem}`);
  return connection;
}

/**
 * Returns why a repository is not allowed, or undefined if it is allowed. A user who can configure a
 * connection must not be able to run programs on Vault's host, as options for ssh or rclone would allow.
 */
function findRepositoryProblem(repository: string): string | undefined {
  if (/:\/\/[^/@]*:[^/]*@/.test(repository))
    return (
      'must not contain a password, because Vault shows this setting: ' +
      'set RESTIC_REST_PASSWORD when you register the plugin'
    );
  if (/^(sftp:(\/\/)?([^@]*@)?)?-/.test(repository)) return 'must not begin with "-"';
  if (/^rclone:/.test(repository) && !/^rclone:\w[\w. -]*:[^:,]*$/.test(repository))
    return 'use a remote from the rclone configuration, without parameters';
  return undefined;
}
