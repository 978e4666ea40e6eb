import { execFile } from 'node:child_process';
import { createHash } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';

const run = promisify(execFile);

/**
 * Downloads a package from the npm registry and verifies its checksum. Resolves with the path of the archive.
 */
export async function downloadNpmArchive(
  name: string,
  integrity: string,
  directory: string,
  env = process.env,
): Promise<string> {
  const { stdout } = await run('npm', ['pack', name, '--silent', '--pack-destination', directory], { env });
  const archive = join(directory, stdout.trim());
  const hash = createHash('sha512').update(await readFile(archive));
  if (`sha512-${hash.digest('base64')}` !== integrity) throw new Error(`${name}: wrong checksum`);
  return archive;
}
