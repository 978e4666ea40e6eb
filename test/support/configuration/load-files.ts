import { chmod, mkdir, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import type { Clock } from '../../../src/base/time/clock.ts';
import type { TrustedUsers } from '../../../src/base/users/trusted-file.ts';
import type { ConfigurationWarning } from '../../../src/configuration/diagnostics.ts';
import { load } from '../../../src/configuration/load.ts';
import { DRIVERS } from '../../../src/drivers/drivers.ts';
import { SnapshotError } from '../../../src/errors.ts';
import { scratchDirectory } from '../helpers/scratch.ts';

/** File contents by relative path. An object is written as JSON. */
export interface ConfigurationFiles {
  readonly [path: string]: string | object;
}

interface Options {
  readonly env?: Readonly<Record<string, string>>;
  readonly isForRuns?: boolean;
  /** File modes by path. The default is 0600, and 0755 for the directory itself, whose path is `.`. */
  readonly modes?: Readonly<Record<string, number>>;
  readonly clock?: Clock;
  readonly trustedUsers?: TrustedUsers;
}

/**
 * Writes the files to a temporary directory, and loads the first one as the configuration. If loading fails,
 * it returns the error message instead.
 *
 * A single string is the content of `snapshot.json`. `DIR` in a file stands for the directory. The directory
 * is removed from all messages, so that tests can compare them.
 */
export async function writeAndLoad(
  files: ConfigurationFiles | string,
  { modes = {}, env = {}, ...options }: Options = {},
) {
  const directory = await scratchDirectory();
  await chmod(directory, modes['.'] ?? 0o755);
  const contents = typeof files === 'string' ? { 'snapshot.json': files } : files;
  for (const [path, text] of Object.entries(contents)) {
    await mkdir(dirname(join(directory, path)), { recursive: true });
    const written = typeof text === 'string' ? text : JSON.stringify(text);
    await writeFile(join(directory, path), written.replaceAll(/\bDIR/g, directory), {
      mode: modes[path] ?? 0o600,
    });
  }
  const [first = ''] = Object.keys(contents);
  const removeDirectory = (text: string) => text.replaceAll(`${directory}/`, '');
  const textOf = ({ message, fix }: ConfigurationWarning) => removeDirectory(`${message}: ${fix}`);
  try {
    const loaded = await load({
      path: join(directory, first),
      env,
      kinds: DRIVERS,
      callerUid: process.getuid!(),
      ...options,
    });
    const [only] = loaded.clusters;
    const warnings = loaded.clusters.flatMap((cluster) => cluster.warnings);
    return {
      ...loaded,
      values: only!.values,
      destinations: only!.destinations,
      only: only!,
      warnings: warnings.filter(({ code }) => !code).map(textOf),
      ignored: warnings.filter(({ code }) => code).map(textOf),
      refused: loaded.refused.map(({ name, error }) => `${name}: ${removeDirectory(error.message)}`),
    };
  } catch (error) {
    if (error instanceof SnapshotError) return removeDirectory(error.message);
    throw error;
  }
}

/** Does the same as `writeAndLoad`, but throws if the configuration is invalid. */
export async function loadValid(files: ConfigurationFiles, options: Options = {}) {
  const loaded = await writeAndLoad(files, options);
  if (typeof loaded === 'string') throw new Error(loaded);
  return loaded;
}
