// Some tests name another host, to check that the program refuses it. If such a check breaks, the test must still
// not reach that host. So in a worker, all other hosts look unknown. This does not affect child processes.

import dns from 'node:dns';
import { syncBuiltinESMExports } from 'node:module';
import { isIP, type LookupFunction, Socket, type TcpSocketConnectOpts } from 'node:net';

const LOOPBACK = /^(localhost|(::ffff:)?127(\.\d{1,3}){3}|0\.0\.0\.0|::1?)$/;

/** Blocks connections to other hosts, and lookups of their names. Returns a function that allows them again. */
export function blockOtherHosts(): () => void {
  const { connect } = Socket.prototype;
  const { lookup } = dns.promises;

  Socket.prototype.connect = function (this: Socket, ...args: unknown[]) {
    // The arguments are options, or a port and a host. Node itself wraps them in another array.
    const [first, ...rest] = args.flat();
    const target = typeof rest[0] === 'string' ? { port: first, host: rest.shift() } : first;
    const options = target as TcpSocketConnectOpts & { readonly path?: string };
    const { host, path } = options;
    if (path || !host || LOOPBACK.test(host)) return Reflect.apply(connect, this, args);
    // Node would skip the lookup for an IP address.
    const guarded = isIP(host)
      ? { host: 'blocked.invalid', lookup: guardLookup(host) }
      : { lookup: guardLookup(host, options.lookup) };
    return Reflect.apply(connect, this, [{ ...options, ...guarded }, ...rest]);
  };
  dns.promises.lookup = (async (host: string, options: dns.LookupOptions) => {
    if (!isIP(host) && !LOOPBACK.test(host)) throw unknownHostError(host);
    return await lookup(host, options);
  }) as typeof lookup;
  syncBuiltinESMExports();

  return () => {
    Socket.prototype.connect = connect;
    dns.promises.lookup = lookup;
    syncBuiltinESMExports();
  };
}

/** Returns a lookup that fails, unless the caller has its own, which finds only loopback addresses. */
function guardLookup(host: string, ownLookup?: LookupFunction): LookupFunction {
  return (name, options, done) => {
    const fail = () => void setImmediate(done, unknownHostError(host), []);
    if (!ownLookup) return fail();
    ownLookup(name, options, (error, result = [], family) => {
      const addresses = typeof result === 'string' ? [result] : result.map(({ address }) => address);
      if (addresses.every((address) => LOOPBACK.test(address))) done(error, result, family);
      else fail();
    });
  };
}

function unknownHostError(host: string): NodeJS.ErrnoException {
  return Object.assign(new Error(`${host}: tests can only reach loopback`), { code: 'ENOTFOUND' });
}
