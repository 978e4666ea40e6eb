import { execFile } from 'node:child_process';
import { mkdir, readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { downloadEnv } from '../../environment.ts';

const run = promisify(execFile);

/**
 * Downloads packages from this host's Debian release, for any architecture (in Debian's terms). apt verifies
 * their signatures. Resolves with the paths of the archives.
 */
export async function downloadDebianPackages(
  architecture: string,
  names: readonly string[],
  directory: string,
): Promise<readonly string[]> {
  const [state, cache, archives] = [
    join(directory, 'state'),
    join(directory, 'cache'),
    join(directory, 'archives'),
  ];
  for (const path of [`${state}/lists/partial`, `${cache}/archives/partial`, archives])
    await mkdir(path, { recursive: true });
  // With separate directories, apt neither needs root nor changes the host.
  const settings = {
    'APT::Architecture': architecture,
    'APT::Architectures::': architecture,
    'APT::Sandbox::User': '',
    'Dir::State': state,
    'Dir::State::status': '/dev/null',
    'Dir::Cache': cache,
    'Acquire::IndexTargets::deb::DEP-11::DefaultEnabled': 'false',
  };
  const options = Object.entries(settings).flatMap(([name, value]) => ['-o', `${name}=${value}`]);
  await run('apt-get', [...options, 'update'], { cwd: archives, env: downloadEnv() });
  await run('apt-get', [...options, 'download', ...names], { cwd: archives, env: downloadEnv() });
  return (await readdir(archives)).sort().map((name) => join(archives, name));
}
