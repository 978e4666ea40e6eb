// Tests a snapshot and a drill on a real Vault with `seal "awskms"`. The emulator moto stands in for AWS. This file
// runs for every change, so keep it short. The other commands are in aws-kms-recovery.nightly.test.ts.

import { afterAll, expect, it } from 'vitest';
import { Moto } from '../../support/servers/storage/moto.ts';
import { awsKmsStanza, startAwsKmsVault } from '../../support/servers/vault/aws-kms.ts';
import { removeVault } from '../../support/servers/vault/vault.ts';
import { prepareHost } from './aws-kms-host.ts';

const moto = await Moto.start();
afterAll(() => moto.stop());
const stanza = awsKmsStanza(moto.endpoint, await moto.createKmsKey());
const source = await startAwsKmsVault(stanza);
afterAll(() => removeVault(source));

it('takes a snapshot of a cluster with AWS KMS, and opens it in a drill with the same KMS key', async () => {
  const host = await prepareHost(source, stanza);
  await host.take();
  const drilled = await host.run('drill');
  expect(drilled, drilled.stderr).toMatchObject({
    code: 0,
    rows: [{ result: 'restored and read' }],
    problems: [],
  });
});
