import type { DrillReport } from '../../recovery/drill/drill.ts';
import type { Result } from '../result.ts';

/** Converts the report of a drill to a command's result. It has one row, or none if the drill ended early. */
export function describeDrillReport({ restored, totalSeconds, problems }: DrillReport): Result {
  if (restored === undefined) return { rows: [], problems };
  const { name, destination, takenAt } = restored.snapshot;
  const row = {
    name,
    at: destination?.storage.name,
    taken: takenAt.toISOString(),
    ...restored.findings,
    seconds: totalSeconds,
  };
  return { rows: [row], extraColumns: ['server', 'canary', 'name'], problems };
}
