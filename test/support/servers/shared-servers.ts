// All tests of a run share one instance of each storage server, and each test creates its own bucket or
// container there. The servers belong to vitest's main process, so they outlive the workers, and end with the
// run even if it is killed. A worker asks the main process for a server over HTTP. The first request starts
// that server, so a run only pays for the servers that it uses.

import { serve } from '../helpers/serve.ts';

const URL_VARIABLE = 'VAULT_SNAPSHOTD_TEST_SHARED_SERVERS';

type ServerName = 'seaweedfs' | 'seaweedfs-without-signatures' | 'azurite' | 'fake-gcs';

/** A server that the caller has started, and has to stop. */
export interface StartedServer {
  readonly endpoint: string;
  stop(): Promise<void>;
}

/** Returns the URL of a shared server, and starts the server if no other test has done so. */
export async function sharedEndpoint(name: ServerName): Promise<string> {
  const url = process.env[URL_VARIABLE];
  if (url === undefined) throw new Error(`${URL_VARIABLE} is not set: run the tests with vitest.config.ts`);
  const response = await fetch(`${url}/${name}`);
  const text = await response.text();
  if (!response.ok) throw new Error(`${name} did not start: ${text}`);
  return text;
}

/**
 * Responds to `sharedEndpoint` in all processes that this one starts from now on. Each server gets only one
 * attempt to start. If that fails, every test that needs the server gets the same error.
 */
export async function offerSharedServers(
  starters: Readonly<Record<ServerName, () => Promise<StartedServer>>>,
): Promise<{ stop(): Promise<void> }> {
  const servers = new Map<ServerName, Promise<StartedServer>>();
  const listener = await serve(async (incoming, outgoing) => {
    const name = incoming.url?.slice(1) as ServerName;
    const server = servers.get(name) ?? starters[name]();
    servers.set(name, server);
    try {
      outgoing.end((await server).endpoint);
    } catch (error) {
      outgoing.writeHead(500).end(String(error));
    }
  });
  process.env[URL_VARIABLE] = listener.address;
  return {
    async stop() {
      await listener.close();
      for (const result of await Promise.allSettled(servers.values()))
        if (result.status === 'fulfilled') await result.value.stop();
    },
  };
}
