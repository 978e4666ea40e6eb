// The name of a temporary file identifies the process that owns it. These tests check when another process
// considers such a file abandoned, and can remove it.

import { expect, it } from 'vitest';
import { isAbandoned, isLeftover, leftoverName } from '../../../../src/core/snapshot/leftover.ts';

const THIS_PROCESS = { host: 'vault-0', pid: 100, startedMs: 5_000.25 };
const NOW = new Date('2026-03-01T12:00:00Z');
const JUST_NOW = new Date('2026-03-01T11:59:00Z');
const YESTERDAY = new Date('2026-02-28T11:59:00Z');

const withRunningPids = (running: readonly number[]) => ({
  owner: THIS_PROCESS,
  isAlive: (pid: number) => running.includes(pid),
  now: () => NOW,
});

it.each([
  ['this process', false, {}, JUST_NOW],
  ['this process, a day ago', false, {}, YESTERDAY],
  ['an earlier process with the same PID, as in a container', true, { startedMs: 4_000 }, JUST_NOW],
  ['another running process', false, { pid: 200 }, JUST_NOW],
  ['a process that was running a day ago, whose PID might be reused', true, { pid: 200 }, YESTERDAY],
  ['a dead process on this host', true, { pid: 300 }, JUST_NOW],
  ['another host', false, { host: 'vault-1', pid: 300 }, JUST_NOW],
  ['another host with the same PID', false, { host: 'vault-1', startedMs: 4_000 }, JUST_NOW],
  ['another host, a day ago', true, { host: 'vault-1', pid: 300 }, YESTERDAY],
  ["a host whose name begins with this host's name", false, { host: 'vault-0-100', pid: 300 }, JUST_NOW],
  ['another host, dated in the future', false, { host: 'vault-1' }, new Date('2030-01-01T00:00:00Z')],
])('treats a file from %s as abandoned: %s', (_, expected, owner, modifiedAt) => {
  const name = leftoverName('partial', { ...THIS_PROCESS, ...owner });
  expect(isAbandoned(name, modifiedAt, withRunningPids([100, 200]))).toBe(expected);
});

it.each([
  '.partial-',
  '.partial-vault-0-300-5000-',
  '.partial-vault-300-c0ffeec0ffeec0ff',
  '.partial-vault-0-300-5000-c0ffee',
  'partial-vault-0-300-5000-c0ffeec0ffeec0ff',
  '.partial-vault-0-300-5000-c0ffeec0ffeec0ff.snap',
  '.profile',
])('ignores %s', (name) => {
  expect(isLeftover('partial', name)).toBe(false);
  expect(isAbandoned(name, YESTERDAY, withRunningPids([]))).toBe(false);
});

it('distinguishes partial files from spools', () => {
  expect(isLeftover('partial', leftoverName('partial', THIS_PROCESS))).toBe(true);
  expect(isLeftover('spool', leftoverName('partial', THIS_PROCESS))).toBe(false);
});

it.each([
  { host: 'vault-0.example.com', start: '.spool-vault-0.example.com-7-9-' },
  { host: '../../etc', start: '.spool-.._.._etc-7-9-' },
  { host: '', start: '.spool-_-7-9-' },
])('makes a safe file name from host "$host"', ({ host, start }) => {
  expect(leftoverName('spool', { host, pid: 7, startedMs: 9 }).slice(0, -16)).toBe(start);
});
