import type { AlertFileDeps } from '../../../src/monitoring/alerts/alert-file.ts';

/** Lets a notifier save its alerts in this directory, like a daemon that owns it. */
export function ownedDirectory(path: string): Pick<AlertFileDeps, 'directory' | 'kind'> {
  return { directory: { find: async () => path, isReadOnly: async () => false }, kind: 'daemon' };
}
