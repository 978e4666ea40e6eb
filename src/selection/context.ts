import type { Host } from '../base/host.ts';
import type { Progress } from '../base/progress.ts';
import type { ClusterConfiguration } from '../configuration/load.ts';
import type { Destination } from '../core/cluster/cluster.ts';
import type { SavedMemories } from '../core/cluster/state/saved-memories.ts';
import type { SpoolDirectory } from '../core/snapshot/spool.ts';
import type { DriverDefinition } from '../core/storage/contract.ts';
import type { Server, VaultRequest } from '../core/vault/http/server.ts';
import type { Advice, SnapshotError } from '../errors.ts';

/** What a command needs to select, download and verify a snapshot. `withSelection` in `cli/selection.ts` builds it. */
export interface SelectionContext {
  readonly destinations: readonly Destination[];
  /**
   * For each destination that is a versioned bucket, a view of the snapshots that were deleted or replaced in
   * that bucket. Despite the name, this is not a list of deleted destinations.
   */
  readonly deleted: readonly Destination[];
  readonly loaded: ClusterConfiguration<DriverDefinition>;
  readonly spools: Pick<SpoolDirectory, 'open'>;
  /** The directory for locks and temporary files. If root runs the command, no other user can change it. */
  readonly stateDirectory: string;
  /** Returns what this host remembers about the destinations. Only the first call reads the state files. */
  recallMemories(): Promise<SavedMemories>;
  readonly host: Host;
  readonly signal: AbortSignal;
  /** The running cluster, if the command needs one. `ask` sends it a request with the operator's token. */
  readonly live?: { readonly server: { readonly server: Server }; readonly ask: VaultRequest };
  print(line: Advice): void;
  /** Asks the operator a yes-or-no question. It is undefined without a terminal, and with `--yes`. */
  readonly confirm: ((question: string) => Promise<boolean>) | undefined;
  /**
   * Returns the operator's command line for a snapshot's name or a time. With `path`, it has no other paths.
   * `to` is the value for `--to`.
   */
  formatCommand(state: string | Date, path?: string, to?: string): string;
  readonly progress: Progress;
}

/**
 * Shows an objection, and throws it unless the operator answers the question with yes. If nobody can be
 * asked, nothing is printed, because the command then prints the error.
 */
export async function confirmOrThrow(
  { print, confirm }: Pick<SelectionContext, 'print' | 'confirm'>,
  objection: SnapshotError,
  question: string,
): Promise<void> {
  if (confirm === undefined) throw objection;
  print(objection.message);
  if (!(await confirm(question))) throw objection;
}
