import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { text } from 'node:stream/consumers';
import * as v from 'valibot';
import type { Semaphore } from '../../base/async/parallel.ts';
import type { Host } from '../../base/host.ts';
import { ErrorCodeSchema, parseJson, tryParse } from '../../base/schema.ts';
import type { ScheduleRule } from '../../base/time/schedule.ts';
import { STARTED_BY_DAEMON_VARIABLE } from '../../base/users/trusted-file.ts';
import type { Job } from '../../cluster/jobs/job.ts';
import { latestDrill } from '../../cluster/state/cluster-state.ts';
import { advise, cli, SnapshotError, throwIfAborted } from '../../errors.ts';
import { chooseErrorToReport } from './stale-data.ts';

interface DrillJobOptions {
  readonly rule: ScheduleRule;
  readonly host: Host;
  readonly path: string;
  /** The name of the cluster in the configuration file, or undefined if the cluster has no name there. */
  readonly name: string | undefined;
  /** All clusters of the daemon share this semaphore, which limits how many drills run at the same time. */
  readonly semaphore: Semaphore;
}

/**
 * Returns the daemon's job for scheduled drills. It runs `vault-snapshotd drill` as a child process, because
 * an isolated server needs much memory and must not endanger the snapshots.
 */
export function drillJob(options: DrillJobOptions): Job {
  return {
    name: 'drill',
    trigger: { schedule: options.rule, lastRun: ({ destinations }) => latestDrill(destinations)?.at },
    runsOn: 'leader',
    async run({ destinations, report, signal }) {
      const output = await options.semaphore.run(signal, () => runDrillCommand(options, signal));
      throwIfAborted(signal);
      const error = findWorstError(output);
      if (error) throw error;
      // Report the success to the daemon directly. The daemon cannot rely on the record that the command
      // stores at each destination, because the command's credentials might not allow writing there.
      for (const destination of destinations) report(destination.name, undefined);
    },
  };
}

async function runDrillCommand({ host, path, name }: DrillJobOptions, signal: AbortSignal): Promise<string> {
  const [program = '', ...programArgs] = host.command;
  const args = [...programArgs, 'drill', '--json', '--config', path];
  if (name) args.push('--cluster', name);

  const env = { ...host.env, [STARTED_BY_DAEMON_VARIABLE]: 'true' };
  const child = spawn(program, args, { env, stdio: ['ignore', 'pipe', 'ignore'] });
  signal.addEventListener('abort', () => child.kill('SIGTERM'), { once: true });
  const [output] = await Promise.all([text(child.stdout), once(child, 'exit')]);
  return output;
}

/** The output of `drill --json`. The worst problem comes first, and warnings have no code. */
const DrillOutputSchema = v.object({
  problems: v.array(
    v.object({
      code: v.optional(ErrorCodeSchema),
      message: v.string(),
      fix: v.string(),
      stack: v.optional(v.array(v.string())),
    }),
  ),
});

function findWorstError(output: string): SnapshotError | undefined {
  const result = tryParse(DrillOutputSchema, parseJson(output));
  if (!result)
    return new SnapshotError('failed', 'the drill returned no result', {
      advice: advise`run ${cli('drill')}`,
    });
  const errors: SnapshotError[] = [];
  for (const { code, message, fix, stack } of result.problems)
    if (code) errors.push(new SnapshotError(code, message, { advice: fix, trace: stack }));
  return chooseErrorToReport(errors);
}
