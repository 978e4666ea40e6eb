// Operators put `sudo` in front of a printed command. Their own shell would run whatever follows `&&`, `;` or `|`,
// and open a redirected file, without root's permissions.

import { stripTypeScriptTypes } from 'node:module';
import { expect, it } from 'vitest';
import { parseAst } from 'vitest/node';
import { readSources } from '../../support/repository/source-tree.ts';

const SHELL_OPERATOR =
  /&&|\|\||\S \|\s|\s\d?>>? ?[\w/$&"]|\s<[< ]|\$\(|; (?:do|done|then|sudo|ch(?:mod|own|grp)|systemctl)\b/;

/** The strings in these files are scripts, patterns, a web page, or examples for a shell, and not fixes. */
const FILES_WITHOUT_FIXES = [
  'src/base/text/shell-word.ts',
  'src/cli/commands/init.ts',
  'src/cli/files/copy-commands.ts',
  'src/cli/files/role-script.ts',
  'src/cli/program.ts',
  'src/monitoring/page/page.ts',
  'src/recovery/sandbox/isolation.ts',
  'src/recovery/sandbox/server-directory.ts',
  'src/recovery/sandbox/shell.ts',
  'src/drivers/restic/program.ts',
];

interface SyntaxNode {
  readonly type?: string;
  readonly value?: unknown;
  readonly callee?: { readonly name?: string };
  readonly quasis?: readonly { readonly value: { readonly cooked: string } }[];
}

/** Yields the strings in a syntax tree, except those that `toSingleCommand` passes to a shell of their own. */
function* findStrings(node: SyntaxNode | null): Generator<string> {
  if (typeof node !== 'object' || node === null || node.callee?.name === 'toSingleCommand') return;
  if (node.type === 'Literal' && typeof node.value === 'string') yield node.value;
  if (node.quasis) yield node.quasis.map(({ value }) => value.cooked).join('VALUE');
  for (const child of Object.values(node)) yield* findStrings(child);
}

it('prints no fix of which sudo would only run a part', () => {
  const splitCommands: string[] = [];
  for (const [path, source] of readSources('src')) {
    if (FILES_WITHOUT_FIXES.includes(path)) continue;
    for (const text of findStrings(parseAst(stripTypeScriptTypes(source))))
      if (SHELL_OPERATOR.test(text)) splitCommands.push(`${path}: ${text}`);
  }
  expect(splitCommands).toEqual([]);
});
