import { resolveLinks } from './links.ts';

/** Matches a line break inside a paragraph or a list item. */
const WRAPPED_LINE = /(?<=\S)\n *(?![#|]|- |\d+\. )(?=\S)/g;

/** Returns this version's section of the changelog. Throws if there is none. */
export function renderReleaseNotes(changelog: string, version: string, sourceUrl?: string): string {
  const section = changelog.split(/^## /m).find((text) => text.startsWith(`${version} (`));
  const body = section?.replace(/.*/, '').trim();
  if (!body) throw new Error(`CHANGELOG.md: describe this version under "## ${version} (DATE)"`);
  // GitHub shows every line break in release notes.
  return `${resolveLinks(body, 'CHANGELOG.md', sourceUrl).replace(WRAPPED_LINE, ' ')}\n`;
}
