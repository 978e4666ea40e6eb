import { joinKey, type KeyPrefix, keyPrefix, type ObjectKey } from '../../../src/base/object-key.ts';
import type { Driver } from '../../../src/core/storage/contract.ts';

/**
 * Returns a driver that puts `root` before every key and prefix, so the contract can run in a bucket with
 * other data. It names each function instead of copying the driver, because a new function would otherwise
 * get keys without `root`.
 */
export function confineDriver(driver: Driver, root: KeyPrefix): Driver {
  const { idleTimeoutMs, canCopy, checksum, close, lockedUntil, sweep } = driver;
  const fullKey = (key: ObjectKey | KeyPrefix) => joinKey(root, key);
  const fullPrefix = (prefix: KeyPrefix) => keyPrefix(`${root}${prefix}`);
  return {
    ...(idleTimeoutMs !== undefined && { idleTimeoutMs: idleTimeoutMs }),
    ...(canCopy !== undefined && { canCopy }),
    ...(checksum && { checksum }),
    ...(close && { close }),
    ...(lockedUntil && { lockedUntil: (key, signal) => lockedUntil(fullKey(key), signal) }),
    ...(sweep && { sweep: (prefix, signal) => sweep(fullPrefix(prefix), signal) }),
    locate: (key) => driver.locate(fullKey(key)),
    read: (key, signal) => driver.read(fullKey(key), signal),
    stat: (key, signal) => driver.stat(fullKey(key), signal),
    delete: (key, signal) => driver.delete(fullKey(key), signal),

    put(key, source, options, signal) {
      const original = options.copyOf && { copyOf: fullKey(options.copyOf) };
      return driver.put(fullKey(key), source, { ...options, ...original }, signal);
    },

    async *list(prefix, signal) {
      for await (const object of driver.list(fullPrefix(prefix), signal))
        if (object.name.startsWith(root)) yield { ...object, name: object.name.slice(root.length) };
    },
  };
}
