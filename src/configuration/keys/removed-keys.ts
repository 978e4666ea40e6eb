/** The keys of earlier versions that have no effect any more, each with the fix for its warning. */
export const REMOVED_KEYS: ReadonlyMap<string, string> = new Map([
  [
    'drill_schedule',
    'remove it: the daemon no longer runs restore drills. ' +
      'Set up vault-snapshotd-drill.timer, or the Helm chart with "mode: drill" (docs/drill.md#every-week)',
  ],
]);
