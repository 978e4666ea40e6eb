import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { dirname, join, normalize } from 'node:path';
import { describe, expect, it } from 'vitest';
import { ROOT } from '../../support/repository/root.ts';

const PAGES = [
  'README.md',
  'CONTRIBUTING.md',
  'SECURITY.md',
  'CHANGELOG.md',
  'test/README.md',
  ...readdirSync(join(ROOT, 'docs'), { recursive: true, encoding: 'utf8' }).map((name) => `docs/${name}`),
]
  .filter((path) => path.endsWith('.md'))
  .map((path) => ({ path, text: readFileSync(join(ROOT, path), 'utf8') }));

interface Link {
  readonly file: string;
  readonly anchor: string | undefined;
}

function linksOf(path: string, text: string): readonly Link[] {
  return (
    [...text.replaceAll(/^ *```[\s\S]*?^ *```$/gm, '').matchAll(/\]\(([^)\s]+)\)/g)]
      .map(([, target = '']) => target)
      // This relative link only works on GitHub.
      .filter((target) => !/^https?:|\/releases\/latest$/.test(target))
      .map((target) => {
        const [file = '', anchor] = target.split('#');
        return { file: file === '' ? path : normalize(join(dirname(path), file)), anchor };
      })
  );
}

/** The anchors that GitHub creates for headings. */
function anchorsOf(text: string): readonly string[] {
  return [...text.matchAll(/^#+ (.*)$/gm)].map(([, heading = '']) =>
    heading
      .toLowerCase()
      .replaceAll(/[^\p{L}\p{N}\s_-]/gu, '')
      .replaceAll(' ', '-'),
  );
}

function isDead({ file, anchor }: Link): boolean {
  if (!existsSync(join(ROOT, file))) return true;
  return anchor !== undefined && !anchorsOf(readFileSync(join(ROOT, file), 'utf8')).includes(anchor);
}

describe('the documentation', () => {
  it.each(PAGES)('has no broken links: $path', ({ path, text }) => {
    expect(linksOf(path, text).filter(isDead)).toEqual([]);
  });

  it.each(['src', 'charts', 'packaging', 'examples'])('has each section that %s refers to', (folder) => {
    const files = readdirSync(join(ROOT, folder), { recursive: true, withFileTypes: true });
    const texts = files
      .filter((entry) => entry.isFile())
      .map((entry) => readFileSync(join(entry.parentPath, entry.name), 'utf8'));
    const links = texts.flatMap((text) =>
      [...text.matchAll(/\b(docs\/[\w/-]+\.md)(?:#([\w-]+))?/g)].map(([, file = '', anchor]) => ({
        file,
        anchor,
      })),
    );
    expect(links).not.toEqual([]);
    expect(links.filter(isDead)).toEqual([]);
  });

  it('is completely linked from docs/README.md', () => {
    const index = PAGES.find(({ path }) => path === 'docs/README.md')!;
    const linked = new Set(['docs/README.md', ...linksOf(index.path, index.text).map(({ file }) => file)]);
    const unlinked = readdirSync(join(ROOT, 'docs'))
      .map((name) => `docs/${name}`)
      .filter((path) => /\.(md|hcl)$/.test(path) && !linked.has(path));
    expect(unlinked).toEqual([]);
  });
});
