// Runs the storage contract on our own fake of Google Cloud Storage.

import { onTestFinished } from 'vitest';
import { HostileGcs } from '../../../support/fakes/gcs/hostile-gcs.ts';
import { describeBucket } from '../../../support/storage/contract.ts';

describeBucket('Google Cloud Storage', async () => {
  const google = await HostileGcs.start();
  onTestFinished(() => google.close());
  const block = { bucket: 'vault-snapshots', endpoint: google.endpoint };
  return { destination: { kind: 'gcp', block, pageSize: 2 } };
});
