import { expect, it } from 'vitest';
import type { Note } from '../../../src/base/note.ts';
import { mergeIdenticalNotes } from '../../../src/cli/recovery/folder-result.ts';
import { printResult } from '../../../src/cli/render/print.ts';
import { FakeHost } from '../../support/fakes/fake-host.ts';

it('prints identical notes once, and the counts last', () => {
  const stopped: Note = { code: 'stopped', message: 'stopped', fix: 'run it again' };
  const notes = [...'abcdefg'].map((subject) => ({ ...stopped, subject }));
  const problems = mergeIdenticalNotes([...notes, { ...stopped, subject: 'h', message: 'other' }]);
  const host = new FakeHost({});

  printResult({ summary: ['3 secrets recovered'], isSummaryLast: true, rows: [], problems }, false, host);

  expect(host.stdout.split('\n')).toEqual([
    'FAIL  a, b, c, d, e and 2 more: stopped (stopped)',
    '      fix: run it again',
    'FAIL  h: other (stopped)',
    '      fix: run it again',
    '',
    '3 secrets recovered',
    '',
  ]);
});
