import { join } from 'node:path';
import * as v from 'valibot';
import type { Log } from '../../base/log.ts';
import type { Parsed } from '../../base/schema.ts';
import type { OwnerKind, StateDirectory } from '../../cluster/state/ownership.ts';
import { SavedFile } from '../../cluster/state/saved-file.ts';
import type { LeftoverOwner } from '../../snapshot/leftover.ts';
import { localKeyOf } from './cluster-alerts.ts';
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

/** Version 2.0 saved the alerts of `--once` in these files. The first save moves them into the one file. */
const FORMER_FILES = { daemon: 'once-alerts.json', watcher: 'watch-once-alerts.json' } as const;

export async function findAlertFile(directory: StateDirectory, kind: OwnerKind): Promise<string> {
  return join(await directory.find(), `${kind}-alerts.json`);
}

/** The file with the open alerts, so that the next process resolves them instead of sending them again. */
export class AlertFile {
  readonly #directory: StateDirectory;
  readonly #file: SavedFile;
  readonly #formerFile: SavedFile;
  #hasFormerFile = false;

  constructor({ directory, kind, ...deps }: AlertFileDeps) {
    const isReadOnly = () => directory.isReadOnly();
    this.#directory = directory;
    this.#file = new SavedFile({ ...deps, isReadOnly, path: () => findAlertFile(directory, kind) });
    this.#formerFile = new SavedFile({
      ...deps,
      path: async () => join(await directory.find(), FORMER_FILES[kind]),
    });
  }

  async load(): Promise<OpenAlerts> {
    // Do not load the alerts of a running daemon. With another configuration, they would seem to be resolved.
    if (await this.#directory.isReadOnly()) return {};
    const alerts = { ...(await this.#file.load(OpenAlertsSchema)) };
    const former = await this.#formerFile.load(OpenAlertsSchema);
    this.#hasFormerFile = former !== undefined;
    for (const [target, formerAlerts] of Object.entries(former ?? {})) {
      const both = [...formerAlerts, ...(alerts[target] ?? [])];
      alerts[target] = [...new Map(both.map((open) => [localKeyOf(open.alert), open])).values()];
    }
    return alerts;
  }

  async save(alerts: OpenAlerts): Promise<void> {
    const isSaved = await this.#file.save(alerts);
    if (!isSaved || !this.#hasFormerFile) return;
    this.#hasFormerFile = false;
    await this.#formerFile.remove();
  }
}
