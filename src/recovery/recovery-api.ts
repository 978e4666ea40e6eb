// The system endpoints that only recoveries use: to inspect a cluster's nodes, to initialize and unseal a server, and
// to generate a root token. As in `core/vault/api.ts`, each function returns a `Command`, and sends nothing itself.

import * as v from 'valibot';
import { Count } from '../base/schema.ts';
import type { Secret } from '../base/secret.ts';
import { defineCommand, type SealStatus, SealStatusResponse, SecondsSchema } from '../core/vault/api.ts';
import type { Command } from '../core/vault/http/server.ts';

const NonEmptyStringSchema = v.pipe(v.string(), v.nonEmpty());

const RaftNodeSchema = v.object({
  node_id: v.string(),
  address: v.string(),
  leader: v.boolean(),
  voter: v.boolean(),
});
export type RaftNode = v.InferOutput<typeof RaftNodeSchema>;

const RaftConfigurationResponse = v.object({
  data: v.object({ config: v.object({ servers: v.array(RaftNodeSchema) }) }),
});

export function raftConfiguration() {
  return defineCommand(RaftConfigurationResponse, (vault) => vault.read('sys/storage/raft/configuration'));
}

const WrappedResponse = v.object({
  wrap_info: v.object({ token: NonEmptyStringSchema, accessor: v.string(), ttl: SecondsSchema }),
});

/** Requests the raft configuration with response wrapping. So the response only has a new wrapping token. */
export function wrapRaftConfiguration(ttl: string) {
  const request = {
    method: 'GET',
    path: '/sys/storage/raft/configuration',
    headers: { 'X-Vault-Wrap-TTL': ttl },
  };
  return defineCommand(WrappedResponse, (vault) => vault.request(request));
}

const AutopilotStateResponse = v.object({
  data: v.object({
    servers: v.nullish(v.record(v.string(), v.object({ id: v.string(), healthy: v.boolean() })), {}),
  }),
});

export function autopilotState() {
  return defineCommand(AutopilotStateResponse, (vault) => vault.read('sys/storage/raft/autopilot/state'));
}

const HaNodeSchema = v.object({
  active_node: v.nullish(v.boolean()),
  api_address: v.nullish(v.string(), ''),
});
const HaStatusResponse = v.object({ nodes: v.nullish(v.array(HaNodeSchema), []) });

export function haStatus() {
  return defineCommand(HaStatusResponse, (vault) => vault.read('sys/ha-status'));
}

const InitResponse = v.object({
  root_token: NonEmptyStringSchema,
  keys_base64: v.nullish(v.array(v.string()), []),
  recovery_keys_base64: v.nullish(v.array(v.string()), []),
});

/**
 * Initializes a new server. A server with auto-unseal returns recovery keys, and any other server returns
 * unseal keys. Recovery keys need the generic `write`, because node-vault's `init` would leave out their
 * settings.
 */
export function initialize(keys: 'unseal keys' | 'recovery keys', shares: number, threshold: number) {
  return defineCommand(InitResponse, (vault) =>
    keys === 'unseal keys'
      ? vault.init({ secret_shares: shares, secret_threshold: threshold })
      : vault.write('sys/init', { recovery_shares: shares, recovery_threshold: threshold }),
  );
}

export function enterUnsealKey(key: Secret): Command<SealStatus> {
  return { send: (vault) => vault.unseal({ key: key.reveal() }), schema: SealStatusResponse };
}

export function resetUnsealing(): Command<SealStatus> {
  return { send: (vault) => vault.unseal({ reset: true }), schema: SealStatusResponse };
}

const RootAttemptResponse = v.object({ nonce: v.string(), otp: NonEmptyStringSchema, required: Count });

export function startRootGeneration() {
  return defineCommand(RootAttemptResponse, (vault) => vault.generateRootInit());
}

export function cancelRootGeneration() {
  return defineCommand(v.unknown(), (vault) => vault.generateRootCancel());
}

/**
 * The response to each unseal or recovery key that is entered to generate a root token. The token is empty
 * until the server has enough keys.
 */
const RootUpdateResponse = v.object({ encoded_token: v.optional(v.string(), '') });

export function continueRootGeneration(key: Secret, nonce: string) {
  return defineCommand(RootUpdateResponse, (vault) => vault.generateRootUpdate({ key: key.reveal(), nonce }));
}
