// An isolated server has its own network, without any route. A Unix socket still works across that border,
// because it is a file. So relays connect the two networks: one side forwards a TCP port to a socket, and the
// other side forwards that socket to a TCP address. The side in the server's network is this program, started
// again with `--relay`.

import { once } from 'node:events';
import { connect, createServer, type Server } from 'node:net';
import { pipeline } from 'node:stream/promises';
import * as v from 'valibot';
import { RELAY_FLAG } from '../../base/host.ts';
import { Count, type Parsed, parse, parseJson } from '../../base/schema.ts';
import { SnapshotError } from '../../errors.ts';

const EndpointSchema = v.union([v.object({ path: v.string() }), v.object({ host: v.string(), port: Count })]);
export type RelayEndpoint = Parsed<typeof EndpointSchema>;

/** A relay listens at `from` and connects to `to`. */
export type RelayRoute = readonly [from: RelayEndpoint, to: RelayEndpoint];

const RoutesSchema = v.array(v.tuple([EndpointSchema, EndpointSchema]));

export function parseRelayRoutes(json: string): readonly RelayRoute[] {
  return parse(
    RoutesSchema,
    parseJson(json),
    (reason) => new SnapshotError('usage', `${RELAY_FLAG}: ${reason}`),
  );
}

/** Starts one relay after the other. So once the last one listens, all do. */
export async function startRelaysInOrder(routes: readonly RelayRoute[]): Promise<void> {
  for (const route of routes) await once(startRelay(route), 'listening');
}

/** `onConnect` is called after each attempt to connect to `to`, with the error if the attempt has failed. */
export function startRelay(
  [from, to]: RelayRoute,
  onConnect: (error?: Error) => void = () => undefined,
): Server {
  const listener = createServer({ allowHalfOpen: true }, (client) => {
    const target = connect({ ...to, allowHalfOpen: true });
    once(target, 'connect').then(() => onConnect(), onConnect);
    // Errors are ignored here, because the client notices a broken connection and retries.
    void Promise.allSettled([pipeline(client, target), pipeline(target, client)]);
  });
  return listener.listen(from);
}
