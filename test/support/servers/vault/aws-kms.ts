// This file starts servers with `seal "awskms"`, whose KMS is moto.

import { OPENBAO, serverBinary, TESTED_SERVER, VAULT } from '../install/binaries.ts';
import { MOTO_REGION } from '../storage/moto.ts';
import { setUpForProduction } from './production.ts';
import { removeVault, startEmptyVault, type VaultOptions } from './vault.ts';
import type { VaultNode } from './vault-node.ts';

/** moto accepts these, unless it enforces policies. */
const ACCESS_KEYS = { access_key: 'test', secret_key: 'test' };

/** Returns the path of a server that has this seal built in. OpenBao 2.7 only has it as a plugin. */
export const awsKmsServerBinary = () => serverBinary(TESTED_SERVER === OPENBAO ? VAULT : TESTED_SERVER);

/** Returns a `seal` stanza. Pass `{}` as `credentials` for one without access keys. */
export function awsKmsStanza(
  endpoint: string,
  keyId: string,
  credentials: Readonly<Record<string, string>> = ACCESS_KEYS,
): string {
  const settings = { region: MOTO_REGION, kms_key_id: keyId, endpoint, ...credentials };
  const lines = Object.entries(settings).map(([name, value]) => `  ${name} = "${value}"`);
  return ['seal "awskms" {', ...lines, '}', ''].join('\n');
}

/** Starts a node with this stanza, without initializing it. Remove it with `removeVault`. */
export async function startEmptyAwsKmsVault(stanza: string, options: VaultOptions = {}): Promise<VaultNode> {
  return await startEmptyVault({
    binary: await awsKmsServerBinary(),
    ...options,
    extraConfig: `${stanza}\n${options.extraConfig ?? ''}`,
    env: { AWS_EC2_METADATA_DISABLED: 'true', ...options.env },
  });
}

/** Starts and initializes a node with this stanza. Its `keys` are three recovery keys, of which two are needed. */
export async function startAwsKmsVault(stanza: string, options: VaultOptions = {}): Promise<VaultNode> {
  const node = await startEmptyAwsKmsVault(stanza, options);
  try {
    await node.initWithKms(3, 2);
    if (!options.isBare) await setUpForProduction(node);
    return node;
  } catch (error) {
    await removeVault(node);
    throw error;
  }
}
