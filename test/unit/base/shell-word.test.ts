import { execFileSync } from 'node:child_process';
import { expect, it } from 'vitest';
import { toShellWord, toSingleCommand } from '../../../src/base/text/shell-word.ts';

it('runs every step of a command behind a program such as sudo, whatever the names of the files', () => {
  const name = `it's "$HOME"; a && b`;
  const command = toSingleCommand('printenv WHO', `echo ${toShellWord(name)}`, 'printenv WHO');
  expect(execFileSync('sh', ['-c', `env WHO=root ${command}`], { encoding: 'utf8' })).toBe(
    `root\n${name}\nroot\n`,
  );
});
