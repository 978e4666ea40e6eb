import type { HistoryBreak } from '../../../../src/core/catalog/breaks.ts';

/** Returns a break at the snapshot with this name, as after a bootstrap. */
export function exampleBreak(name: string, changes: Partial<HistoryBreak> = {}): HistoryBreak {
  const position = { name, raft_index: 1, raft_nodes: [], raft_addresses: [] };
  const previous = { ...position, name: 'previous.snap', raft_index: 2 };
  return { ...position, node: 'vault-0', previous, ...changes };
}
