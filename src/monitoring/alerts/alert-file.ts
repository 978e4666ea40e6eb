import { join } from 'node:path';
import * as v from 'valibot';
import type { Log } from '../../base/log.ts';
import type { Parsed } from '../../base/schema.ts';
import type { OwnerKind, StateDirectory } from '../../core/cluster/state/ownership.ts';
import { SavedFile } from '../../core/cluster/state/saved-file.ts';
import type { LeftoverOwner } from '../../core/snapshot/leftover.ts';
import { OpenAlertSchema } from './compare-alerts.ts';

/** The unresolved alerts of each target, by the target's ID. */
const OpenAlertsSchema = v.record(v.string(), v.array(OpenAlertSchema));
export type OpenAlerts = Parsed<typeof OpenAlertsSchema>;

export interface AlertFileDeps {
  readonly directory: StateDirectory;
  readonly kind: OwnerKind;
  readonly owner: LeftoverOwner;
  readonly log: Log;
}

export async function findAlertFile(directory: StateDirectory, kind: OwnerKind): Promise<string> {
  return join(await directory.find(), `${kind}-alerts.json`);
}

/** The file with the open alerts, so that the next process resolves them instead of sending them again. */
export class AlertFile {
  readonly #directory: StateDirectory;
  readonly #file: SavedFile;

  constructor({ directory, kind, ...deps }: AlertFileDeps) {
    const isReadOnly = () => directory.isReadOnly();
    this.#directory = directory;
    this.#file = new SavedFile({ ...deps, isReadOnly, path: () => findAlertFile(directory, kind) });
  }

  async load(): Promise<OpenAlerts> {
    // Do not load the alerts of a running daemon. With another configuration, they would seem to be resolved.
    if (await this.#directory.isReadOnly()) return {};
    return (await this.#file.load(OpenAlertsSchema)) ?? {};
  }

  async save(alerts: OpenAlerts): Promise<void> {
    await this.#file.save(alerts);
  }
}
