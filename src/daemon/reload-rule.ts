// The daemon starts with a configuration that makes `check` fail, for example because of an unknown key. Some
// snapshots are better than none. But in a reload, there is a working configuration to keep. So a reload is
// rejected if it brings a new problem, such as a misspelled key.

import type { ConfiguredClusters } from '../configuration/load.ts';
import { invalidConfiguration } from '../configuration/parse/entries.ts';

/**
 * Returns the clusters whose new configuration makes a reload fail. A warning that the `current`
 * configuration has, too, does not count. Otherwise, a file with keys for another program could never be
 * reloaded.
 */
export function findReloadErrors(
  next: ConfiguredClusters,
  current: ConfiguredClusters,
): ConfiguredClusters['refused'] {
  const errors = [...next.refused];
  for (const { key, source, warnings } of next.clusters) {
    // A new cluster inherits the warnings about the settings that all clusters share.
    const running = current.clusters.filter((cluster) => cluster.key === key);
    const currentWarnings = (running.length > 0 ? running : current.clusters).flatMap(
      (cluster) => cluster.warnings,
    );
    const tolerated = new Set(currentWarnings.map(({ message, fact = message }) => fact));
    const added = warnings.filter(({ code, message, fact = message }) => code && !tolerated.has(fact));
    // The fix for an invalid frequency describes the default interval, which a rejected reload does not use.
    const lines = added.map(({ message, fix, isInvalidFrequency }) =>
      isInvalidFrequency ? message : `${message}: ${fix}`,
    );
    if (lines.length > 0) errors.push({ name: key, source, error: invalidConfiguration(lines) });
  }
  return errors;
}
