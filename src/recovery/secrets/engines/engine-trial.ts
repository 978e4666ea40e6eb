// Invalid records can make an engine hang, and the whole cluster with it. So the recovery is rehearsed in an
// isolated server. That server starts empty: it needs no keys and no KMS, and has no other secrets that
// sys/raw could reveal.

import * as v from 'valibot';
import { inParallel } from '../../../base/async/parallel.ts';
import type { Fields } from '../../../base/fields.ts';
import { JsonObject, tryParse } from '../../../base/schema.ts';
import { Secret } from '../../../base/secret.ts';
import * as api from '../../../core/vault/api.ts';
import { hasCondition, parseResponse } from '../../../core/vault/errors.ts';
import { isSafeName, requestPath, singleSegment } from '../../../core/vault/http/request-path.ts';
import { getData } from '../../../core/vault/kv-access.ts';
import { type Advice, advise, cli, ignoreCodes, SnapshotError, toExpectedError } from '../../../errors.ts';
import type { Snapshot } from '../../../selection/read-snapshot.ts';
import type { Recovery } from '../../recovery.ts';
import * as recoveryApi from '../../recovery-api.ts';
import { isOlderVersion, type RecoveryServer } from '../../recovery-server.ts';
import { RAW_ENDPOINT_SETTING, withEmptyServer } from '../../sandbox/sandbox.ts';
import type { LiveCluster } from '../live-cluster.ts';
import { ENGINE_POST, ENGINE_TIMEOUT_MS, type Engine, enableEngine, parseEnginePath } from './engine.ts';
import { writeRecords } from './write-records.ts';

/** How many entries of each list are read. A PKI engine can have a million certificates. */
const MAX_ENTRIES_PER_LIST = 100;

const HelpResponse = v.object({ openapi: v.nullish(v.object({ paths: v.nullish(JsonObject) })) });

/**
 * Tests the recovery of each engine in an isolated server: writes its records, reads from it, and disables
 * it. Rejects if a step fails. If `engines` is empty, this only checks that this host can run a suitable
 * server. `snapshot` is only needed for the addresses of the cluster's nodes, which the isolated server must
 * not be able to reach.
 */
export async function rehearseEngines(
  recovery: Recovery,
  live: LiveCluster,
  snapshot: Snapshot,
  engines: readonly Engine[],
): Promise<void> {
  const { product, server_version: clusterVersion } = await live.server.describe(live.token);
  let bytes = 0;
  for (const { records } of engines) for (const record of records.values()) bytes += record.length;
  const { servers } = snapshot.summary.meta;
  const needs = {
    product,
    bytes,
    batchBytes: bytes,
    servers,
    needsKms: false,
    extra: RAW_ENDPOINT_SETTING,
  };

  const rehearseAll = async ({ server }: { readonly server: RecoveryServer }) => {
    const trial = await initialize(server, live.program);
    const { product: trialProduct, server_version: trialVersion } = await server.describe();
    const fact = `runs ${trialProduct} ${trialVersion}, but the cluster runs ${product} ${clusterVersion}`;
    if (trialProduct !== product || isOlderVersion(trialVersion, clusterVersion))
      throw server.makeError('refused', fact, 'set "drill.server" to the binary that the cluster runs');
    for (const engine of engines)
      recovery.print(`${engine.path}: ${await rehearseEngine(trial, live, engine)}`);
  };
  await withEmptyServer(recovery, needs, rehearseAll).catch((thrown: unknown) => {
    const error = toExpectedError(thrown, recovery.signal);
    throw error.reworded({ message: `the test in an isolated server failed: ${error.message}` });
  });
}

/**
 * Initializes and unseals the empty server. The unseal key is never stored, so any data that the server
 * leaves on disk is unreadable.
 */
async function initialize(server: RecoveryServer, program: string): Promise<LiveCluster> {
  const keys = await server.run({
    ...recoveryApi.initialize('unseal keys', 1, 1),
    timeoutMs: ENGINE_TIMEOUT_MS,
  });
  const unsealKeys = keys.keys_base64.map((key) => new Secret(key));
  const notReady = () => server.makeError('failed', 'not ready after initialization');
  await server.awaitUnseal(unsealKeys, ENGINE_TIMEOUT_MS, notReady);
  await server.awaitActive(ENGINE_TIMEOUT_MS, notReady);
  const token = new Secret(keys.root_token);
  return { server, token, program, namespace: undefined, ask: (call) => server.call({ ...call, token }) };
}

