import type { Storage } from '../../../src/core/storage/storage.ts';
import { onTestFinished } from '../helpers/test-end.ts';
import { type DestinationOptions, openStorage } from './open-storage.ts';

/** Opens a destination, and closes it when the current test ends. */
export function storageForTest(destination: DestinationOptions): Storage {
  const storage = openStorage(destination);
  onTestFinished(() => storage.close());
  return storage;
}
