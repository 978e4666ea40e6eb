import { once } from 'node:events';
import { get } from 'node:http';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import { MINUTE_MS } from '../../../src/base/units.ts';
import type { CachedSecret } from '../../../src/configuration/stores/cached-secret.ts';
import { controlSocketPath } from '../../../src/monitoring/http/control-client.ts';
import type { Problem } from '../../../src/monitoring/problems/problem.ts';
import { Bucket } from '../../support/catalog/bucket.ts';
import { ProgramHost, stopDaemon } from '../../support/catalog/program-host.ts';
import { WebReceiver } from '../../support/fakes/web-receiver.ts';
import type { Status } from '../../support/fixtures/example-states.ts';
import type { Settings } from '../../support/fixtures/program-fixture.ts';
import { hasRunningJob, readStatusWhileAsleep } from '../../support/program/idle.ts';
import type { RunningProgram } from '../../support/program/program.ts';
import type { S3Access } from '../../support/servers/storage/s3-server.ts';
import type { VaultCluster } from '../../support/servers/vault/cluster.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';

/** The servers that all cases of a test file share. A case that would disturb the others starts its own. */
export interface FixServers {
  readonly vault: VaultNode;
  readonly s3: S3Access;
  /** Returns a cluster of two nodes, which is started at the first call. */
  cluster(): Promise<VaultCluster>;
}

/** An entry of `firing` or `resolved` in the body of a webhook. */
export type ReceivedAlert = Problem & { readonly reason?: string };

/** The daemon or watcher whose alerts a case is about. */
interface Service {
  readonly host: ProgramHost;
  readonly kind: 'daemon' | 'watcher';
  readonly process: RunningProgram;
}

/** The hosts of one case. The test advances their clocks together, and one of them sends alerts to a webhook. */
export class Fixture {
  readonly servers: FixServers;
  readonly webhook: WebReceiver;
  /** A case sets this while a job is meant to hang, so that the fixture does not wait for jobs to end. */
  hasHangingJob = false;
  /**
   * The secrets that the service reads from a secret store. A request for one is neither a loop nor a job, and
   * its timeout would count as a sleeping loop, so the fixture waits for it separately.
   */
  cachedSecrets: readonly CachedSecret[] = [];
  readonly #hosts: ProgramHost[] = [];
  /**
   * Schedules one snapshot a day, about twelve hours from now. That way, only a fix or a retry can end an
   * alert, not the next scheduled snapshot.
   */
  readonly #frequency = `0 ${(new Date().getUTCHours() + 12) % 24} * * *`;
  #offsetMs = 0;
  #service: Service | undefined;

  private constructor(servers: FixServers, webhook: WebReceiver) {
    this.servers = servers;
    this.webhook = webhook;
  }

  static async create(servers: FixServers): Promise<Fixture> {
    return new Fixture(servers, await WebReceiver.start());
  }

  get service(): Service {
    if (!this.#service) throw new Error('the case has started neither a daemon nor a watcher');
    return this.#service;
  }

  async createBucket(): Promise<Bucket> {
    return await Bucket.create(this.servers.s3);
  }

  async createHost(
    settings: Settings,
    vault = this.servers.vault,
    hostname = 'vault-1',
  ): Promise<ProgramHost> {
    const host = await ProgramHost.create(vault, { frequency: this.#frequency, ...settings }, hostname);
    host.clock.offsetMs = this.#offsetMs;
    this.#hosts.push(host);
    return host;
  }

  /** Starts the process that sends the alerts, as systemd would, and waits for its first check. */
  async start(host: ProgramHost, kind: Service['kind'] = 'daemon'): Promise<void> {
    await host.configure({ notify: { webhook: this.webhook.address } });
    const { variables } = host;
    host.variables = { ...variables, NOTIFY_SOCKET: join(host.directory, 'systemd.sock') };
    this.#service = { host, kind, process: kind === 'daemon' ? host.startDaemon() : host.startWatcher() };
    host.variables = variables;
    await this.#untilIdle();
  }

  /** Stops the service. The clock can still advance, and `start` starts the service again. */
  async stop(): Promise<void> {
    await stopDaemon(this.service.process);
    this.#service = undefined;
  }

  /** Creates a host, and starts its daemon. Returns after the first snapshot, or the first failure. */
  async startDaemon(settings: Settings, vault?: VaultNode): Promise<ProgramHost> {
    const host = await this.createHost(settings, vault);
    await this.start(host);
    return host;
  }

  /** Does what `systemctl reload` does. */
  async reload(): Promise<void> {
    const { process } = this.service;
    process.signal('SIGHUP');
    await process.line(/config_reloaded|config_rejected/);
  }

  /** Lets this much time pass, and waits until the service has checked again and has finished its jobs. */
  async advance(ms = MINUTE_MS): Promise<void> {
    if (this.#service) await this.#untilIdle();
    this.#offsetMs += ms;
    for (const { clock } of this.#hosts) clock.offsetMs = this.#offsetMs;
    if (this.#service) await this.#untilIdle();
  }

  /** Returns the alerts that the webhook has received, oldest first. */
  received(list: 'firing' | 'resolved'): readonly ReceivedAlert[] {
    return this.webhook.received.flatMap(({ body }) => JSON.parse(body)[list]);
  }

  async problems(): Promise<readonly Problem[]> {
    return (await this.#status()).clusters.flatMap(({ problems }) => problems);
  }

  /**
   * Waits until the service has nothing left to do at the current time: each of its loops sleeps on the clock,
   * and no job is running. If the clock advanced before that, minutes could pass during a single request.
   */
  async #untilIdle(): Promise<void> {
    const { host, kind, process } = this.service;
    await process.until(`the ${kind} to be idle`, async () => {
      // With an infinite age, `refresh` only waits for a request in progress.
      for (const secret of this.cachedSecrets) await secret.refresh(Number.POSITIVE_INFINITY);
      const status = await readStatusWhileAsleep(kind, host.clock, () => this.#status());
      return this.hasHangingJob || !hasRunningJob(status);
    });
  }

  /** Reads the status from the socket, because it has more details than the output of `status`. */
  async #status(): Promise<Status> {
    const { host, kind } = this.service;
    const request = get({
      socketPath: controlSocketPath(host.stateDirectory, kind),
      path: '/status',
      agent: false,
    });
    const [response] = await once(request, 'response');
    return (await json(response)) as Status;
  }
}
