import { describePolicy, keepsLess } from '../../configuration/keys/retention.ts';
import type { Cluster } from '../cluster.ts';
import { forEachDestination, type Job } from './job.ts';
import { runRetention } from './retention-job.ts';

/**
 * Lets a standby contradict a `retain` that keeps less than its own, by recording its own rule in the catalog.
 * Otherwise, a misconfigured node could shorten the history by being the leader for two days.
 */
export function retainCheckJob(cluster: Cluster): Job {
  return {
    name: 'retain_check',
    trigger: {
      dueAt({ name, catalog }, { last_success }, { role }) {
        const { retain } = cluster.destinations.find(({ storage }) => storage.name === name)!;
        const { lower_retain, stored_at } = catalog ?? {};
        if (role !== 'standby' || !lower_retain || !keepsLess(lower_retain.retain, retain)) return undefined;
        return stored_at && stored_at > (last_success?.[name] ?? '') ? stored_at : undefined;
      },
    },
    runsOn: 'every node',
    async run(task) {
      await forEachDestination(cluster, task, async (destination, { name }) => {
        const fields = {
          event: 'retain_differs',
          destination: name,
          retain: describePolicy(destination.retain),
        };
        cluster.log.warn(fields, 'another node has a "retain" that keeps less; set the same on all nodes');
        await runRetention(cluster, destination, task.state, { record: task.record }, task.signal);
      });
    },
  };
}
