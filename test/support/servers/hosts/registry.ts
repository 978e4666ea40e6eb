import { execFile } from 'node:child_process';
import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { ServerChild } from '../../helpers/child.ts';
import { freePorts } from '../../helpers/ports.ts';
import { scratchDirectory } from '../../helpers/scratch.ts';
import { onTestFinished } from '../../helpers/test-end.ts';
import { cacheDirectory, createOnce } from '../install/cache.ts';
import { downloadDebianPackages } from '../install/debian-packages.ts';

const run = promisify(execFile);

/** The registry, skopeo, and the libraries of skopeo. */
const PACKAGES = ['docker-registry', 'skopeo', 'libgpgme11', 'libassuan0', 'libdevmapper1.02.1'];

/** A registry for container images and charts, without a login. */
export interface Registry {
  /** The address as `host:port`. */
  readonly address: string;
  /** A directory for PATH with skopeo and buildah, which trust this registry. */
  readonly programs: string;
  skopeo(...args: readonly string[]): Promise<string>;
}

/** Starts Debian's registry. The first call downloads it. */
export async function startRegistry(): Promise<Registry> {
  const root = join(cacheDirectory(), 'servers/registry');
  await createOnce(root, async (partial) => {
    const packages = await downloadDebianPackages(
      process.arch === 'arm64' ? 'arm64' : 'amd64',
      PACKAGES,
      await scratchDirectory(),
    );
    for (const path of packages) await run('dpkg-deb', ['--extract', path, partial]);
  });
  const directory = await scratchDirectory();
  const [port] = await freePorts('127.0.0.1', 1);
  const [address, config] = [`127.0.0.1:${port}`, join(directory, 'config.json')];
  await mkdir(join(directory, 'data'));
  // The registry expects YAML, and JSON is valid YAML.
  await writeFile(
    config,
    JSON.stringify({
      version: 0.1,
      storage: { filesystem: { rootdirectory: join(directory, 'data') } },
      http: { addr: address },
    }),
  );
  const child = await ServerChild.start(
    join(root, 'usr/bin/docker-registry'),
    ['serve', config],
    join(directory, 'log'),
  );
  onTestFinished(() => child.kill());
  await child.until(
    'the registry to answer',
    async () => (await fetch(`http://${address}/v2/`).catch(() => undefined))?.ok === true,
  );
  const insecure = join(directory, 'registries.conf');
  await writeFile(insecure, `[[registry]]\nlocation = "${address}"\ninsecure = true\n`);
  const libraries = join(root, `usr/lib/${process.arch === 'arm64' ? 'aarch64' : 'x86_64'}-linux-gnu`);
  const programs = join(directory, 'programs');
  await mkdir(programs);
  await writeFile(
    join(programs, 'skopeo'),
    `#!/bin/sh
export LD_LIBRARY_PATH='${libraries}'
exec '${join(root, 'usr/bin/skopeo')}' --insecure-policy --registries-conf '${insecure}' "$@"
`,
    { mode: 0o755 },
  );
  const storage = `--root '${directory}/images' --runroot '${directory}/run' --storage-driver vfs`;
  const buildah = `#!/bin/sh\nexec /usr/bin/buildah ${storage} --registries-conf '${insecure}' "$@"\n`;
  await writeFile(join(programs, 'buildah'), buildah, { mode: 0o755 });
  const skopeo = async (...args: readonly string[]) => (await run(join(programs, 'skopeo'), args)).stdout;
  return { address, programs, skopeo };
}
