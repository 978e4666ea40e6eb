import { type SnapshotError, toExpectedError } from '../../../errors.ts';
import { type ExpiredSecret, type PathChange, readChanges } from './changes.ts';
import { type DecryptedSnapshot, READ_AHEAD, type SearchContext } from './history-reader.ts';

const PAGE_SIZE = 10;

/** The changes of a path, latest first. It keeps what it has read, so that the operator can return to the list. */
export class ChangeList {
  readonly context: SearchContext;
  /** The changes from Vault's metadata, which the operator has seen before any snapshot was read. */
  readonly known: readonly PathChange[];
  readonly #steps: ReturnType<typeof readChanges>;
  readonly #changes: PathChange[];
  #shownCount: number;
  #expired: readonly ExpiredSecret[] | undefined;
  #end: { readonly pathExists: boolean } | undefined;
  /** An error while reading ahead only matters if the operator asks for older changes. */
  #postponedError: SnapshotError | undefined;

  constructor(context: SearchContext, first: DecryptedSnapshot, path: string, known: readonly PathChange[]) {
    this.context = context;
    this.known = known;
    this.#steps = readChanges(context, context.history.readFrom(first), path);
    this.#changes = [...known];
    this.#shownCount = known.length;
  }

  get shown(): readonly PathChange[] {
    return this.#changes.slice(0, this.#shownCount);
  }

  /** All changes that were read so far, even those beyond the last page. */
  get found(): readonly PathChange[] {
    return this.#changes;
  }

  /** The secrets that have expired in Vault. */
  get expired(): readonly ExpiredSecret[] {
    return this.#expired ?? [];
  }

  get mightHaveOlder(): boolean {
    return !this.#end || this.#changes.length > this.#shownCount;
  }

  /** Whether Vault or any snapshot has the path. That is only known when there are no older changes. */
  get pathExists(): boolean {
    return this.#end?.pathExists ?? true;
  }

  /** Reads back until there is another change, and returns all that were found so far. */
  async findNext(): Promise<readonly PathChange[]> {
    while (!this.#end && this.#changes.length === this.#shownCount) await this.#readSnapshot();
    return this.#changes;
  }

  /** Adds up to a page of changes to `shown`. */
  async showMore(): Promise<void> {
    await this.findNext();
    const wantedCount = this.#shownCount + PAGE_SIZE;
    let bytes = 0;
    try {
      for (let count = 0; count < READ_AHEAD.snapshots; count++) {
        if (this.#end || this.#changes.length > wantedCount || bytes >= READ_AHEAD.bytes) break;
        bytes += await this.#readSnapshot();
      }
    } catch (thrown) {
      this.#postponedError = toExpectedError(thrown, this.context.recovery.signal);
    }
    this.#shownCount = Math.min(wantedCount, this.#changes.length);
  }

  async close(): Promise<void> {
    await this.#steps.return(true);
  }

  /** Returns the size of the snapshot. */
  async #readSnapshot(): Promise<number> {
    if (this.#postponedError) throw this.#postponedError;
    const step = await this.#steps.next();
    if (step.done) {
      this.#end = { pathExists: step.value };
      return 0;
    }
    this.#expired ??= step.value.expired;
    for (const change of step.value.changes)
      if (!this.known.some(({ before }) => before.getTime() === change.before.getTime()))
        this.#changes.push(change);
    return step.value.bytes;
  }
}
