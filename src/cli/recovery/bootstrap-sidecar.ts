import { SnapshotError } from '../../errors.ts';
import type { BootstrapOptions } from '../../recovery/bootstrap/restore-selected.ts';
import { runSidecar } from '../../recovery/bootstrap/sidecar.ts';
import { loadSingleCluster } from '../clusters/clusters.ts';
import type { CommandContext } from '../context.ts';
import { printError, printNotice } from '../render/print.ts';
import { withRecovery } from './recovery.ts';

/** Runs `bootstrap --sidecar` until the process is asked to stop, and returns the exit code. */
export async function runSidecarCommand(context: CommandContext, options: BootstrapOptions): Promise<number> {
  const { peerUrls } = options;
  if (!peerUrls) throw new SnapshotError('usage', '--sidecar: add --peers with the URLs of all nodes');

  // A container can have a terminal that nobody watches, so the sidecar must never ask a question.
  const host = { ...context.host, isStdinTerminal: false };
  const unattended = { ...context, host };
  await runSidecar({
    options: { ...options, peerUrls },
    host,
    signal: context.stop,
    loadConfiguration: () => loadSingleCluster(unattended),
    withRecovery: (configuration, work) => withRecovery(configuration, unattended, 'continue', work),
    print: (line) => printNotice(line, host),
    printError: (error) => printError(error, host),
  });
  return 0;
}
