// Starts a real Alertmanager and a real Prometheus for the current test. Alertmanager needs root.

import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { WebReceiver } from '../fakes/web-receiver.ts';
import { ServerChild } from '../helpers/child.ts';
import { freePorts } from '../helpers/ports.ts';
import { scratchDirectory } from '../helpers/scratch.ts';
import { onTestFinished } from '../helpers/test-end.ts';
import { ROOT } from '../repository/root.ts';
import { ALERTMANAGER, serverBinary } from './install/binaries.ts';

export interface MonitoringServer {
  /** The host and the port. */
  readonly address: string;
  readonly child: ServerChild;
}

export interface Alertmanager extends MonitoringServer {
  readonly pagerDuty: WebReceiver;
  readonly slack: WebReceiver;
}

/**
 * Starts Alertmanager with our example configuration. Our own receivers stand in for PagerDuty and Slack, and it
 * only waits for a second between its messages.
 */
export async function startAlertmanager(): Promise<Alertmanager> {
  const directory = await scratchDirectory();
  const [pagerDuty, slack] = [await WebReceiver.start(), await WebReceiver.start()];
  await writeFile(join(directory, 'pagerduty-key'), 'routing-key\n');
  await writeFile(join(directory, 'slack-webhook'), `${slack.address}\n`);

  const example = await readFile(join(ROOT, 'packaging/monitoring/alertmanager.yaml'), 'utf8');
  const adapted = example
    .replaceAll('/etc/alertmanager', directory)
    .replaceAll(/(group_wait|group_interval): \w+/g, '$1: 1s');
  const config = join(directory, 'alertmanager.yaml');
  await writeFile(config, `global: { pagerduty_url: '${pagerDuty.address}' }\n${adapted}`);

  const program = await serverBinary(ALERTMANAGER);
  const args = [`--config.file=${config}`, `--storage.path=${directory}`, '--cluster.listen-address='];
  // Debian's build reads its templates from a fixed path, so it gets them in its own mount namespace.
  const templates = join(program, '../../share/prometheus');
  const script = 'mount --bind "$0" /usr/share/prometheus && exec "$@"';
  const command = ['--mount', 'sh', '-c', script, templates, program, ...args];
  return { ...(await startServer('unshare', command, directory)), pagerDuty, slack };
}

/** Starts Prometheus, which scrapes the addresses `targets` and evaluates the text `rules` every second. */
export async function startPrometheus(
  targets: readonly string[],
  rules: string,
  alertmanager: MonitoringServer,
): Promise<MonitoringServer> {
  const directory = await scratchDirectory();
  const settings = {
    global: { scrape_interval: '1s', evaluation_interval: '1s' },
    rule_files: ['alerts.yaml'],
    scrape_configs: [{ job_name: 'vault-snapshotd', static_configs: [{ targets }] }],
    alerting: { alertmanagers: [{ static_configs: [{ targets: [alertmanager.address] }] }] },
  };
  const config = join(directory, 'prometheus.yaml');
  await writeFile(join(directory, 'alerts.yaml'), rules);
  // JSON is valid YAML.
  await writeFile(config, JSON.stringify(settings));
  return await startPrometheusWith(config);
}

/** Starts Prometheus with the configuration in the file `config`. */
export async function startPrometheusWith(config: string): Promise<MonitoringServer> {
  const directory = await scratchDirectory();
  const args = [`--config.file=${config}`, `--storage.tsdb.path=${join(directory, 'data')}`];
  return await startServer('prometheus', args, directory);
}

async function startServer(
  program: string,
  args: readonly string[],
  directory: string,
): Promise<MonitoringServer> {
  const [port] = await freePorts('127.0.0.1', 1);
  const address = `127.0.0.1:${port}`;
  const child = await ServerChild.start(
    program,
    [...args, `--web.listen-address=${address}`],
    join(directory, 'log'),
  );
  onTestFinished(() => child.kill());
  const isReady = () =>
    fetch(`http://${address}/-/ready`).then(
      ({ ok }) => ok,
      () => false,
    );
  await child.untilReady(`${address} to be ready`, isReady);
  return { address, child };
}
