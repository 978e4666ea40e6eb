// The progress file exists while a bootstrap is incomplete. It shows that we have initialized the
// server ourselves, so that the next run can continue if a bootstrap is killed.
//
// A server only accepts a snapshot after it was initialized, which creates an empty, temporary cluster. The
// file is created empty right before the initialization. Afterwards, the root token and the keys of the
// temporary cluster are written to it, one per line.

import { hash } from 'node:crypto';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { ignoreMissing } from '../../base/file-system.ts';
import { Secret } from '../../base/secret.ts';
import type { SnapshotError } from '../../errors.ts';
import type { RecoveryServer } from '../recovery-server.ts';

/**
 * The root token and the keys of the empty cluster that a bootstrap creates in order to upload a snapshot.
 * They stop working once the server has applied the snapshot.
 */
export interface TemporaryKeys {
  readonly token: Secret;
  readonly keys: readonly Secret[];
}

export function progressFilePath(stateDirectory: string, serverUrl: string): string {
  return join(stateDirectory, `bootstrap-${hash('sha256', serverUrl).slice(0, 16)}`);
}

/**
 * Creates the empty file that marks an incomplete bootstrap. Only its owner can read it, because it will get
 * keys.
 */
export async function createProgressFile(progressPath: string): Promise<void> {
  await writeFile(progressPath, '', { mode: 0o600 });
}

export async function writeTemporaryKeys(
  progressPath: string,
  rootToken: string,
  keys: readonly string[],
): Promise<void> {
  await writeFile(progressPath, [rootToken, ...keys].join('\n'), { flush: true });
}

export async function readTemporaryKeys(progressPath: string): Promise<TemporaryKeys | undefined> {
  const text = (await ignoreMissing(readFile(progressPath, 'utf8'))) ?? '';
  const [token, ...keys] = text.split('\n').map((line) => new Secret(line));
  return token && keys.length > 0 ? { token, keys } : undefined;
}

/**
 * Returns the error for a server that is initialized, although the bootstrap has saved no keys in its
 * progress file. Either the response to our `sys/init` request was lost, or the request itself was lost and
 * the server has since become part of a real cluster.
 */
export function describeMissingKeys(server: RecoveryServer, progressPath: string): SnapshotError {
  const advice =
    'check whether the server has joined a cluster, or whether someone has initialized it. ' +
    `If so, keep its data, and delete ${progressPath}. ` +
    'Only if neither has happened, move its data directory aside and start over';
  return server.makeError('failed', 'is initialized, but this bootstrap has no keys for it', advice);
}
