// Runs the storage contract on the Azure emulator Azurite.

import { ContainerSASPermissions } from '@azure/storage-blob';
import { expect, it } from 'vitest';
import { AZURITE_ACCOUNT, AZURITE_KEY, sharedAzurite } from '../../../support/servers/storage/azurite.ts';
import { describeBucket } from '../../../support/storage/contract.ts';
import { putWithAlias } from '../../../support/storage/operations.ts';
import { storageForTest } from '../../../support/storage/storage-for-test.ts';

const azurite = await sharedAzurite();

describeBucket('Azure on Azurite', async () => {
  const container_name = await azurite.newContainer();
  const login = { account_name: AZURITE_ACCOUNT, account_key: AZURITE_KEY };
  const block = { container_name, endpoint: azurite.endpoint, ...login };
  return {
    destination: { kind: 'azure', block, pageSize: 2 },
    cleanUp: () => azurite.service.deleteContainer(container_name),
  };
});

it('lets Azure copy the alias with a shared access signature', async () => {
  const container_name = await azurite.newContainer();
  const access = { permissions: ContainerSASPermissions.parse('rcwdl'), expiresOn: new Date('2100-01-01') };
  const { search } = new URL(await azurite.service.getContainerClient(container_name).generateSasUrl(access));
  const block = { container_name, endpoint: azurite.endpoint, account_key: search };
  const storage = storageForTest({ kind: 'azure', block });

  expect(String(await putWithAlias(storage, Buffer.from('snapshot')))).toBe('snapshot');
});
