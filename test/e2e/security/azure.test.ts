// Tests the daemon with a SAS token that can only write, on the Azure emulator Azurite.

import { ContainerClient, ContainerSASPermissions } from '@azure/storage-blob';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { HOUR_MS } from '../../../src/base/units.ts';
import { createProgramFixture } from '../../support/fixtures/program-fixture.ts';
import { verifyArchiveBuffer } from '../../support/fixtures/verify-archive-buffer.ts';
import { linesOf, READABLE_LOG } from '../../support/program/log-lines.ts';
import { runProgram } from '../../support/program/program.ts';
import { type Azurite, sharedAzurite } from '../../support/servers/storage/azurite.ts';
import { removeVault, startVault } from '../../support/servers/vault/vault.ts';
import { type AppRole, appRole } from '../../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';

let azurite: Azurite;
let vault: VaultNode;
let role: AppRole;
let container: string;

beforeAll(async () => {
  [azurite, vault] = await Promise.all([sharedAzurite(), startVault()]);
  role = await appRole(vault);
});

afterAll(() => removeVault(vault));

beforeEach(async () => {
  container = await azurite.newContainer();
});

/**
 * Returns the URL of the container with a SAS token. The permissions are `c` to create, `w` to write, `r` to
 * read, `l` to list and `d` to delete.
 */
async function createSasUrl(permissions: string): Promise<string> {
  const client = azurite.service.getContainerClient(container);
  return await client.generateSasUrl({
    permissions: ContainerSASPermissions.parse(permissions),
    expiresOn: new Date(Date.now() + HOUR_MS),
  });
}

/**
 * The smallest permissions for an upload. Uploading blocks needs `w`, which also allows replacing blobs. Only
 * an immutability policy prevents that.
 */
const WRITE_ONLY = 'cw';

describe('a write-only SAS token', () => {
  it('cannot read, list or delete', async () => {
    const existingBlob = azurite.service.getContainerClient(container).getBlockBlobClient('there');
    await existingBlob.upload('x', 1);
    const client = new ContainerClient(await createSasUrl(WRITE_ONLY));
    const blob = client.getBlockBlobClient('there');
    await client.getBlockBlobClient('new').upload('x', 1);
    const requests = {
      read: () => blob.download(),
      head: () => blob.getProperties(),
      delete: () => blob.delete(),
      list: () => client.listBlobsFlat().next(),
    };
    for (const [operation, send] of Object.entries(requests)) {
      const status = await send().then(
        () => 200,
        ({ statusCode }: { statusCode: number }) => statusCode,
      );
      expect({ operation, status }).toEqual({ operation, status: 403 });
    }
  });

  it('is enough for a run, which logs that the snapshot was not read back', async () => {
    const azure_storage = {
      container_name: container,
      endpoint: azurite.endpoint,
      account_key: new URL(await createSasUrl(WRITE_ONLY)).search,
      write_only: true,
    };
    const fixture = await createProgramFixture(vault.address, role, {
      ...READABLE_LOG,
      local_storage: undefined,
      azure_storage,
    });
    expect((await runProgram(['check', '--config', fixture.config])).stdout).toMatch(
      /^azure +ok +wrote .*, but cannot list, read or delete/m,
    );
    const { code, stdout, stderr } = await runProgram(['--once', '--json', '--config', fixture.config]);
    expect(code).toBe(0);
    const [{ name }] = JSON.parse(stdout).rows;
    expect(linesOf({ lines: stderr.trim().split('\n') }, 'snapshot_not_compared')).toMatchObject([
      { level: 'info', code: 'storage_denied' },
    ]);
    const client = azurite.service.getContainerClient(container);
    const manifest = JSON.parse(
      (await client.getBlobClient(`manifests/${name}.json`).downloadToBuffer()).toString(),
    );
    const { sha256 } = await verifyArchiveBuffer(await client.getBlobClient(name).downloadToBuffer());
    expect(manifest).toMatchObject({ archive_sha256: sha256 });
  });
});

it.each(['AZURE_LOG_LEVEL', 'TYPESPEC_RUNTIME_LOG_LEVEL'])('prints no requests with %s', async (variable) => {
  const account_key = new URL(await createSasUrl('cwrld')).search;
  const azure_storage = { container_name: container, endpoint: azurite.endpoint, account_key };
  const fixture = await createProgramFixture(vault.address, role, {
    local_storage: undefined,
    azure_storage,
  });
  const { code, stdout, stderr } = await runProgram(['list', '--config', fixture.config], {
    [variable]: 'verbose',
  });
  expect(code).toBe(0);
  expect(stdout + stderr).not.toMatch(/sig=|azure:|ts-http-runtime/);
});
