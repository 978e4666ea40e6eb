import fc from 'fast-check';
import { expect, it } from 'vitest';
import {
  isSafeName,
  requestPath,
  requireSafeRequest,
  singleSegment,
} from '../../../../src/core/vault/http/request-path.ts';
import { connect } from '../../../../src/core/vault/http/server.ts';
import { WebReceiver } from '../../../support/fakes/web-receiver.ts';
import { SEED } from '../../../support/helpers/seeded-random.ts';
import { onTestFinished } from '../../../support/helpers/test-end.ts';

it.each([
  ['team/db', 'kv/team/db'],
  ['what?list=true', 'kv/what%3Flist%3Dtrue'],
  ['100% #1', 'kv/100%25%20%231'],
  ['DOMAIN\\ada', 'kv/DOMAIN%5Cada'],
  ['{{name}}', 'kv/%7B%7Bname%7D%7D'],
  ['.hidden/a..b/...', 'kv/.hidden/a..b/...'],
])('encodes the name %j', (name, path) => {
  expect(requestPath('kv/', name)).toBe(path);
});

it.each([
  '',
  '.',
  '..',
  'a/../b',
  '/a',
  'a/',
  'a//b',
  '%2e%2E/a',
  '..%2fa',
  '%252e%252e',
  '..\\a',
  '..;/a',
  '.\t.',
  '\ud800',
])('refuses %j as a name and as a mount', (name) => {
  expect(() => requestPath('kv/', name)).toThrow('not safe');
  expect(() => requestPath(`${name}/`, 'a')).toThrow('not safe');
});

it('refuses a slash where a single segment is needed', () => {
  expect(() => singleSegment('orders/rotate')).toThrow('not safe');
});

it('returns paths that a URL keeps unchanged, and that requireSafeRequest accepts', () => {
  const piece = fc.oneof(
    fc.constantFrom('.', '/', '%', '%25', '2e', '\\', '?', '#', '{{'),
    fc.string({ unit: 'binary', maxLength: 1 }),
  );
  const property = fc.property(fc.array(piece), (pieces) => {
    const name = pieces.join('');
    if (!isSafeName(name)) return;
    const path = requestPath('kv/', name);
    const { pathname, search, hash } = new URL(`http://vault/v1/${path}`);
    expect([decodeURIComponent(pathname), search, hash]).toEqual([`/v1/kv/${name}`, '', '']);
    requireSafeRequest({ path });
  });
  fc.assert(property, { seed: SEED, numRuns: 1_000 });
});

it.each([
  { path: 'kv/../sys/mounts' },
  { path: 'kv/%2e%2e/sys/mounts' },
  { path: 'kv/a#b' },
  { path: 'kv\\a' },
  { path: 'kv//a' },
  { path: 'kv/a', namespace: 'team/../other' },
])('sends nothing for %j', async (call) => {
  const receiver = await WebReceiver.start();
  const server = connect(receiver.address);
  onTestFinished(() => server.close());
  const { signal } = new AbortController();
  await expect(server.call(call, signal)).rejects.toMatchObject({ code: 'refused' });
  await expect(server.transfer(call, signal)).rejects.toMatchObject({ code: 'refused' });
  expect(receiver.received).toEqual([]);
});
