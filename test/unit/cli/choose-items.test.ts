import { expect, it } from 'vitest';
import { parseSelection } from '../../../src/cli/recovery/choose-items.ts';

const ITEMS = ['api', 'db', 'mail', '2026', '4'].map((name) => ({ name, path: `secret/${name}` }));

it.each([
  ['all', 'api db mail 2026 4'],
  ['All but db', 'api mail 2026 4'],
  ['all but secret/db, 3-5', 'api'],
  ['all but 1-5', ''],
  ['1-2,5', 'api db 4'],
  ['mail 1 1', 'api mail'],
  ['2026 secret/4', '2026 4'],
])('takes "%s" for: %s', (answer, names) => {
  const paths = names.match(/\S+/g)?.map((name) => `secret/${name}`);
  expect(parseSelection(answer, ITEMS)).toEqual({ paths: new Set(paths) });
});

it.each([
  '',
  'y',
  'all but',
  'all but ,',
  'all but dbb',
  'all db',
  '0',
  '6',
  '1-6',
  '3-1',
  '1 - 3',
  '1,x',
  '4',
])('chooses nothing for "%s"', (answer) => {
  expect(parseSelection(answer, ITEMS)).toEqual({ mistake: expect.any(String) });
});