/**
 * Fills, reads and disables one engine in the isolated server, `trial`. Returns a summary for the operator.
 */
async function rehearseEngine(trial: LiveCluster, live: LiveCluster, engine: Engine): Promise<string> {
  const { path, mount } = engine;
  const { table, name } = parseEnginePath(path);
  const disable = () => trial.ask({ ...ENGINE_POST, method: 'DELETE', path: requestPath(`${table}/`, name) });

  // The advice for a failure depends on how far the rehearsal got.
  let advice: Advice =
    'if it is an external plugin, add its "plugin_directory" to the file in "drill.seal_file"';
  try {
    await copyPlugin(trial, live, engine);
    await enableEngine(trial, path, mount);
    // Read the empty engine first. Some requests always fail on an engine that is not configured. If the same
    // requests fail after the records were written, that is not a sign of damage.
    const failsWhileEmpty = await readEverything(trial, path);
    await disable();

    advice = advise`use an older snapshot with --before TIME, or copy what you need from ${cli('shell')}`;
    await writeRecords(trial, engine);
    for (const [request, error] of await readEverything(trial, path))
      if (!failsWhileEmpty.has(request)) throw error;
    await disable();
    return 'tested in an isolated server: wrote the engine, read it, and disabled it';
  } catch (thrown) {
    const error = toExpectedError(thrown, trial.server.signal);
    throw new SnapshotError('refused', error.message, { subject: path, advice });
  }
}

/**
 * Registers an external plugin in the isolated server, with the entry from the running cluster's plugin
 * catalog.
 */
async function copyPlugin(trial: LiveCluster, live: LiveCluster, { path, mount }: Engine): Promise<void> {
  const catalog = `sys/plugins/catalog/${parseEnginePath(path).isAuthMethod ? 'auth' : 'secret'}/`;
  const name = singleSegment(mount.type);
  const request = requestPath(catalog, name, { version: mount.entry.plugin_version ?? '' });
  const find = ({ ask }: LiveCluster) => getData({ ask, namespace: undefined }, request);
  const [liveEntry, trialEntry] = await Promise.all([ignoreCodes(find(live), 'vault_denied'), find(trial)]);
  if (liveEntry?.builtin === false && trialEntry?.builtin !== false)
    await trial.ask({ ...ENGINE_POST, path: requestPath(catalog, name), body: liveEntry });
}

/**
 * Reads and lists every path in the engine's OpenAPI help, then reads the listed entries. Returns the server
 * errors, by request path.
 */
async function readEverything({ ask, server }: LiveCluster, mount: string) {
  const failures = new Map<string, SnapshotError>();
  const read = async (name: string, query?: { readonly list: 'true' }): Promise<Fields | undefined> => {
    if (name !== '' && !isSafeName(name)) return undefined;
    const request = requestPath(mount, name || undefined, query);
    try {
      return await ask({ path: request, timeoutMs: ENGINE_TIMEOUT_MS });
    } catch (thrown) {
      const error = toExpectedError(thrown, server.signal);
      // A certificate or a very long list cannot be parsed, but shows that the engine has responded.
      if (hasCondition(error, 'not JSON') || hasCondition(error, 'response too long')) return undefined;
      // If there was no response at all, the engine probably hangs, so fail the whole test.
      if (error.httpStatus === undefined) throw error;
      // A network error is no sign of damage, because the isolated server has no network.
      if (error.httpStatus >= 500 && !hasCondition(error, 'no network')) failures.set(request, error);
      return undefined;
    }
  };

  const help = requestPath(mount, undefined, { help: '1' });
  const { openapi } = parseResponse(HelpResponse, await ask({ path: help }), help);
  const documented = Object.keys(openapi?.paths ?? {}).filter((path) => !path.includes('{'));
  for (const path of documented.map((template) => template.replace(/^\/|\/$/g, ''))) {
    await read(path);
    const listed = tryParse(api.KeyListResponse, await read(path, { list: 'true' }));
    const keys = listed?.data.keys.slice(0, MAX_ENTRIES_PER_LIST) ?? [];
    // Look for the listed entries under the singular name, too. For example, PKI lists its issuers at
    // "issuers", but each is read at "issuer/ID".
    const folders = new Set([path, path.replace(/s$/, '')]);
    const entries = [...folders].flatMap((folder) => keys.map((key) => `${folder}/${key}`));
    await inParallel(entries, (entry) => read(entry), server.signal);
  }
  return failures;
}
