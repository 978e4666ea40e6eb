// OpenBao's seal `static`, which has its key instead of the address of a KMS. The server reads a key with
// `file://` itself. A key with `env://` is passed on as a variable, so that it is never written to a disk.

import { access, constants } from 'node:fs/promises';
import { reasonOf, SnapshotError } from '../../../errors.ts';
import type { SealDefinition } from './contract.ts';

/** Maps each setting with a key to the variable in which OpenBao also looks for it. */
const KEY_VARIABLES = {
  current_key: 'BAO_STATIC_SEAL_CURRENT_KEY',
  previous_key: 'BAO_STATIC_SEAL_PREVIOUS_KEY',
} as const;

export const STATIC_SEAL: SealDefinition = {
  variables: {
    current_key_id: ['BAO_STATIC_SEAL_CURRENT_KEY_ID'],
    previous_key_id: ['BAO_STATIC_SEAL_PREVIOUS_KEY_ID'],
  },

  async prepare(stanzaSettings, { env }) {
    const settings = { ...stanzaSettings };
    const serverVariables: Record<string, string> = {};
    for (const [setting, variable] of Object.entries(KEY_VARIABLES)) {
      const reference = settings[setting] || (env[variable] ? `env://${variable}` : '');
      const [, scheme, location = ''] = /^(env|file):\/\/(.*)$/.exec(reference) ?? [];
      if (scheme === 'file') await requireReadableKey(setting, location);
      if (scheme !== 'env') continue;

      const key = env[location];
      if (!key)
        throw new SnapshotError('config_invalid', `drill.seal_file: ${setting}: ${location} is not set`, {
          advice: 'set this variable to the key, as on the nodes, or name a file with "file://"',
        });
      settings[setting] = `env://${variable}`;
      serverVariables[variable] = key;
    }
    return { settings, url: undefined, serverVariables };
  },
};

async function requireReadableKey(setting: string, path: string): Promise<void> {
  await access(path, constants.R_OK).catch((error: unknown) => {
    throw new SnapshotError('config_invalid', `drill.seal_file: ${setting}: ${path}: ${reasonOf(error)}`, {
      advice: 'copy the key file of a node to this host, and make it readable only for you',
    });
  });
}
