import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { globSync } from 'node:fs';
import { copyFile, cp, mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { tar } from './archive.ts';
import { downloadDebianPackages } from './download.ts';
import { ARCHITECTURES } from './system-packages.ts';

const USER = 65532;
const STATE = 'var/lib/vault-snapshotd';
const DEBIAN_PACKAGES = [
  'base-files',
  'libstdc++6',
  'libgcc-s1',
  // Dependencies of libgcc-s1: libc6, and a package with its license, whose name contains the GCC version.
  '?reverse-depends(?exact-name(libgcc-s1))',
  // Only for `stty`, which hides the tokens and keys that you type, and `head`, with which root reads links in a ConfigMap.
  'coreutils',
];
const ETC: Readonly<Record<string, string>> = {
  passwd: `vault-snapshotd:x:${USER}:${USER}::/${STATE}:/sbin/nologin\n`,
  group: `vault-snapshotd:x:${USER}:\n`,
  'nsswitch.conf': 'hosts: files dns\n',
};

interface Image {
  /** The name in registries, without the version. */
  readonly repository: string;
  readonly version: string;
  readonly epoch: number;
  /** Paths by architecture. */
  readonly executables: ReadonlyMap<string, string>;
  readonly licenses: string;
}

interface Descriptor {
  readonly mediaType: string;
  readonly digest: string;
  readonly size: number;
}

/** Creates an OCI archive with an image for each architecture, which has the program and its libraries from Debian. */
export async function makeImage(archive: string, image: Image): Promise<void> {
  const { repository, version, epoch, executables, licenses } = image;
  const scratch = await mkdtemp(join(tmpdir(), 'image-'));
  try {
    const layout = join(scratch, 'layout');
    await mkdir(join(layout, 'blobs/sha256'), { recursive: true });
    const add = async (type: string, contents: Buffer | object): Promise<Descriptor> => {
      const data = Buffer.isBuffer(contents) ? contents : Buffer.from(JSON.stringify(contents));
      const digest = digestOf(data);
      await writeFile(join(layout, 'blobs', digest.replace(':', '/')), data);
      return { mediaType: `application/vnd.oci.image.${type}`, digest, size: data.length };
    };

    await mkdir(join(scratch, 'state', STATE), { recursive: true, mode: 0o700 });
    const manifests: object[] = [];
    for (const [name, executable] of executables) {
      const architecture = ARCHITECTURES[name]!;
      const root = join(scratch, name);
      await fillRoot(root, architecture, { executable, licenses }, join(scratch, `debian-${name}`));
      const layers = [tar(root, ['.'], epoch), tar(join(scratch, 'state'), [STATE], epoch, USER)];
      const config = await add('config.v1+json', {
        created: new Date(epoch * 1000).toISOString(),
        architecture,
        os: 'linux',
        config: {
          User: `${USER}:${USER}`,
          Env: ['PATH=/usr/bin', `STATE_DIRECTORY=/${STATE}`],
          Entrypoint: ['/usr/bin/vault-snapshotd'],
          Labels: { 'org.opencontainers.image.version': version },
        },
        rootfs: { type: 'layers', diff_ids: layers.map(digestOf) },
      });
      const compressed: Descriptor[] = [];
      for (const layer of layers) compressed.push(await add('layer.v1.tar+gzip', gzipSync(layer)));
      const manifest = await add('manifest.v1+json', { schemaVersion: 2, config, layers: compressed });
      manifests.push({ ...manifest, platform: { architecture, os: 'linux' } });
    }
    // The outer index has a single entry. Otherwise podman and skopeo ask which image to use.
    const index = await add('index.v1+json', { schemaVersion: 2, manifests });
    const annotations = {
      'org.opencontainers.image.ref.name': `vault-snapshotd:${version}`,
      // For containerd. Kubernetes only finds complete names there.
      'io.containerd.image.name': `${repository}:${version}`,
    };
    const outer = { schemaVersion: 2, manifests: [{ ...index, annotations }] };
    await writeFile(join(layout, 'index.json'), JSON.stringify(outer));
    await writeFile(join(layout, 'oci-layout'), JSON.stringify({ imageLayoutVersion: '1.0.0' }));
    await writeFile(archive, tar(layout, ['blobs', 'index.json', 'oci-layout'], epoch));
  } finally {
    await rm(scratch, { recursive: true });
  }
}

async function fillRoot(
  root: string,
  architecture: string,
  { executable, licenses }: { readonly executable: string; readonly licenses: string },
  scratch: string,
): Promise<void> {
  for (const path of await downloadDebianPackages(architecture, DEBIAN_PACKAGES, scratch)) {
    const isPartial = basename(path).startsWith('coreutils');
    const target = isPartial ? join(scratch, 'coreutils') : root;
    execFileSync('dpkg-deb', ['--extract', path, target]);
    if (isPartial) {
      for (const name of ['stty', 'head'])
        await copyFile(globSync(`${target}/**/bin/${name}`)[0]!, join(root, 'usr/bin', name));
      const license = 'usr/share/doc/coreutils/copyright';
      await cp(join(target, license), join(root, license));
    }
    // Vulnerability scanners use this directory if an image has no dpkg.
    const status = join(root, 'var/lib/dpkg/status.d', basename(path).replace(/_.*/, ''));
    await mkdir(dirname(status), { recursive: true });
    await writeFile(status, execFileSync('dpkg-deb', ['--field', path]));
  }
  for (const [name, text] of Object.entries(ETC)) await writeFile(join(root, 'etc', name), text);
  // Otherwise Node warns at each start.
  await mkdir(join(root, 'etc/ssl/certs'), { recursive: true });
  await copyFile(executable, join(root, 'usr/bin/vault-snapshotd'));
  await mkdir(join(root, 'usr/share/doc/vault-snapshotd'));
  await copyFile(licenses, join(root, 'usr/share/doc/vault-snapshotd/THIRD-PARTY-LICENSES'));
}

function digestOf(data: Buffer): string {
  return `sha256:${createHash('sha256').update(data).digest('hex')}`;
}
