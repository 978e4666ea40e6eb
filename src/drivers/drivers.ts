// This folder has a *driver* for each type of destination, such as a local directory or an S3 bucket. Read
// `core/storage/contract.ts` first, which has the interface that they implement. A driver throws the errors of its
// library. `Storage` wraps it, adds timeouts and translates those errors. This file lists the drivers and opens a
// destination with the right one.
//
// - `local/`, `sftp/` and `ftps/` store files in a directory. They only provide file access, which
//   `directory-driver.ts` turns into a driver. `file-server.ts` has the configuration keys and the connection
//   pool that SFTP and FTPS share.
// - `s3/`, `gcs/` and `azure/` store objects in a bucket, with the SDK of each cloud. They share
//   `parts.ts` for uploads, `http-agent.ts` for connections, and `login-timeout.ts` for credentials.
// - `restic/` runs restic or rustic to store objects in a repository.
//
// The *Lucretius agent*, which some comments mention, is `vault_raft_snapshot_agent`. This daemon replaces
// it, and keeps its configuration keys and log lines.

import { keyPrefix } from '../base/object-key.ts';
import type { KeyDefinitions, Values } from '../configuration/keys/key-definition.ts';
import type { DriverDefinition, DriverDeps } from '../core/storage/contract.ts';
import { Storage } from '../core/storage/storage.ts';
import { azure } from './azure/azure.ts';
import { ftps } from './ftps/ftps.ts';
import { gcs } from './gcs/gcs.ts';
import { local } from './local/local.ts';
import { restic } from './restic/restic.ts';
import { s3 } from './s3/s3.ts';
import { sftp } from './sftp/sftp.ts';

/** A driver only imports its library when a destination of its kind is first used. */
export const DRIVERS: readonly DriverDefinition[] = [local, s3, gcs, azure, sftp, ftps, restic];

/** The drivers by the names that the `init` command accepts, such as `s3`. */
export const DRIVERS_BY_NAME: ReadonlyMap<string, DriverDefinition> = new Map(
  DRIVERS.map((driver) => [driver.name ?? driver.kind, driver]),
);

/** Returns undefined for a kind from the state of another version. */
export function findDriver(kind: string | undefined): DriverDefinition | undefined {
  return DRIVERS.find((driver) => driver.kind === kind);
}

/** Nothing connects until the storage is used. */
export function openDestination(
  name: string,
  definition: DriverDefinition,
  settings: Values<KeyDefinitions>,
  deps: DriverDeps,
) {
  const onTime = (time: Date) => storage.compareClock(time);
  const open = () => definition.open(settings, { ...deps, onTime });
  const storage = new Storage(name, definition, deps, open);
  return {
    storage,
    prefix: definition.prefix?.(settings) ?? keyPrefix(''),
    staticName: definition.staticName?.(settings),
    location: JSON.stringify(definition.location(settings)),
  };
}
