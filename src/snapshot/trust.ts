// Decides how far a stored snapshot is trusted. `verify`, the verification jobs, drills and all recoveries ask here.
//
// A signing key never makes a check weaker. Only the signature of a snapshot's own manifest can replace a check,
// and a manifest without one can still refuse its snapshot.

import type { Manifest } from './manifest.ts';
import type { Signatures } from './signature.ts';
import type { ManifestSummary } from './stored-snapshot.ts';

export type Trust =
  /** Its manifest has a valid signature, which proves its name. So it needs no check for a replay. */
  | 'signed'
  /** No key is configured, so nothing proves who has stored it. It gets every check. */
  | 'unproven'
  /** A key is configured, but it has no valid signature. It gets every check, and the operator has to choose it. */
  | 'unsigned'
  /** It had a manifest, which is gone. Nothing shows whether it was replaced, so it cannot be verified. */
  | 'manifest lost';

interface Evidence {
  /** The keys of the destination, if there are any. */
  readonly signatures: Signatures | undefined;
  /** The manifest, if reading it with these keys has succeeded. */
  readonly manifest: Manifest | ManifestSummary | undefined;
  /** Whether a catalog or a listing shows that the snapshot had a manifest. Other backup tools store none. */
  readonly hadManifest?: boolean;
}

export function judgeTrust({ signatures, manifest, hadManifest }: Evidence): Trust {
  if (manifest === undefined && hadManifest) return 'manifest lost';
  if (signatures === undefined) return 'unproven';
  return manifest === undefined ? 'unsigned' : 'signed';
}
