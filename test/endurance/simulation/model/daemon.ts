// Runs the real daemon or watcher. Only time, Vault, the destinations and drills are simulated.

import { join } from 'node:path';
import { NO_LOG } from '../../../../src/base/log.ts';
import { type Clock, pause } from '../../../../src/base/time/clock.ts';
import { DAY_MS } from '../../../../src/base/units.ts';
import { load } from '../../../../src/configuration/load.ts';
import { runRetention } from '../../../../src/core/cluster/jobs/retention-job.ts';
import { initialState, refreshState } from '../../../../src/core/cluster/state/refresh-state.ts';
import { type Manifest, renderManifest } from '../../../../src/core/snapshot/manifest.ts';
import { drillRecordName } from '../../../../src/core/snapshot/name.ts';
import { DEFAULT_PARTS, type ReplaceableParts } from '../../../../src/daemon/cluster-runner.ts';
import { type DaemonSignals, runDaemon } from '../../../../src/daemon/daemon.ts';
import { SnapshotError } from '../../../../src/errors.ts';
import { controlSocketPath, sendControlRequest } from '../../../../src/monitoring/http/control-client.ts';
import { FakeHost } from '../../../support/fakes/fake-host.ts';
import { exampleDrillRecord } from '../../../support/fixtures/manifest.ts';
import { type DestinationAccess, simulatedDrivers, skipTimeouts } from './destinations.ts';
import type { SimulatedHost } from './host.ts';
import type { SimulatedCluster } from './simulated-cluster.ts';
import { overSocket, START_MS, sleep } from './time.ts';
import { vaultOn } from './vault.ts';

/** A log line. Alerts are logged, too. */
export interface SimulatedLogLine {
  readonly event: string;
  /** The log level. An alert with the level `failing` is logged as an `error`. */
  readonly level: string;
  readonly message: string;
  readonly topic?: string;
  readonly destination?: string;
  readonly code?: string;
  readonly error?: string;
  /** The kind of an alert: `new`, `update` or `reminder`. */
  readonly kind?: string;
  /** Why an alert is resolved although the problem might still exist. */
  readonly reason?: string;
}

/** Receives what the daemons do, so that it can be checked. */
export interface Observer {
  onLine(host: SimulatedHost, line: SimulatedLogLine): void;
  /** Called when a snapshot becomes visible. */
  onSnapshot(host: SimulatedHost, destination: string, manifest: Manifest): void;
  /** Called before a snapshot is deleted. */
  onDelete(host: SimulatedHost, destination: string, name: string): void;
}

const STOP_TIMEOUT_MS = 90_000;
const ALERT_CHECK_INTERVAL_MS = 20_000;
let lastPid = 0;

