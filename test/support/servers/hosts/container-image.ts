import { execFile } from 'node:child_process';
import { createHash } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { mkdir, symlink, writeFile } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { pipeline } from 'node:stream/promises';
import { promisify } from 'node:util';

const run = promisify(execFile);

export interface ContainerImage {
  /** The name of the image, including its tag. */
  readonly name: string;
  /** The path of a program on this host. In the image, it is in `/bin`. */
  readonly program: string;
  readonly entrypoint?: readonly string[];
}

/**
 * These files are copied from this host. The programs need no libraries, but Vault needs the dynamic loader.
 */
const FILES = ['/lib64/ld-linux-x86-64.so.2', '/etc/ssl/certs/ca-certificates.crt'];
/** BusyBox provides these commands, which the official images have, too. */
const TOOLS = ['sh', 'cat', 'rm', 'tar', 'tee', 'pidof'];

/** Writes an image with a static program to `directory`, in the format of "docker save". */
export async function makeContainerImage(image: ContainerImage, directory: string): Promise<string> {
  const { name, program, entrypoint = [] } = image;
  const [root, layer] = [join(directory, 'root'), join(directory, 'layer.tar')];
  const files = new Map(FILES.map((path) => [path, path]));
  for (const tool of TOOLS) files.set(`/bin/${tool}`, '/bin/busybox');
  files.set(`/bin/${basename(program)}`, program);
  for (const [path, source] of files) {
    await mkdir(join(root, dirname(path)), { recursive: true });
    await symlink(source, join(root, path));
  }
  await run('tar', ['--create', '--dereference', '--file', layer, '--directory', root, '.']);
  const hash = createHash('sha256');
  await pipeline(createReadStream(layer), hash);
  const config = {
    architecture: process.arch === 'x64' ? 'amd64' : process.arch,
    os: 'linux',
    config: { Entrypoint: entrypoint, Env: ['PATH=/bin'] },
    rootfs: { type: 'layers', diff_ids: [`sha256:${hash.digest('hex')}`] },
  };
  await writeFile(join(directory, 'config.json'), JSON.stringify(config));
  const manifest = [{ Config: 'config.json', RepoTags: [name], Layers: ['layer.tar'] }];
  await writeFile(join(directory, 'manifest.json'), JSON.stringify(manifest));
  const archive = join(directory, 'image.tar');
  const members = ['manifest.json', 'config.json', 'layer.tar'];
  await run('tar', ['--create', '--file', archive, '--directory', directory, ...members]);
  return archive;
}
