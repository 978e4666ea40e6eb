// Checks that Azure applies the configured immutability policies, legal holds, encryption keys and access
// tiers.

import type { Readable } from 'node:stream';
import type { BlobGetPropertiesResponse, ContainerClient } from '@azure/storage-blob';
import { fieldOf } from '../../base/fields.ts';
import {
  type BucketProtection,
  CUSTOMER_KEY_EVIDENCE,
  compareClass,
  compareHold,
  compareLock,
  type Evidence,
  IGNORED_KEY_EVIDENCE,
  INVENTED_KEY,
  isStrictMode,
  type ListedVersion,
  OTHER_KEY_EVIDENCE,
  type ProbeVariant,
  type Safeguard,
  type VersionedKey,
} from '../../core/storage/protection.ts';

interface AzureSafeguardOptions {
  readonly tier?: string | undefined;
  readonly encryptionScope?: string | undefined;
  readonly immutabilityPolicy?: { readonly expiriesOn: string; readonly policyMode?: string } | undefined;
  readonly legalHold?: boolean | undefined;
}

interface AzureAccess {
  readonly hasCustomerKey: boolean;
  getContainer(): Promise<ContainerClient>;
  /** Resolves with the options that every request for a blob needs. */
  encryptionOptions(): Promise<object>;
}

export function createAzureProtection(options: AzureSafeguardOptions, access: AzureAccess): BucketProtection {
  const { hasCustomerKey, getContainer, encryptionOptions } = access;
  const safeguards = listSafeguards(options, hasCustomerKey);
  const blobOf = async ({ key, version }: VersionedKey) => {
    const blob = (await getContainer()).getBlobClient(key);
    return version === undefined ? blob : blob.withVersion(version);
  };

  return {
    safeguards,

    async inspect(key, minLockEnd, abortSignal) {
      const blob = await blobOf({ key });
      const properties = await blob.getProperties({ abortSignal, ...(await encryptionOptions()) });
      return {
        version: properties.versionId,
        lockedUntil: properties.immutabilityPolicyExpiresOn?.toISOString(),
        isHeld: properties.legalHold ?? false,
        findings: safeguards.map((safeguard) => ({
          ...safeguard,
          ...compareSafeguard(safeguard, properties, minLockEnd),
        })),
      };
    },

    async listVersions(prefix, abortSignal) {
      const blobs = (await getContainer()).listBlobsFlat({ prefix, includeVersions: true, abortSignal });
      const { value: page } = await blobs.byPage().next();
      const versions: ListedVersion[] = [];
      for (const { name, versionId, isCurrentVersion, properties } of page.segment.blobItems) {
        const state = versionId === undefined || isCurrentVersion ? 'current' : 'noncurrent';
        versions.push({ name, version: versionId, modifiedAt: properties.lastModified.toISOString(), state });
      }
      return versions;
    },

    async deleteVersion(object, abortSignal) {
      try {
        await (await blobOf(object)).delete({ abortSignal });
      } catch (error) {
        if (fieldOf(error, 'code') !== 'OperationNotAllowedOnRootBlob') throw error;
        // Azure refuses to delete the current version. Deleting the blob first makes that version noncurrent.
        await (await blobOf({ key: object.key })).delete({ abortSignal });
        await (await blobOf(object)).delete({ abortSignal });
      }
    },

    releaseHolds: async (object, abortSignal) => (await blobOf(object)).setLegalHold(false, { abortSignal }),

    // This driver does not implement these two tests, which the result `false` tells the caller.
    bypassLock: async () => false,
    startAndAbortUpload: async () => false,

    async readWithoutKey(key, abortSignal) {
      const { readableStreamBody } = await (await blobOf({ key })).download(0, undefined, { abortSignal });
      (readableStreamBody as Readable).destroy();
      return true;
    },
  };
}

export function azureProbeOptions(
  probe: ProbeVariant | undefined,
  { immutabilityPolicy: policy }: AzureSafeguardOptions,
): object {
  if (probe?.type === 'invented key') return { encryptionScope: INVENTED_KEY };
  if (!probe || !policy) return {};
  if (probe.lockedUntil === undefined) return { immutabilityPolicy: undefined };
  return { immutabilityPolicy: { ...policy, expiriesOn: new Date(probe.lockedUntil) } };
}

function listSafeguards(options: AzureSafeguardOptions, hasCustomerKey: boolean): Safeguard[] {
  const { immutabilityPolicy: policy, legalHold, encryptionScope, tier } = options;
  const safeguards: Safeguard[] = [];
  if (policy) {
    const { policyMode: value = 'Unlocked', expiriesOn: endsAt } = policy;
    const caveat = isStrictMode(value)
      ? undefined
      : 'whoever steals these credentials can remove an unlocked policy: set "policyMode" to "Locked"';
    safeguards.push({ setting: 'options.immutabilityPolicy', type: 'lock', value, endsAt, caveat });
  }
  if (legalHold) safeguards.push({ setting: 'options.legalHold', type: 'hold', value: 'legal' });
  if (hasCustomerKey)
    safeguards.push({ setting: 'customer_provided_key', type: 'customer key', value: 'set' });
  if (encryptionScope)
    safeguards.push({ setting: 'options.encryptionScope', type: 'named key', value: encryptionScope });
  if (tier) safeguards.push({ setting: 'options.tier', type: 'class', value: tier });
  return safeguards;
}

function compareSafeguard(
  safeguard: Safeguard,
  properties: BlobGetPropertiesResponse,
  minLockEnd: Date,
): Evidence {
  const { type, value } = safeguard;
  const { immutabilityPolicyMode: mode, immutabilityPolicyExpiresOn: until } = properties;
  if (type === 'lock') return compareLock(safeguard, { mode, until }, minLockEnd);
  if (type === 'hold') return compareHold(properties.legalHold);
  if (type === 'class') return compareClass(safeguard, properties.accessTier, 'Hot');
  if (type === 'customer key')
    return properties.encryptionKeySha256 ? CUSTOMER_KEY_EVIDENCE : IGNORED_KEY_EVIDENCE;

  const { encryptionScope: reportedKey } = properties;
  if (!reportedKey) return IGNORED_KEY_EVIDENCE;
  if (reportedKey.toLowerCase() !== value.toLowerCase()) return { ...OTHER_KEY_EVIDENCE, reportedKey };
  return { state: 'reported', detail: `encrypted with the encryption scope ${reportedKey}`, reportedKey };
}
