// Tests recoveries of a real Vault with `seal "awskms"`. The emulator moto stands in for AWS.

import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { createRecoveryFixture } from '../../support/fixtures/recovery-fixture.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { Moto } from '../../support/servers/storage/moto.ts';
import { awsKmsStanza, startAwsKmsVault } from '../../support/servers/vault/aws-kms.ts';
import { removeVault } from '../../support/servers/vault/vault.ts';

const moto = await Moto.start();
afterAll(() => moto.stop());
const stanza = awsKmsStanza(moto.endpoint, await moto.createKmsKey());
const source = await startAwsKmsVault(stanza);
afterAll(() => removeVault(source));

it('takes a snapshot and drills it', async () => {
  const seal_file = join(await scratchDirectory(), 'seal.hcl');
  await writeFile(seal_file, stanza, { mode: 0o600 });
  const drill = { server: source.settings.binary, seal_file, allow: [new URL(moto.endpoint).host] };
  const fixture = await createRecoveryFixture(source, { drill });
  await fixture.take();
  const result = await fixture.call(['drill', '--json', '--config', fixture.config]);
  expect(result, JSON.stringify(result)).toMatchObject({ code: 0, problems: [] });
});
