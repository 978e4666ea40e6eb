// Opens a destination from its block in the configuration, without loading a whole configuration.

import type { KeyPrefix } from '../../../src/base/object-key.ts';
import { formatOf, readWithFormat as readFormat } from '../../../src/configuration/keys/formats.ts';
import type { KeyDefinition } from '../../../src/configuration/keys/key-definition.ts';
import type { Driver, DriverDeps } from '../../../src/core/storage/contract.ts';
import { Storage } from '../../../src/core/storage/storage.ts';
import { DRIVERS, findDriver } from '../../../src/drivers/drivers.ts';
import { openSecret } from '../configuration/open-secret.ts';
import { FakeHost } from '../fakes/fake-host.ts';
import { confineDriver } from './confine-driver.ts';

/** Describes a destination. It is plain data, so that a test can pass it to another process as JSON. */
export interface DestinationOptions {
  readonly kind: string;
  /** The destination's block in the configuration. */
  readonly block: Readonly<Record<string, unknown>>;
  readonly caCert?: string | undefined;
  /** The environment variables that the driver sees. */
  readonly env?: Readonly<Record<string, string>>;
  readonly stateDirectory?: string;
  readonly idleMs?: number;
  readonly pageSize?: number;
  readonly isDeleted?: boolean;
  /** How far the clock of this host is ahead. */
  readonly aheadMs?: number;
  /** This callback is lost if the options are passed to another process. */
  readonly onAdapted?: (message: string) => void;
  /** The driver treats this prefix as the whole bucket, and cannot reach anything outside it. */
  readonly root?: KeyPrefix;
  /** The command that starts the program. With this, the driver takes the precautions of root. */
  readonly rootCommand?: readonly string[];
}

export function openStorage(
  destination: DestinationOptions,
  wrap = (driver: Driver): Driver => driver,
): Storage {
  const deps = depsOf(destination);
  return new Storage('store', findDriver(destination.kind)!, deps, async () =>
    wrap(await openDriver(destination)),
  );
}

export async function openDriver(destination: DestinationOptions): Promise<Driver> {
  const kind = findDriver(destination.kind)!;
  const values = Object.entries(kind.keys).map(([key, keyDefinition]) => [
    key,
    readValue(keyDefinition as KeyDefinition, destination.block[key]),
  ]);
  const driver = await kind.open(Object.fromEntries(values), depsOf(destination));
  return destination.root === undefined ? driver : confineDriver(driver, destination.root);
}

/** Returns the dependencies of a driver. They treat all other processes on this host as dead. */
export function depsOf({
  caCert,
  env = {},
  idleMs = 60_000,
  pageSize,
  isDeleted = false,
  aheadMs = 0,
  stateDirectory = '/nowhere',
  onAdapted = () => undefined,
  rootCommand,
}: DestinationOptions): DriverDeps {
  return {
    caCert,
    idleMs,
    isDeleted,
    onAdapted,
    rootHost: rootCommand && Object.assign(new FakeHost({}), { command: rootCommand }),
    ...(pageSize !== undefined && { pageSize }),
    env: { PATH: process.env.PATH, ...env },
    processes: {
      owner: { host: 'vault-0', pid: process.pid, startedMs: performance.timeOrigin },
      isAlive: () => false,
      now: () => new Date(Date.now() + aheadMs),
    },
    stateDirectory: async () => stateDirectory,
  };
}

function readValue({ format, default: fallback }: KeyDefinition, written: unknown): unknown {
  if (written === undefined) return fallback ?? undefined;
  const { coerce, ...definition } = formatOf(format);
  return readFormat(
    definition,
    coerce && typeof written === 'string' ? coerce(written) : written,
    openSecret,
  );
}

/** Returns one destination of each remote kind, all with a server at this address. */
export function destinationsAt(host: string): readonly DestinationOptions[] {
  return DRIVERS.flatMap(({ kind, keys }) => {
    const values = Object.entries(keys).map(
      ([key, keyDefinition]) => [key, settingAt(host, key, keyDefinition as KeyDefinition)] as const,
    );
    const isRemote = values.some(([, value]) => value?.includes(host));
    return isRemote ? [{ kind, block: Object.fromEntries(values.filter(([, value]) => value)) }] : [];
  });
}

/**
 * Returns the destinations of `destinationsAt` as blocks for a configuration. restic is left out, because it
 * needs a separate program.
 */
export function blocksAt(host: string) {
  const destinations = destinationsAt(host).filter(({ kind }) => kind !== 'restic');
  const nameOf = (kind: string) => findDriver(kind)!.block;
  return {
    kinds: destinations.map(({ kind }) => kind),
    blocks: Object.fromEntries(destinations.map(({ kind, block }) => [nameOf(kind), block])),
  };
}

/**
 * Returns a value for a key of a destination: the address, a placeholder if the key is needed, or undefined.
 */
function settingAt(host: string, key: string, { format, required, example, protects }: KeyDefinition) {
  if (key === 'host' && required) return host;
  if (format === 'url' || key === 's3_endpoint') return `http://${host}`;
  if (format === 'repository' && required) return `rest:http://${host}/`;
  const isNeeded = (format === 'text' && example) || (format === 'secret' && !protects);
  // The placeholder is also valid base64.
  return isNeeded ? 'name' : undefined;
}
