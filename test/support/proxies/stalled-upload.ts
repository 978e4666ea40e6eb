import { readFile } from 'node:fs/promises';
import type { VaultNode } from '../servers/vault/vault-node.ts';
import type { Exchange } from './proxy.ts';

/** Forwards only half of an upload, and resolves with the server's response when its read timeout has expired. */
export async function forwardUntilTimeout(exchange: Exchange, server: VaultNode) {
  const archive = Buffer.concat(await exchange.incoming.toArray());
  const hasTimedOut = async () => (await readFile(server.logFile, 'utf8')).includes('i/o timeout');
  const sendHalf = async function* () {
    yield archive.subarray(0, archive.length / 2);
    await server.until('the upload to time out', hasTimedOut);
  };
  return await exchange.forward(sendHalf());
}
