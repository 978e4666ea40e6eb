import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { parse } from 'yaml';
import { ROOT } from './root.ts';

const GUIDE = readFileSync(join(ROOT, 'docs/kubernetes.md'), 'utf8');

/** Returns the chart values from docs/kubernetes.md by file name. */
export function documentedValues(product = 'vault'): ReadonlyMap<string, object> {
  const blocks = GUIDE.matchAll(/```yaml\n *# (\w+\.yaml)\n([^`]*)```/g);
  return new Map(
    [...blocks].map(([, name = '', text = '']) => [name, parse(renameFor(product, text)) as object]),
  );
}

/** Returns the only block of commands in docs/kubernetes.md that contains this text, for this product. */
export function documentedBlock(text: string, product: string): string {
  const blocks = [...GUIDE.matchAll(/^ *```sh\n([^`]*)```/gm)].map(([, block = '']) => block);
  const matches = blocks.filter((block) => block.includes(text));
  if (matches.length !== 1) throw new Error(`${matches.length} blocks contain ${text}`);
  return renameFor(product, matches[0]!.replace(/^ +/gm, ''));
}

/** Replaces the names that the guide tells users of OpenBao to replace. */
function renameFor(product: string, text: string): string {
  if (product === 'vault') return text;
  return text
    .replace(/(?<=--namespace |namespaces=)vault|vault(?=-(active|internal|\d))/g, 'openbao')
    .replace(/(?<=-- |')vault /g, 'bao ')
    .replaceAll('VAULT_CACERT', 'BAO_CACERT');
}
