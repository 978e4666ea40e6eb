// The build replaces these three names with strings. They are undefined if the program runs from source.
declare const __VERSION__: string | undefined;
declare const __COMMIT__: string | undefined;
declare const __SOURCE_URL__: string | undefined;

export const VERSION = typeof __VERSION__ === 'string' ? __VERSION__ : '0.0.0-source';
export const COMMIT = typeof __COMMIT__ === 'string' ? __COMMIT__ : 'source';

/** The URL at which the files of this version are published, or an empty string. */
const SOURCE_URL = typeof __SOURCE_URL__ === 'string' ? __SOURCE_URL__ : '';

/** Where the packages, `install.sh` and the image put the documentation. */
const DOCS_DIRECTORY = '/usr/share/doc/vault-snapshotd';

/** Returns the URL of a page, or the path of its installed copy if the build does not know the URL. */
export function linkTo(path: string): string {
  return `${SOURCE_URL || DOCS_DIRECTORY}/${path}`;
}

/** A URL stays as it is. A path loses its anchor, so that an operator can paste it into a shell. */
export function describeLink(link: string): string {
  const [path, anchor] = link.split('#');
  if (!link.startsWith('/') || anchor === undefined) return link;
  return `section "${anchor.replaceAll('-', ' ')}" in ${path}`;
}
