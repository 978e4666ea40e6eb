import { formatCount } from '../../../base/units.ts';
import { SnapshotError } from '../../../errors.ts';
import type { Mount } from '../../../snapshot/barrier/mount-table.ts';
import type { Caveat, Difference } from '../difference.ts';
import type { Engine } from '../engines/engine.ts';
import { needsSysRaw, planEngine } from '../engines/engines.ts';
import { splitRecords } from '../engines/write-records.ts';
import { withNamespace } from '../live-cluster.ts';
import { explainIncompleteSearch, type Finder, findNewerVersion, type SearchContext } from './finder.ts';
import { listItems } from './folder-finder.ts';
import type { DecryptedSnapshot } from './history-reader.ts';

/**
 * Finds the latest snapshot with a disabled engine. If a KV or transit engine is empty there, it looks further,
 * just as for an empty folder.
 */
export class EngineFinder implements Finder {
  /** The engine that is going to be recovered. `finish` sets it. */
  engine: Engine | undefined;
  readonly #context: SearchContext;
  readonly #path: string;
  readonly #fullPath: string;
  #source: (DecryptedSnapshot & { readonly mount: Mount }) | undefined;

  constructor(context: SearchContext, path: string) {
    this.#context = context;
    this.#path = path;
    this.#fullPath = withNamespace(context.live, path);
  }

  async inspect(contents: DecryptedSnapshot) {
    const mount = contents.reader.findEngine(this.#fullPath);
    if (!mount) {
      const enclosing = this.#listKnownPaths().find(
        (path) => path !== this.#path && this.#path.startsWith(path),
      );
      if (enclosing && !this.#source) throw insideEngineError(this.#path, enclosing);
      return 'needs older';
    }
    // An engine of another type has nothing to do with the empty one that a later snapshot has.
    if (this.#source && this.#source.mount.type !== mount.type) return 'done';
    const isEmpty =
      !needsSysRaw({ mount }) && listItems(this.#context, contents, this.#fullPath).length === 0;
    if (!isEmpty || !this.#source) this.#source = { ...contents, mount };
    return isEmpty ? 'needs older' : 'done';
  }

  async finish(): Promise<readonly Difference[]> {
    const { recovery, live, sources } = this.#context;
    const path = this.#path;
    if (!this.#source) {
      const incomplete = await explainIncompleteSearch(this.#context, path);
      return [
        incomplete ?? { path, state: 'gone', caveats: [describeNotFound(path, this.#listKnownPaths())] },
      ];
    }

    const { snapshot, reader, mount, takenAt } = this.#source;
    const items = listItems(this.#context, this.#source, this.#fullPath);
    const records = reader.records.get(this.#fullPath) ?? new Map();
    const unit = { kv: 'secret', transit: 'key' }[mount.type] ?? 'record';
    recovery.print(
      `${snapshot.name}: contains ${path} with ${formatCount(items.length + records.size, unit)}`,
    );

    const gaps = items.flatMap(([fullPath, secret]) => findNewerVersion(this.#context, fullPath, secret));
    // An empty engine is only the result because no older snapshot had more, so each skipped one matters.
    if (items.length === 0 && !needsSysRaw({ mount })) gaps.push(...sources.walk.listSkipped());
    const refusal = await sources.findRefusal(recovery, live, snapshot, { path, gaps });
    if (refusal) return [{ path, state: 'missing', takenAt, refusal }];
    const { product } = await live.server.describe();
    this.engine = { path, mount, snapshot, secrets: new Map(items), ...splitRecords(records, product) };
    return [planEngine(recovery, live, this.engine)];
  }

  /** Returns the paths of all engines in this namespace that the search has seen so far. */
  #listKnownPaths(): readonly string[] {
    const namespace = withNamespace(this.#context.live, '');
    const paths = [...new Set(this.#context.laterPaths.values())];
    return paths.filter((path) => path.startsWith(namespace)).map((path) => path.slice(namespace.length));
  }
}

function insideEngineError(path: string, engine: string): SnapshotError {
  const advice = `recover all of it with "vault-snapshotd recover ${engine}"`;
  return new SnapshotError('refused', `is inside the disabled engine ${engine}`, { subject: path, advice });
}

function describeNotFound(subject: string, seenPaths: readonly string[]): Caveat {
  const name = subject.replace(/\/+$/, '').toLowerCase();
  const similar = seenPaths.filter((path) => path !== subject && path.toLowerCase().includes(name));
  const hint = similar.length > 0 ? `Snapshots have ${similar.join(', ')}` : 'Auth methods are below auth/';
  return { subject, message: 'no disabled engine found with this path', fix: `check the path. ${hint}` };
}
