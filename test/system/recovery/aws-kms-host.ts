import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createRecoveryFixture } from '../../support/fixtures/recovery-fixture.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { startEmptyAwsKmsVault } from '../../support/servers/vault/aws-kms.ts';
import { removeVault } from '../../support/servers/vault/vault.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';

/** Prepares a host whose commands talk to `node`, and whose isolated servers get this `seal` stanza. */
export async function prepareHost(node: VaultNode, stanza: string, settings: object = {}) {
  const seal_file = join(await scratchDirectory(), 'seal.hcl');
  await writeFile(seal_file, stanza, { mode: 0o600 });
  const drill = { server: node.settings.binary, seal_file };
  const fixture = await createRecoveryFixture(node, { drill, ...settings });
  const run = (...args: readonly string[]) => fixture.call([...args, '--json', '--config', fixture.config]);
  return { ...fixture, run };
}

/** Starts an empty server with this stanza, and prepares a host that can bootstrap it from `destination`. */
export async function prepareNewServer(stanza: string, destination: string, settings: object = {}) {
  const server = await startEmptyAwsKmsVault(stanza, { nodeId: 'new' });
  onTestFinished(() => removeVault(server));
  const bootstrapSettings = { local_storage: { path: destination }, recovery: {}, ...settings };
  return { server, host: await prepareHost(server, stanza, bootstrapSettings) };
}
