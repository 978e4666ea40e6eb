import { expect, it } from 'vitest';
import { requireIsolation } from '../../../src/recovery/sandbox/require-isolation.ts';

it('refuses a drill server whose name only begins like a loopback address', async () => {
  await expect(requireIsolation('127.example.test', { addresses: [], vaultHosts: [] })).rejects.toThrow(
    'drill.server: 127.example.test might have access to another network',
  );
});
