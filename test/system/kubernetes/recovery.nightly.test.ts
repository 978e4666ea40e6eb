// Follows every procedure in docs/recover-kubernetes.md on three pods, with unseal keys and with auto-unseal. The
// clusters share one Kubernetes, and run side by side. The tests of one cluster run in order.

import { createHash } from 'node:crypto';
import { readFile, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { runInTestContext } from '../../support/helpers/test-end.ts';
import { untilSparingly } from '../../support/helpers/wait.ts';
import { OPENBAO, serverBinary, VAULT, VAULT_2 } from '../../support/servers/install/binaries.ts';
import { type Dialog, Operator, serverValuesIn } from './operator.ts';
import { type Platform, startPlatform } from './platform.ts';
import { RecoveryHost } from './recovery-host.ts';
import { ServerSet } from './server-set.ts';

const TIMEOUT_MS = 1_800_000;
const PRODUCTS = {
  'Vault 1': { name: 'vault', image: 'hashicorp/vault:1.21', source: VAULT },
  'Vault 2': { name: 'vault', image: 'hashicorp/vault:2.0', source: VAULT_2 },
  OpenBao: { name: 'openbao', image: 'openbao/openbao:2.7.2', source: OPENBAO },
} as const;
/** Each kind of seal runs with the defaults of the official charts, and with `setNodeId` and `retry_join`. */
const CLUSTERS = [
  { namespace: 'shamir', product: 'OpenBao', hasKms: false, setNodeId: false, hasRetryJoin: false },
  { namespace: 'shamir-retry', product: 'Vault 1', hasKms: false, setNodeId: true, hasRetryJoin: true },
  { namespace: 'kms', product: 'Vault 1', hasKms: true, setNodeId: false, hasRetryJoin: false },
  { namespace: 'kms-retry', product: 'Vault 2', hasKms: true, setNodeId: true, hasRetryJoin: true },
] as const;
const YES = ['[y/N] ', 'y'] as const;

let platform: Platform;

beforeAll(async () => {
  platform = await startPlatform();
  for (const { image, source } of Object.values(PRODUCTS))
    await platform.kubernetes.addImage({ name: image, program: await serverBinary(source) });
}, TIMEOUT_MS);

afterAll(() => platform?.stop());

describe.concurrent.each(CLUSTERS)('$product in $namespace', ({ product, hasKms, ...values }) => {
  const { name, image, source } = PRODUCTS[product];
  const { namespace, hasRetryJoin } = values;
  const [first, second, third] = [`${name}-0`, `${name}-1`, `${name}-2`];
  let servers: ServerSet;
  let operator: Operator;
  let host: RecoveryHost;
  let clusterName: string;

  itEndsWithThreeVoters('takes a snapshot after the setup', async () => {
    const seal = hasKms ? platform.seal : '';
    servers = new ServerSet(platform.kubernetes, { ...values, name, image, seal, replicas: 3, hasTls: true });
    operator = new Operator(platform, namespace, servers);
    host = new RecoveryHost(operator, await serverBinary(source));
    await operator.prepare();
    clusterName = await servers.clusterName();
    await operator.install('vault-snapshotd', 'values.yaml', {}, '--wait', '--timeout=180s');
    await untilSparingly('the first snapshot', async () => (await operator.snapshots()).length > 0);
  });

  itEndsWithThreeVoters(
    'recovers a secret in a pod, and leaves neither the pod nor a secret behind',
    async () => {
      if (hasKms) {
        await operator.follow('vault auth enable approle', operator.login);
        await operator.install('vault-drill', 'drill.yaml', await operator.prepareDrill(image));
      }
      const template = hasKms ? 'vault-drill-vault-snapshotd' : 'vault-snapshotd';
      await deleteSecret();
      await operator.follow('-- recover', [...operator.token, ...operator.keys, YES], (commands) =>
        commands.replace('podtemplate vault-snapshotd', `podtemplate ${template}`),
      );

      expect(await operator.kubectl('get', 'pods', '--output=name')).not.toContain('recovery');
      const written = await operator.kubectl('get', 'secrets,configmaps', '--output=json');
      for (const secret of [servers.rootToken, Buffer.from(servers.rootToken).toString('base64')])
        expect(written).not.toContain(secret);
    },
  );

  itEndsWithThreeVoters('recovers a secret on a host', async () => {
    await host.setUp();
    await deleteSecret();
    await host.recover('secret/team/db', [token(), ...operator.keys, YES]);
  });

  itEndsWithThreeVoters('downloads a snapshot through "kubectl exec"', async () => {
    await download(operator.block('download - '));
  });

  if (hasKms)
    itEndsWithThreeVoters('creates an emergency kit on a host', async () => {
      const output = await host.run(operator.block('emergency-kit'), [confirmation(), ...operator.keys]);
      expect(output).toMatch(/Opened raft_snapshot-\d+\.snap without the KMS\. Saved the kit/);
      await operator.run('snapshot');
      expect(await operator.problems()).toEqual([]);
    });

  itEndsWithThreeVoters('restores a snapshot', async () => {
    const [dryRun] = operator.procedure('Restore a snapshot');
    await operator.run('snapshot');
    await operator.writeSecret('wrong');
    await operator.runInTerminal(dryRun!, operator.token);
    expect(await operator.readSecret()).toBe('wrong');
    await restore(dryRun!.replace(' --dry-run', ''), operator.token);
  });

  itEndsWithThreeVoters('recovers an engine that needs sys/raw on a host', async () => {
    await servers.requestLeader('PUT', 'sys/mounts/pki', { type: 'pki' });
    const root = { common_name: 'root', key_type: 'ec' };
    const { certificate } = await servers.requestLeader('PUT', 'pki/root/generate/internal', root);
    await operator.run('snapshot');
    await servers.requestLeader('DELETE', 'sys/mounts/pki');
    await operator.run('snapshot');

    await servers.install({ hasRawEndpoint: true });
    const leader = await servers.leader();
    await restart([...servers.pods.filter((pod) => pod !== leader), leader]);
    await servers.awaitVoters();
    await host.recover('pki/', [token(), ...operator.keys, confirmation()]);
    expect(await servers.requestLeader('GET', 'pki/cert/ca')).toMatchObject({ certificate });
    // Until the disabled engine is accepted, a bootstrap would ask about it.
    await operator.run('accept', 'mass-deletion', '--yes');
  });

  itEndsWithThreeVoters('recovers from lost quorum, with data that no snapshot has', async () => {
    const [keepSurvivor, unseal, joinOther] = operator.procedure('Recover from lost quorum');
    await servers.requestLeader('PUT', 'secret/data/newer', { data: { value: 'kept' } });
    await operator.runShell(keepSurvivor!);
    // The former process also reports that it is sealed while it stops, so wait for the restart.
    const hasRestarted = '--for=jsonpath={.status.containerStatuses[0].restartCount}=1';
    await operator.kubectl('wait', 'pod', third, hasRestarted, '--timeout=180s');
    await operator.startNode(third, unseal!);
    await servers.awaitSuccess(third, 'sys/health');
    for (const pod of [first, second]) await operator.startNode(pod, joinOther!);
    expect(await servers.requestLeader('GET', 'secret/data/newer')).toMatchObject({
      data: { value: 'kept' },
    });
  });

  itEndsWithThreeVoters('rebuilds the cluster and the daemon after all pods are lost', async () => {
    const [, bootstrap, unseal] = operator.procedure('All pods are lost');
    await operator.run('snapshot');
    await platform.kubernetes.helm('uninstall', 'vault-snapshotd', '--namespace', namespace, '--wait');
    await operator.kubectl('delete', 'secret/vault-snapshotd-keys', 'persistentvolumeclaim/vault-snapshotd');
    await servers.destroy();

    await servers.install();
    await operator.installAsDocumented('docs/recover-kubernetes.md', 'values.yaml', {});
    const withoutTls = `${bootstrap!.replace('https:', 'http:')} || echo refused`;
    expect(await operator.runInTerminal(withoutTls)).toMatch(/^refused$/m);
    await operator.runInTerminal(
      hasKms && hasRetryJoin ? bootstrap!.replace(/https:\S+/, peers().join()) : bootstrap!,
      hasKms ? [] : [['waiting for you to unseal it', () => operator.startNode(first, unseal!)]],
    );
    await restartAndJoin();
    expect(await operator.runBlock('verify --all')).toMatch(/aws +intact/);
    expect(await operator.isLatestSigned()).toBe(true);
  });

  // The bootstrap container needs `retry_join`, so the other clusters get the daemon as a sidecar.
  if (hasRetryJoin) {
    itEndsWithThreeVoters('bootstraps a lost cluster when its pods start', async () => {
      await loseClusterAndInstall({ bootstrap: { enabled: true, peers: peers() } });
      await untilSparingly('the bootstrap', async () => {
        const log = await operator.runBlock('-c bootstrap');
        expect(log).toContain(hasKms ? 'restored raft_snapshot' : 'needs 2 of 3 unseal keys');
        return true;
      });
      // The guide asks for this restart, because the cluster is less than a day old.
      if (hasKms) await operator.runBlock('for name in');
      const [, , unseal] = operator.procedure('All pods are lost');
      for (const pod of servers.pods) await operator.startNode(pod, unseal!);
    });
  } else {
    itEndsWithThreeVoters('rebuilds the cluster with a sidecar', async () => {
      const role = { bound_service_account_names: `vault-snapshotd,${name}` };
      await servers.requestLeader('PUT', 'auth/kubernetes/role/vault-snapshotd', role);
      await loseClusterAndInstall({ mode: 'sidecar', config: { addr: null } });
      await servers.awaitStart(first);
      await untilSparingly('the sidecar', () => operator.runShell(inSidecar('version')));
      const bootstrap = operator.block('vault-snapshotd bootstrap --keys');
      // The previous test has just bootstrapped this cluster, so the command asks whether that was a clone.
      if (hasKms) await operator.runInTerminal(bootstrap.replace(' --keys -', ''), [YES]);
      else await operator.runInTerminal(bootstrap, [YES, ...operator.keys]);
      await restartAndJoin();
      await operator.runInTerminal(inSidecar('snapshot'));
    });

    if (!hasKms)
      itEndsWithThreeVoters('recovers a secret in a sidecar', async () => {
        await deleteSecret();
        await operator.runInTerminal(inSidecar('recover secret/team/db'), [token(), ...operator.keys, YES]);
      });

    itEndsWithThreeVoters('downloads and restores a snapshot in a sidecar', async () => {
      await download(operator.block('download - ').replace('deploy/', `${first} -c `));
      await operator.writeSecret('wrong');
      await restore(inSidecar('restore'), [token()]);
    });
  }

  /** Defines a test after which all three nodes must vote, and serve the original secret. */
  function itEndsWithThreeVoters(title: string, test: () => Promise<void>): void {
    it(title, { concurrent: false, timeout: TIMEOUT_MS }, (context) =>
      runInTestContext(context, async () => {
        await test();
        await servers.awaitVoters();
        expect(await operator.readSecret()).toBe('right');
        for (const pod of servers.pods) await servers.awaitSuccess(pod, 'secret/data/team/db');
        const table = await operator.follow('list-peers', operator.login);
        const voters = [...table.matchAll(/^(\S+) +(\w+-\d)\.\S+ +(?:leader|follower) +true$/gm)];
        expect(voters.map(([, , pod]) => pod).sort(), table).toEqual(servers.pods);
        for (const [, id, pod] of voters) expect(id === pod, table).toBe(values.setNodeId);
      }),
    );
  }

  const token = () => ['Your Vault token: ', servers.rootToken] as const;
  const confirmation = () => ['to continue', clusterName] as const;
  const peers = () => servers.pods.map((pod) => `https://${pod}.${name}-internal:8200`);

  function inSidecar(command: string): string {
    const [, example] = operator.procedure('Recover a secret');
    return example!.replace('recover secret/team/db', command);
  }

  async function deleteSecret(): Promise<void> {
    await servers.requestLeader('DELETE', 'secret/metadata/team/db');
    expect(await operator.readSecret()).toBeUndefined();
  }

  async function download(commands: string): Promise<void> {
    const output = await operator.runInTerminal(commands);
    const file = join(operator.home, 'vault.snap');
    const checksum = createHash('sha256')
      .update(await readFile(file))
      .digest('hex');
    expect(output.match(/\b[0-9a-f]{64}\b/g), output).toEqual([checksum, checksum]);
    expect((await stat(file)).mode & 0o777).toBe(0o600);
    expect(await host.run(`vault-snapshotd verify ${file}`)).toContain('intact');
    await expect(operator.runShell(commands)).rejects.toThrow('File exists');
    await rm(file);
  }

  async function restore(commands: string, login: Dialog): Promise<void> {
    const output = await operator.runInTerminal(commands, [...login, confirmation()]);
    const standbys = output.match(/(?<=restart |, then )\w+-\d/g) ?? [];
    expect(standbys, output).toHaveLength(name === 'openbao' ? 2 : 0);
    await restart(standbys);
  }

  async function restart(pods: readonly string[]): Promise<void> {
    const [, unseal] = operator.procedure('Restore a snapshot');
    for (const pod of pods) {
      await operator.kubectl('delete', 'pod', pod);
      await operator.startNode(pod, unseal!);
    }
  }

  /** Runs the steps of "All pods are lost" that follow the bootstrap. */
  async function restartAndJoin(): Promise<void> {
    const [unseal, restartAll, joinOther] = operator.procedure('All pods are lost').slice(2);
    await operator.runShell(restartAll!);
    await operator.startNode(first, unseal!);
    // This waits for any leader, because with `retry_join`, another node can win the election.
    await servers.awaitSuccess(first, 'secret/data/team/db');
    expect(await servers.clusterName()).toBe(clusterName);
    for (const pod of [second, third]) await operator.startNode(pod, joinOther!);
    await servers.awaitVoters();
  }

  /** Replaces the cluster with empty pods, which have the container that our chart prints for these values. */
  async function loseClusterAndInstall(overrides: object): Promise<void> {
    await operator.run('snapshot');
    await servers.destroy();
    const notes = await operator.install('vault-snapshotd', 'values.yaml', overrides, '--no-hooks');
    await servers.install(serverValuesIn(notes));
  }
});
