// This folder prepares the `seal` stanzas for an isolated server. That server can reach nothing but its KMS, so
// it cannot log in to a cloud, or ask a metadata service for its region. This process does both for it.
//
// - seals.ts (this file) completes each stanza from the environment, and collects what the server needs.
// - seal-stanzas.ts reads and rewrites the HCL, and contract.ts says what each type of seal provides.
// - aws-seal.ts, google-seal.ts and azure-seal.ts each find the address of a KMS, and log in to its cloud.
// - credential-service.ts hands the resulting short-lived credentials to the server.
// - static-seal.ts passes on the keys of OpenBao's static seal, which has no KMS.

import { isDeepStrictEqual } from 'node:util';
import { SnapshotError } from '../../../errors.ts';
import { type HostPort, hostPortsOfUrl } from '../isolation.ts';
import { AWS_SEAL } from './aws-seal.ts';
import { AZURE_SEAL } from './azure-seal.ts';
import type { CloudIdentity, SealContext, SealDefinition } from './contract.ts';
import { GOOGLE_SEAL } from './google-seal.ts';
import { formatSeal, type SealSettings, type SealStanza } from './seal-stanzas.ts';
import { STATIC_SEAL } from './static-seal.ts';

/** The part of the server's configuration that concerns its KMS. */
export interface PreparedSeals {
  readonly text: string;
  readonly targets: readonly HostPort[];
  readonly identities: readonly CloudIdentity[];
  readonly variables: Readonly<Record<string, string>>;
}

/**
 * This is also the definition for unknown types of seal. It takes neither VAULT_ADDR nor VAULT_TOKEN from the
 * environment, because those belong to the live cluster.
 */
const PLAIN_SEAL: SealDefinition = {
  variables: {},
  prepare: async (settings) => ({ settings, url: httpAddressOf(settings) }),
};

const SEALS: Readonly<Record<string, SealDefinition>> = {
  awskms: AWS_SEAL,
  azurekeyvault: AZURE_SEAL,
  gcpckms: GOOGLE_SEAL,
  static: STATIC_SEAL,
};

/** Without a stanza, the variable VAULT_SEAL_TYPE can name the type of the seal, as it can for Vault. */
export async function prepareSeals(
  stanzas: readonly SealStanza[],
  context: SealContext,
): Promise<PreparedSeals> {
  const { env } = context;
  const type = env.VAULT_SEAL_TYPE || env.BAO_SEAL_TYPE;
  const seals = stanzas.length === 0 && type ? [{ type, settings: {}, body: '' }] : selectEnabled(stanzas);

  const texts: string[] = [];
  const targets: HostPort[] = [];
  const identities: CloudIdentity[] = [];
  const serverVariables: Record<string, string> = {};
  for (const seal of seals) {
    const { variables, prepare } = SEALS[seal.type] ?? PLAIN_SEAL;
    const prepared = await prepare(addVariables(seal.settings, variables, env), context);
    const { settings, url, identity } = prepared;
    Object.assign(serverVariables, prepared.serverVariables);
    texts.push(formatSeal(seal, settings));
    if (url !== undefined) targets.push(...parseKmsUrl(url, seal.type));
    if (identity && isNewIdentity(identity, identities)) identities.push(identity);
  }
  return { text: texts.join('\n'), targets, identities, variables: serverVariables };
}

/** Matches Vault's spellings of true, with or without quotes. */
const DISABLED = /\bdisabled"?\s*=\s*"?(true|t|1)\b/i;

/** A node only needs a disabled seal to migrate from it. The isolated server starts empty, and never migrates. */
function selectEnabled(stanzas: readonly SealStanza[]): readonly SealStanza[] {
  const enabled = stanzas.filter(({ body }) => !DISABLED.test(body));
  if (enabled.length > 0 || stanzas.length === 0) return enabled;
  throw new SnapshotError('config_invalid', 'drill.seal_file: every seal is disabled', {
    advice: 'remove "disabled" from the seal that the cluster had when the snapshot was taken',
  });
}

/** Throws if the cloud already has another identity, because the server's SDK cannot say which one it asks for. */
function isNewIdentity(
  { path, selectors, kmsName }: CloudIdentity,
  known: readonly CloudIdentity[],
): boolean {
  const earlier = known.find((identity) => identity.path === path);
  if (earlier === undefined) return true;
  if (isDeepStrictEqual(earlier.selectors, selectors)) return false;
  const message = `drill.seal_file: two seals need different credentials for ${kmsName}`;
  throw new SnapshotError('config_invalid', message, {
    advice: 'keep only one of them, or let both log in with the same settings',
  });
}

/**
 * Fills in the settings that a stanza lacks. Unlike in Vault, a variable never overrides the stanza, because on
 * this host, a variable such as AWS_REGION might be meant for a bucket.
 */
function addVariables(
  settings: SealSettings,
  variables: SealDefinition['variables'],
  env: SealContext['env'],
): SealSettings {
  const completed = { ...settings };
  for (const [setting, names] of Object.entries(variables))
    completed[setting] ||= names.map((name) => env[name]).find(Boolean);
  return completed;
}

/** Returns the address of a KMS that the stanza names itself, as that of a transit seal does. */
export function namedKmsAddresses({ type, settings }: SealStanza): readonly HostPort[] {
  const url = httpAddressOf(settings);
  return url === undefined ? [] : parseKmsUrl(url, type);
}

function httpAddressOf({ address = '' }: SealSettings): string | undefined {
  return /^https?:/.test(address) ? address : undefined;
}

function parseKmsUrl(url: string, type: string): readonly HostPort[] {
  if (URL.canParse(url)) return hostPortsOfUrl(url);
  // The error does not quote the URL, because it might contain a password.
  throw new SnapshotError('config_invalid', `drill.seal_file: seal "${type}": invalid URL of the KMS`, {
    advice: 'copy the "seal" stanza from the configuration of a node',
  });
}
