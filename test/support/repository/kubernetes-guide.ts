import { parse } from 'yaml';
import { blocksOf } from './docs-blocks.ts';
import { readRepositoryFile } from './root.ts';

const PAGES = ['docs/kubernetes.md', 'docs/chart.md', 'docs/recover-kubernetes.md'] as const;

export type KubernetesPage = (typeof PAGES)[number];

/**
 * Returns the chart values from the Kubernetes guides by file name. A file that is used in addition to another
 * one includes the values of both.
 */
export function documentedValues(product = 'vault'): ReadonlyMap<string, object> {
  const guides = PAGES.map((page) => readRepositoryFile(page)).join('\n');
  const blocks = guides.matchAll(/```yaml\n *# (\w+\.yaml)(?:, in addition to (\S+))?\n([^`]*)```/g);
  const files = new Map<string, object>();
  for (const [, name = '', base = '', text = ''] of blocks) {
    // Helm reads YAML 1.1, in which 0440 is an octal number.
    const values = parse(renameFor(product, text), { version: '1.1' });
    files.set(name, merge(files.get(base), values) as object);
  }
  return files;
}

/** Returns the only block of commands in the Kubernetes guides that contains this text, for this product. */
export function documentedBlock(text: string, product: string, page?: KubernetesPage): string {
  const matches = (page ? [page] : PAGES)
    .flatMap((path) => blocksOf(readRepositoryFile(path)))
    .filter(({ commands }) => commands.includes(text));
  if (matches.length !== 1) throw new Error(`${matches.length} blocks contain ${text}`);
  return renameFor(product, matches[0]!.commands);
}

/** Returns the blocks of commands under this heading of the recovery guide, for this product. */
export function documentedProcedure(heading: string, product: string): readonly string[] {
  const sections = readRepositoryFile('docs/recover-kubernetes.md').split(/^## /m);
  const section = sections.find((text) => text.startsWith(`${heading}\n`));
  if (section === undefined) throw new Error(`no section is called ${heading}`);
  return blocksOf(section).map(({ commands }) => renameFor(product, commands));
}

/** Like Helm, this merges maps and replaces everything else. */
function merge(base: unknown, override: unknown): unknown {
  if (!isMap(base) || !isMap(override)) return override;
  const merged = Object.entries(override).map(([key, value]) => [key, merge(base[key], value)]);
  return { ...base, ...Object.fromEntries(merged) };
}

function isMap(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

/** Replaces the names that the guides tell users of OpenBao to replace. */
function renameFor(product: string, text: string): string {
  if (product === 'vault') return text;
  return text
    .replace(/(?<= -n |namespaces=|\/)vault(?=[\s/]|$)|vault(?=-(active|internal|\d))/g, 'openbao')
    .replace(/(?<=-- |'|pidof )vault(?=[ )])/g, 'bao')
    .replace(/VAULT_(?=CACERT|RAFT_NODE_ID)/g, 'BAO_');
}
