import { generateX25519Identity, identityToRecipient } from 'age-encryption';
import { expect, it } from 'vitest';
import { chooseRecipients } from '../../../src/recovery/restore/safety-snapshot.ts';
import { loadValid } from '../../support/configuration/load-files.ts';

it('encrypts the snapshots of a restore if its source is an encrypted file without a manifest', async () => {
  const identity = await generateX25519Identity();
  const { only } = await loadValid({
    'snapshot.json': { token: 'token', identity, local_storage: { path: '/snapshots' } },
  });

  const recipients = chooseRecipients(only, { name: '/media/rescued.snap.age', claim: undefined });

  expect(await recipients?.read()).toEqual([await identityToRecipient(identity)]);
  expect(chooseRecipients(only, { name: '/media/rescued.snap', claim: undefined })).toBeUndefined();
});