export function startSimulatedDaemon(
  host: SimulatedHost,
  directory: string,
  cluster: SimulatedCluster,
  observer: Observer,
) {
  const { isWatcher } = host;
  const path = join(directory, 'snapshot.json');
  let isDead = false;
  const accessTo = (location: string): DestinationAccess => {
    const [destination = ''] = location.split('-');
    return {
      objects: destination === 'disk' ? host.objectsAt(destination) : cluster.bucketAt(location),
      fault: () => cluster.faultsWithin(0, ...host.subjectsOf(destination)).at(-1),
      isOurs: host.cloned === undefined,
      hasArchiveTier: () => cluster.archived.has(location),
      onManifest: (manifest) => observer.onSnapshot(host, destination, manifest),
      onRetention: () => {
        // A standby updates the catalog, too, but records no rule.
        if (!host.hasStoredAsStandby) cluster.retainHistoryAt(host, destination).use(host.appliedSettings);
      },
      onDelete: (name) => observer.onDelete(host, destination, name),
      isDead: () => isDead,
    };
  };
  const { stepMs } = cluster.shape;
  const clock = clockOf(host, (ms, signal) => sleep(ms, stepMs, signal));
  const system = {
    ...new FakeHost({}),
    clock: clockOf(host, (ms, signal) => {
      // The shorter waits are between checks of the state directory, which nobody deletes here.
      if (ms < ALERT_CHECK_INTERVAL_MS) return pause(DAY_MS, signal);
      // Checking for alerts every 20 seconds would take most of this test's time. But a daemon that keeps crashing
      // might not live until the next step.
      const hasJustStarted = Date.now() - host.startedMs < 2 * ms;
      return pause(hasJustStarted ? ms : ms + stepMs - (Date.now() % stepMs), signal);
    }),
    hostname: host.name,
    pid: ++lastPid,
    err(line: string) {
      if (!isDead && line.startsWith('{')) observer.onLine(host, JSON.parse(line) as SimulatedLogLine);
    },
  };

  const stop = new AbortController();
  const abort = new AbortController();
  let reload = (): void => undefined;
  const onHangup: DaemonSignals['onHangup'] = (handler) => {
    reload = handler;
  };
  const parts = partsOf(host, clock, accessTo, cluster);
  startDrillTimer(host, clock, cluster, stop.signal);
  const drivers = simulatedDrivers(accessTo);
  const running = runDaemon(
    {
      host: system as never,
      path,
      isWatcher,
      parts,
      load: (options) => load({ path, env: {}, kinds: drivers, reload: options, isForRuns: !isWatcher }),
    },
    { stop: stop.signal, abort: abort.signal, onHangup },
  );
  running.catch((error: unknown) => {
    if (!isDead) cluster.violate(`the daemon on ${host.name} ends: ${error}`);
  });
  return {
    reload: () => reload(),
    /** Sends a command such as `snapshot` or `accept` to the daemon. Resolves with its error, if any. */
    async call(command: string): Promise<unknown> {
      const socket = controlSocketPath(directory, isWatcher ? 'watcher' : 'daemon');
      return await overSocket(sendControlRequest(socket, 'POST', `/${command}`, abort.signal)).then(
        () => undefined,
        (error: unknown) => error,
      );
    },
    /** Does what `vault-snapshotd prune --yes` does at one destination, beside the daemon. */
    async prune(name: string): Promise<void> {
      const { clusters } = await load({ path, env: {}, kinds: drivers });
      const { cluster: opened, close } = parts.openCluster(clusters[0]!, {
        host: system as never,
        log: NO_LOG,
      });
      const state = await refreshState(opened, initialState(opened), abort.signal);
      const destination = opened.destinations.find(({ storage }) => storage.name === name)!;
      await runRetention(opened, destination, state, { isRetainConfirmed: true }, abort.signal);
      await close();
    },
    /** Kills the daemon. From now on, it cannot change anything. */
    kill() {
      isDead = true;
      stop.abort();
      abort.abort();
    },
    async stop() {
      const reason = new SnapshotError('stopped', 'stopped by SIGTERM');
      stop.abort(reason);
      setTimeout(() => abort.abort(reason), STOP_TIMEOUT_MS);
      await running;
    },
  };
}

function clockOf(host: SimulatedHost, wait: typeof pause): Clock {
  const now = () => new Date(Date.now() + host.aheadMs);
  return {
    now,
    monotonicMs: () => Date.now() - START_MS,
    waitUntil: (end, signal) => wait(end.getTime() - now().getTime(), signal),
  };
}

/** Returns the parts of the daemon that the simulation replaces: the cluster's clock and Vault. */
function partsOf(
  host: SimulatedHost,
  clock: Clock,
  accessTo: (location: string) => DestinationAccess,
  cluster: SimulatedCluster,
): ReplaceableParts {
  return {
    ...DEFAULT_PARTS,
    openCluster(loaded, options) {
      host.appliedSettings = host.settings;
      const opened = DEFAULT_PARTS.openCluster(loaded, options);
      for (const { storage } of opened.cluster.destinations)
        skipTimeouts(storage, accessTo(host.locationOf(storage.name)));
      const vault = options.isWatcher ? undefined : vaultOn(host, cluster);
      return { ...opened, cluster: { ...opened.cluster, clock, vault } };
    },
  };
}

const DRILL_INTERVAL_MS = 2 * DAY_MS;

/** Simulates a timer that runs drills on the leader's host. It stores the same records as the real command. */
function startDrillTimer(
  host: SimulatedHost,
  clock: Clock,
  cluster: SimulatedCluster,
  stop: AbortSignal,
): void {
  const drill = () => {
    if (stop.aborted) return;
    setTimeout(drill, DRILL_INTERVAL_MS);
    if (host !== cluster.leaderHost) return;
    const file = `manifests/${drillRecordName(clock.now())}`;
    const bytes = renderManifest(exampleDrillRecord(clock.now()));
    for (const name of host.destinations)
      if (cluster.faultsWithin(0, ...host.subjectsOf(name)).length === 0)
        host.objectsAt(name).set(file, { bytes, modifiedAt: new Date() });
  };
  setTimeout(drill, DRILL_INTERVAL_MS - ((Date.now() - START_MS) % DRILL_INTERVAL_MS));
}
