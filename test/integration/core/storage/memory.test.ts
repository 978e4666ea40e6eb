import { MemoryStorage } from '../../../support/fakes/memory-storage.ts';
import { describeGuarantees } from '../../../support/storage/contract.ts';

/** Other tests rely on `MemoryStorage`, so it has to give the same guarantees as real destinations. */
describeGuarantees('memory', async () => {
  const objects = new Map();
  return { open: (wrap) => new MemoryStorage({ objects, ...(wrap && { wrap }) }) };
});
