// Decides how far a stored snapshot is trusted. Drills and all recoveries ask here.
//
// A signing key never makes a check weaker. Only the signature of a snapshot's own manifest can replace a check,
// and a manifest without one can still refuse its snapshot.

import type { Manifest } from './manifest.ts';
import type { Signatures } from './signature.ts';
import type { ManifestSummary } from './stored-snapshot.ts';

export type Trust =
  /** The snapshot's manifest has a valid signature, so it cannot be an old snapshot under a new name. */
  | 'signed'
  /** No key is configured, so nothing proves who has stored it. It gets every check. */
  | 'unproven'
  /** A key is configured, but it has no valid signature. It gets every check, and the operator has to choose it. */
  | 'unsigned';

interface Evidence {
  /** The keys of the destination, if there are any. */
  readonly signatures: Signatures | undefined;
  /** The manifest, if reading it with these keys has succeeded. */
  readonly manifest: Manifest | ManifestSummary | undefined;
}

export function judgeTrust({ signatures, manifest }: Evidence): Trust {
  if (signatures === undefined) return 'unproven';
  return manifest === undefined ? 'unsigned' : 'signed';
}
