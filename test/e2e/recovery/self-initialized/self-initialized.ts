// OpenBao as its Kubernetes operator sets it up: it has a static seal, and initializes itself. Such a cluster has
// neither recovery keys nor a root token.

import { randomBytes } from 'node:crypto';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createRecoveryFixture, secretOf } from '../../../support/fixtures/recovery-fixture.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';
import { OPENBAO, serverBinary } from '../../../support/servers/install/binaries.ts';
import { emptyVaultForTest } from '../../../support/servers/vault/vault-for-test.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';

export const ADMIN_TOKEN = 'admin';
const ADMIN_POLICY = 'path "*" { capabilities = ["create", "read", "update", "delete", "list", "sudo"] }';

export const INITIALIZE_STANZA = `initialize "cluster" {
  request "policy" {
    operation = "update"
    path = "sys/policies/acl/admin"
    data = { policy = ${JSON.stringify(ADMIN_POLICY)} }
  }
  request "token" {
    operation = "update"
    path = "auth/token/create-orphan"
    data = { id = "${ADMIN_TOKEN}", policies = ["admin"] }
  }
  request "engine" {
    operation = "update"
    path = "sys/mounts/app"
    data = { type = "kv" }
  }
  request "secret" {
    operation = "update"
    path = "app/secret"
    data = { value = "first" }
  }
}`;

export const CREATE_KEYS_COMMAND = 'bao operator rotate-keys -init -target=recovery';

export async function startOpenBao(extraConfig: string, nodeId = 'node'): Promise<VaultNode> {
  const node = await emptyVaultForTest({ binary: await serverBinary(OPENBAO), extraConfig, nodeId });
  node.rootToken = ADMIN_TOKEN;
  return node;
}

export const untilServing = (node: VaultNode) => node.until('the secret', () => secretOf(node));

/** Starts the cluster, and prepares a host whose `drill.seal_file` has the cluster's `seal` stanza. */
export async function startSelfInitialized() {
  const directory = await scratchDirectory();
  const key = randomBytes(32);
  const keyFile = join(directory, 'seal.key');
  await writeFile(keyFile, key, { mode: 0o600 });
  const seal = `seal "static" {\n  current_key_id = "1"\n  current_key = "file://${keyFile}"\n}`;
  const sealFile = join(directory, 'seal.hcl');
  await writeFile(sealFile, seal, { mode: 0o600 });

  const node = await startOpenBao(`${seal}\n${INITIALIZE_STANZA}`);
  await untilServing(node);
  const drill = { server: node.settings.binary, seal_file: sealFile };
  const fixture = await createRecoveryFixture(node, { recovery: {}, drill });
  return { node, fixture, key, keyFile, seal, sealFile };
}

/** Runs the command that our advice names, and returns the new recovery keys. */
export async function createRecoveryKeys(node: VaultNode): Promise<readonly string[]> {
  const { stdout } = await node.cli(CREATE_KEYS_COMMAND.split(' ').slice(1));
  return [...stdout.matchAll(/^Key \d+: (\S+)$/gm)].map(([, key = '']) => key);
}
