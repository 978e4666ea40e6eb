// A node cannot list a destination with the setting `write_only`, so it only knows its own uploads there. In place of
// a listing, a refresh tests the credentials: after a start or a reload, daily, and for as long as they fail.
// Commands such as `list` refresh the state, too, and so cause a test.

import { DAY_MS } from '../../../base/units.ts';
import { ignoreCodes } from '../../../errors.ts';
import type { Destination, LoginTest } from '../cluster.ts';
import type { DestinationState } from './cluster-state.ts';

/** Long, because each test is a denied request in the destination's audit log. */
const LOGIN_TEST_INTERVAL_MS = DAY_MS;

/** Returns the last test if it is recent and has succeeded. Otherwise, tests again, and rejects if that fails. */
export async function testLoginIfDue(
  destination: Destination,
  previous: DestinationState | undefined,
  now: Date,
  signal: AbortSignal,
): Promise<LoginTest> {
  const { login_tested_at, failure } = previous ?? {};
  if (login_tested_at && !failure && now.getTime() - Date.parse(login_tested_at) < LOGIN_TEST_INTERVAL_MS)
    return { login_tested_at };
  await ignoreCodes(beginListing(destination, signal), 'storage_denied');
  return { login_tested_at: now.toISOString() };
}

/** Even the denial of a listing shows that the destination has accepted the credentials. */
async function beginListing({ storage, prefix }: Destination, signal: AbortSignal): Promise<void> {
  for await (const _ of storage.list(prefix, signal)) return;
}

/**
 * Forgets the results of the listings from before `write_only` was set, because no later listing would end
 * their problems. Only the uploads of this node are known at such a destination.
 */
export function withoutListing(destination: DestinationState): DestinationState {
  const { listed_at, has_more, failure, read_failure, catalog, catalog_version, unstored, ...rest } =
    destination;
  const snapshots = rest.snapshots.filter(
    ({ is_own_upload, state }) => is_own_upload && state === 'verified',
  );
  return {
    ...rest,
    is_outdated: false,
    snapshots,
    missing: [],
    missing_since: undefined,
    moved_from: undefined,
  };
}
