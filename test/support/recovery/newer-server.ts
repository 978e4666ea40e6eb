// No server writes archives in a newer format yet. These proxies make a real server look like one: they extend
// the archives that it sends, and turn them back into the originals when they are restored.

import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { verifyArchive } from '../../../src/core/snapshot/archive/archive.ts';
import { type OnRecord, readValue } from '../../../src/core/snapshot/archive/archive-contents.ts';
import { type ArchiveOptions, archiveMembers, buildArchive, type StateEntry } from '../fixtures/archive.ts';
import { sha256Hex } from '../helpers/sha256.ts';
import { passThrough } from '../proxies/proxy.ts';
import { proxyForTest } from '../proxies/proxy-for-test.ts';
import type { VaultNode } from '../servers/vault/vault-node.ts';
import { sealChecksums } from './forged-archive.ts';

type Extension = (entries: readonly StateEntry[]) => ArchiveOptions;

export const NEW_FILE_AND_DATABASE: Extension = (entries) => ({
  entries: [...entries, { key: '__DATABASE__:team', value: 'team' }, { key: 'core/keyring', value: 'other' }],
  extraMembers: [{ name: 'plugins.bin', body: Buffer.from('a plugin') }],
});

export const MOVED_SEAL: Extension = (entries) => ({
  entries: entries.map(({ key, value }) => ({
    key: key
      .replace(/^core\/seal-config$/, 'core/seals/default/shamir-config')
      .replace(/^core\/hsm\/barrier-unseal-keys$/, 'core/seals/default/encrypted-root'),
    value,
  })),
});

/** Returns a function that puts a proxy in front of a server. Only `source` can send snapshots through it. */
export function newerServers(source: VaultNode, extend: Extension) {
  const originals = new Map<string, Buffer>();
  return (address: string) =>
    proxyForTest(address, async (exchange) => {
      if (!exchange.path.startsWith('/v1/sys/storage/raft/snapshot')) return await passThrough(exchange);
      if (exchange.method === 'GET') {
        const response = await exchange.forward();
        const original = await buffer(response);
        const extended = await extendArchive(original, source, extend);
        originals.set(sha256Hex(extended), original);
        return await exchange.relay(response, [extended]);
      }
      const original = originals.get(sha256Hex(await buffer(exchange.incoming)));
      if (!original) return await exchange.respond(400, {}, '{"errors":["the archive was changed"]}');
      exchange.incoming.headers['content-length'] = String(original.length);
      return await exchange.relay(await exchange.forward([original]));
    });
}

async function extendArchive(original: Buffer, source: VaultNode, extend: Extension): Promise<Buffer> {
  const entries: StateEntry[] = [];
  const onRecord: OnRecord = (key, record) => entries.push({ key, value: Buffer.from(readValue(record)) });
  const { meta } = await verifyArchive(Readable.from([original]), { onRecord });
  const servers = meta.servers.map((server) => ({ ...server, suffrage: 0 }));
  const options = { ...meta, servers, ...extend(entries) };
  const sums = archiveMembers(options).find(({ name }) => name === 'SHA256SUMS')!.body;
  return buildArchive({ ...options, sealed: sealChecksums(sums, source) });
}
