import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Authority } from '../../support/helpers/certificates.ts';
import { setUpForProduction } from '../../support/servers/vault/production.ts';
import { removeVault, startEmptyVault, startVault } from '../../support/servers/vault/vault.ts';
import { createToken } from '../../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';

/** A single-node cluster with auto-unseal. The transit engine of a second Vault server is its KMS. */
export interface AutoUnsealed {
  readonly kms: VaultNode;
  /** The node that is unsealed by `kms`. */
  readonly source: VaultNode;
  /** The three recovery keys. Two of them are needed. */
  readonly keys: readonly string[];
  /** The path of a file with the `seal` stanza of `source`. */
  readonly sealFile: string;
  remove(): Promise<void>;
}

/** Starts and initializes both servers. `extraConfig` is added to the configuration of `source`. */
export async function startAutoUnsealed(extraConfig = '', { isBare = false } = {}): Promise<AutoUnsealed> {
  const directory = await mkdtemp(join(tmpdir(), 'certificates-'));
  const authority = await Authority.create(directory);
  const names = ['DNS:localhost', 'IP:127.0.0.1'];
  const certificate = await authority.issue('kms', { usage: 'server', names });
  const kms = await startVault({ tls: { ...certificate, caFile: authority.caFile } });
  await kms.write('sys/mounts/transit', { type: 'transit' });
  await kms.write('transit/keys/ours');
  const policy = 'path "transit/*" { capabilities = ["create", "update", "read"] }';
  const seal = `seal "transit" {
  address = "https://localhost:${kms.settings.port}"
  tls_ca_cert = "${authority.caFile}"
  token = "${await createToken(kms, {}, policy)}"
  disable_renewal = "true"
  key_name = "ours"
  mount_path = "transit/"
}`;
  const sealFile = join(directory, 'seal.hcl');
  await writeFile(sealFile, seal, { mode: 0o600 });
  const source = await startEmptyVault({ nodeId: 'first', isBare, extraConfig: `${seal}\n${extraConfig}` });
  const { json } = await source.request('PUT', 'sys/init', { recovery_shares: 3, recovery_threshold: 2 });
  source.rootToken = json.root_token as string;
  await source.until(
    'the source to serve',
    async () => (await source.request('GET', 'sys/health')).status === 200,
  );
  if (!isBare) await setUpForProduction(source);
  return {
    kms,
    source,
    keys: json.recovery_keys_base64 as readonly string[],
    sealFile,
    async remove() {
      await removeVault(source);
      await removeVault(kms);
      await rm(directory, { recursive: true });
    },
  };
}
