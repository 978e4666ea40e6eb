import * as api from '../../core/vault/api.ts';
import { ignoreCodes } from '../../errors.ts';
import type { LiveCluster } from './live-cluster.ts';

/**
 * Returns the token's capabilities for this path, which must not be URL-encoded. Returns undefined if the
 * token is not allowed to query its capabilities.
 */
export async function readCapabilities(
  { server, token, namespace }: Pick<LiveCluster, 'server' | 'token' | 'namespace'>,
  path: string,
): Promise<{ has(capability: string): boolean } | undefined> {
  const granted = await ignoreCodes(
    server.run({ ...api.capabilities(path), token, namespace }),
    'vault_denied',
  );
  return granted && { has: (capability) => granted.includes('root') || granted.includes(capability) };
}
