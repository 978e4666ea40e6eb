import {
  CANARY_SIBLINGS,
  type CanaryPath,
  canarySibling,
  withCanaryNamespace,
} from '../../../core/vault/canary.ts';
import { matchesWantedPath } from '../../barrier/secret-reader.ts';
import type { Recovery } from '../../recovery.ts';

/**
 * Returns the paths of the daemon's own KV secrets, as they appear in a snapshot: the canary, and the secrets
 * next to it. The daemon rewrites them for each snapshot, so comparisons leave them out.
 */
export function listCanaryPaths(canary: CanaryPath | undefined): readonly string[] {
  if (!canary) return [];
  const secrets = [canary, ...CANARY_SIBLINGS.map((suffix) => canarySibling(canary, suffix))];
  return secrets.map((secret) => withCanaryNamespace(secret));
}

/** Returns the items at a path. A folder does not include the daemon's own secrets. */
export function listItems<Item>(
  { loaded }: Recovery,
  items: ReadonlyMap<string, Item>,
  wantedPath: string,
): ReadonlyMap<string, Item> {
  const hidden = listCanaryPaths(loaded.values.canary).filter((path) => path !== wantedPath);
  return new Map(
    [...items].filter(([path]) => matchesWantedPath(path, wantedPath) && !hidden.includes(path)),
  );
}
