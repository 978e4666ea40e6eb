// Recovers names from a forged archive, and checks every request that the server receives.

import { writeFile } from 'node:fs/promises';
import { join, posix } from 'node:path';
import { expect } from 'vitest';
import { clusterNameOf, createRecoveryFixture, type RecoveryOutput } from '../fixtures/recovery-fixture.ts';
import { until } from '../helpers/wait.ts';
import { passThrough } from '../proxies/proxy.ts';
import { proxyForTest } from '../proxies/proxy-for-test.ts';
import type { VaultNode } from '../servers/vault/vault-node.ts';
import { ForgedArchive } from './forged-archive.ts';

/** How each type of engine is enabled, filled, and addressed. */
const ENGINES = {
  'KV version 1': { settings: { type: 'kv' }, first: 'first', folder: '' },
  'KV version 2': { settings: { type: 'kv', options: { version: '2' } }, first: 'data/first', folder: '' },
  transit: { settings: { type: 'transit' }, first: 'keys/first', folder: 'keys/' },
  policies: { settings: { type: 'kv' }, first: 'first', folder: '' },
  ssh: { settings: { type: 'ssh' }, first: 'roles/first', folder: '' },
} as const;
export type EngineType = keyof typeof ENGINES;

/** The paths that a recovery can always request, because they contain no name from a snapshot. */
const FIXED_PATHS =
  /^(sys\/(seal-status|leader|mounts|internal\/ui\/mounts|capabilities-self|ha-status|remount|remount\/status\/[\w-]+|plugins\/reload\/backend|plugins\/catalog\/secret\/ssh|raw\/core|policies\/acl\/|storage\/raft\/snapshot)|auth\/token\/lookup-self)$/;

let mountCount = 0;

/**
 * Forges a snapshot of a new engine with these names and the harmless name `safe`, and recovers the engine or
 * its folder. Checks that no request leaves the engine, and that `safe` is recovered.
 */
export async function recoverForgedNames(
  node: VaultNode,
  type: EngineType,
  names: readonly string[],
  state: 'enabled' | 'disabled',
): Promise<RecoveryOutput & { readonly folder: string }> {
  const { settings, first, folder: subfolder } = ENGINES[type];
  mountCount += 1;
  const mount = `app-${mountCount}`;
  const request = (method: string, path: string, body?: object) =>
    node.request(method, path, body, node.rootToken);
  const readUuid = async () => {
    const mounts = (await request('GET', 'sys/mounts')).json.data as Record<string, { uuid: string }>;
    return mounts[`${mount}/`]?.uuid;
  };
  await node.write(`sys/mounts/${mount}`, settings);
  const body = { data: { value: 1 }, key_type: 'otp', default_user: 'ada' };
  await until('the new mount', async () => (await request('POST', `${mount}/${first}`, body)).status < 300);
  const prefix = `logical/${await readUuid()}/`;

  const received: string[] = [];
  const proxy = await proxyForTest(node.address, async (exchange) => {
    received.push(exchange.path);
    await passThrough(exchange);
  });
  // An SSH engine is recovered through `sys/raw`, which the admin's token cannot use.
  const fixture = await createRecoveryFixture(
    node,
    { addr: proxy.address },
    { isOperatorRoot: type === 'ssh' },
  );
  const archive = await ForgedArchive.from(join(fixture.destination, await fixture.take()), node);
  for (const name of [...names, 'safe']) {
    if (type === 'KV version 2') archive.setVersioned(prefix, name, { policy: '# forged' });
    else if (type === 'policies') archive.set(`sys/policy/${mount}/${name}`, '{"Raw":"# forged"}');
    else if (type !== 'transit') archive.set(`${prefix}${name}`, '{"policy":"# forged"}');
    else
      for (const part of ['archive', 'policy'])
        archive.set(`${prefix}${part}/${name}`, archive.get(`${prefix}${part}/first`));
  }
  const file = join(fixture.directory, 'forged.snap');
  await writeFile(file, archive.build());
  if (state === 'disabled') await request('DELETE', `sys/mounts/${mount}`);

  const folder = type === 'policies' ? `sys/policies/acl/${mount}/` : `${mount}/${subfolder}`;
  const path = state === 'disabled' ? `${mount}/` : folder;
  const flags = ['--snapshot', file, '--yes', '--confirm', await clusterNameOf(node)];
  const output = await fixture.call(['recover', path, '--json', '--config', fixture.config, ...flags]);

  const uuid = await readUuid();
  const allowed = new RegExp(
    `^((sys/(internal/ui/mounts/)?(sys/)?(policies/acl/)?|sys/mounts/|sys/namespaces/)?${mount}(-incomplete-\\w+)?|sys/raw/(logical|core/(local-)?mounts)/${uuid})(/|$)`,
  );
  expect(received.length).toBeGreaterThan(0);
  for (const sent of received)
    for (const resolved of resolveLikeProxies(sent))
      if (!FIXED_PATHS.test(resolved)) expect(resolved, sent).toMatch(allowed);

  const safePath = { ssh: `sys/raw/logical/${uuid}/safe`, 'KV version 2': `${mount}/data/safe` }[
    type as string
  ];
  expect((await request('GET', safePath ?? `${folder}safe`)).status, JSON.stringify(output)).toBe(200);
  return { ...output, folder };
}

/** Returns what the path, without `/v1/`, could become behind zero to four proxies that each decode it. */
function resolveLikeProxies(path: string): readonly string[] {
  const paths: string[] = [];
  let current = path;
  for (let proxies = 0; proxies <= 4; proxies += 1) {
    paths.push(posix.normalize(current.replaceAll('\\', '/')).replace(/^\/v1\//, ''));
    current = current.replace(/%([\da-f]{2})/gi, (_, hex) => String.fromCharCode(Number.parseInt(hex, 16)));
  }
  return paths;
}

/** Returns the paths that the output lists as skipped because of their names, sorted. */
export function skippedIn({ problems }: RecoveryOutput): readonly string[] {
  const skipped = problems.filter(({ message }) => message.includes('this name is not safe'));
  return skipped.map(({ subject = '' }) => subject).sort();
}
