import { SnapshotError } from '../errors.ts';

declare const brand: unique symbol;

/**
 * The name of an object at a destination: segments joined by `/`. A key can neither leave its directory nor
 * refer to a hidden file.
 */
export type ObjectKey = string & { readonly [brand]: 'ObjectKey' };

/** A prefix of keys: empty, or segments that end in `/`, so that `a/b` never matches `a/bc`. */
export type KeyPrefix = string & { readonly [brand]: 'KeyPrefix' };

// A segment cannot begin with a dot. That keeps `..`, unfinished `.partial-*` files and other hidden files
// out of every listing and deletion.
const SEGMENT = /^[A-Za-z0-9_][A-Za-z0-9._=+@:-]*$/;

export function objectKey(text: string): ObjectKey {
  if (isObjectKey(text)) return text;
  throw new SnapshotError('config_invalid', `not a valid object key: ${JSON.stringify(text)}`);
}

/** Returns the text as a prefix, whether or not it ends in `/`. Throws if the text is not a valid prefix. */
export function keyPrefix(text: string): KeyPrefix {
  const withoutSlash = text.replace(/\/+$/, '');
  return (withoutSlash === '' ? '' : `${objectKey(withoutSlash)}/`) as KeyPrefix;
}

export function joinKey(prefix: KeyPrefix, name: string): ObjectKey {
  return objectKey(`${prefix}${name}`);
}

/**
 * Returns the key for a name in a server's listing, or undefined if the object cannot be one of ours: its
 * name is not a valid key, or it is in a subfolder of the prefix. Some servers list subfolders although we
 * ask them not to.
 */
export function listedKey(prefix: KeyPrefix, name: string): ObjectKey | undefined {
  const isInside = name.startsWith(prefix) && !name.includes('/', prefix.length);
  return isInside && isObjectKey(name) ? name : undefined;
}

export function baseName(key: string): string {
  return key.slice(key.lastIndexOf('/') + 1);
}

export function isObjectKey(text: string): text is ObjectKey {
  return text.length <= 1024 && text.split('/').every((segment) => SEGMENT.test(segment));
}
