// Tests that a test cannot reach another host. The system reads "127.1" as a loopback address, but the guard does
// not, so nothing leaves this host even if the guard is broken.

import { lookup } from 'node:dns/promises';
import { once } from 'node:events';
import { get } from 'node:https';
import { connect, type LookupFunction, Socket } from 'node:net';
import { expect, it } from 'vitest';

const ownLookup: LookupFunction = (_name, _options, done) => done(null, [{ address: '0::1', family: 6 }]);

it.each([
  ['a connection to a name', () => once(connect(2, '127.1'), 'connect')],
  ['a connection to an IP address', () => once(new Socket().connect(2, '0::1'), 'connect')],
  [
    'a connection with its own lookup',
    () => once(connect({ host: 'a', port: 2, lookup: ownLookup }), 'connect'),
  ],
  ['an HTTPS request', () => once(get({ host: '127.1', port: 2 }), 'response')],
  ['a lookup', () => lookup('127.1')],
])('blocks %s', async (_, reach) => {
  await expect(reach()).rejects.toThrow('tests can only reach loopback');
});
