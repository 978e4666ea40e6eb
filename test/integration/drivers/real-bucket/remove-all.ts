import { inParallel } from '../../../../src/base/async/parallel.ts';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import type { Inventory, Item } from './service.ts';

/**
 * The cleanup needs several rounds, because old versions and directories only become deletable one after the
 * other, and because a request can fail.
 */
const MAX_ROUNDS = 8;

/** Deletes everything below the prefix. Only resolves after a listing has shown that nothing is left. */
export async function removeAll(inventory: Inventory, prefix: string): Promise<void> {
  let lastError: unknown = new Error('deleted objects are still listed');
  const recordError = (error: unknown) => {
    lastError = error;
  };
  const tryDelete = (item: Item) => item.delete().catch(recordError);
  for (let round = 0; round < MAX_ROUNDS; round++) {
    const listed = await inventory.list(prefix);
    // A service or proxy that ignores the prefix must not make us delete other data.
    const items = listed.filter(({ key }) => key.startsWith(prefix));
    if (items.length === 0) return;
    await inParallel(items, tryDelete, NEVER_ABORTED);
  }
  throw lastError;
}
