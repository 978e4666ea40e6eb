import { pause } from '../../../../src/base/time/clock.ts';
import { MINUTE_MS } from '../../../../src/base/units.ts';
import type { Vault } from '../../../../src/core/vault/vault.ts';
import { SnapshotError, throwIfAborted } from '../../../../src/errors.ts';
import { EXAMPLE_FACTS, LEADER, LEADER_ADDRESS, STANDBY } from '../../../support/fakes/fake-vault.ts';
import { CLUSTER_ID } from '../../../support/fixtures/cluster-fixture.ts';
import type { SimulatedHost } from './host.ts';
import type { SimulatedCluster } from './simulated-cluster.ts';

/** Returns the simulated Vault node on a host. Its clock is always right, unlike the daemon's. */
export function vaultOn(host: SimulatedHost, cluster: SimulatedCluster): Vault {
  const { hostIndex } = host;
  const contents = host.cloned ?? cluster.contents;
  const respond = async (signal: AbortSignal, nodeIndex = hostIndex) => {
    throwIfAborted(signal);
    const fault = cluster.faultOf(`vault${nodeIndex}`);
    if (fault === 'sealed') throw new SnapshotError('vault_sealed', 'sealed', { subject: 'vault' });
    if (fault === 'not joined')
      throw new SnapshotError('vault_sealed', 'not initialized', { subject: 'vault' });
    if (fault !== 'silent') return;
    await pause(MINUTE_MS, signal);
    throw new SnapshotError('vault_unreachable', 'does not respond', { subject: 'vault' });
  };
  const openSnapshot = async (nodeIndex: number, signal: AbortSignal) => {
    if (cluster.faultOf(`daemon${hostIndex}`) === 'crashes') {
      await pause(1_000, signal);
      if (!signal.aborted) host.crash();
      throw new SnapshotError('stopped', 'killed');
    }
    await respond(signal, nodeIndex);
    if (cluster.faultOf(`vault${nodeIndex}`) === 'stalls') {
      await pause(MINUTE_MS, signal);
      throw new SnapshotError('vault_unreachable', 'stopped sending', { subject: 'vault' });
    }
    const archive = contents.takeSnapshot();
    return (async function* () {
      yield archive;
    })();
  };
  return {
    get clockSkewMs() {
      return host.aheadMs;
    },
    tokenExpiresAt: undefined,
    tokenError: undefined,
    hasWorkingToken: true,
    checkCredentials: async () => [],
    keepAlive: () => undefined,
    resetLoginBackoff: () => undefined,
    async leadership(signal) {
      await respond(signal);
      return host.cloned || cluster.leader.hostIndex === hostIndex
        ? { ...LEADER, appliedIndex: contents.index }
        : STANDBY;
    },
    async describe(signal) {
      await respond(signal);
      return { ...EXAMPLE_FACTS, cluster_id: CLUSTER_ID };
    },
    async status(signal) {
      return { leadership: await this.leadership(signal), facts: await this.describe(signal) };
    },
    readMounts: async () =>
      [...contents.engines].map(([uuid, { path, type }]) => ({ uuid, path, namespace: '', type })),
    readNamespaceMounts: async () => [],
    async readCanary({ path }, signal) {
      await respond(signal);
      return contents.secrets.get(path) ?? {};
    },
    internals: () => {
      throw new Error('a simulated Vault has no session');
    },
    async writeCanary({ path }, secret, signal) {
      await respond(signal);
      contents.write(path, secret);
      return 2;
    },
    openSnapshot: (signal) => openSnapshot(hostIndex, signal),
    async reachLeader(signal) {
      await respond(signal);
      if (cluster.faultOf(`route${hostIndex}`))
        throw new SnapshotError('vault_unreachable', 'connection refused', { subject: 'vault' });
      const leaderIndex = cluster.leader.hostIndex;
      await respond(signal, leaderIndex);
      return {
        address: LEADER_ADDRESS,
        appliedIndex: contents.index,
        openSnapshot: (snapshotSignal) => openSnapshot(leaderIndex, snapshotSignal),
      };
    },
    close: async () => undefined,
  };
}
