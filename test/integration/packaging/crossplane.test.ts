// Checks that the files of the Crossplane example agree with each other, with the chart and with the
// documented policies. The providers' schemas are in no package that the tests install, so examples/README.md
// says how to validate the files after a change.

import { describe, expect, it } from 'vitest';
import { readRepositoryFile } from '../../support/repository/root.ts';
import { MANAGED_RESOURCES, type ManagedResource, statementsOfRole } from './crossplane.ts';
import { loadRenderedConfiguration, parseExample, readExample, renderRelease } from './examples.ts';

const DAY_MS = 86_400_000;
const RELEASES = [
  { release: 'vault-snapshotd', file: 'crossplane/values.yaml' },
  { release: 'vault-snapshotd-drill', file: 'crossplane/drill-values.yaml' },
];
const REFERENCED_KINDS: Readonly<Record<string, string>> = {
  bucketRef: 'Bucket',
  kmsMasterKeyIdRef: 'Key',
  roleRef: 'Role',
  targetKeyIdRef: 'Key',
};

function findResource(kind: string, name?: string): ManagedResource {
  const resource = MANAGED_RESOURCES.find(
    (candidate) => candidate.kind === kind && (name === undefined || candidate.metadata.name === name),
  );
  return resource ?? expect.fail(`the example has no ${kind} ${name ?? ''}`);
}

function documentedStatements(policy: string): readonly object[] {
  return JSON.parse(readRepositoryFile(`docs/policies/${policy}.json`)).Statement;
}

const BUCKET = findResource('Bucket');
const REGION = BUCKET.spec.forProvider.region;
const KEY_ALIAS = `alias/${findResource('Alias').metadata.name}`;
const USE_BUCKET_KEY = {
  Sid: 'UseBucketKey',
  Effect: 'Allow',
  Action: ['kms:GenerateDataKey', 'kms:Decrypt'],
  Resource: `arn:aws:kms:${REGION}:111122223333:key/*`,
  Condition: {
    StringEquals: { 'kms:ViaService': `s3.${REGION}.amazonaws.com` },
    'ForAnyValue:StringEquals': { 'kms:ResourceAliases': KEY_ALIAS },
  },
};

describe('the Crossplane example', () => {
  it('only refers to its own resources, which are in one namespace and one region', () => {
    const references = [
      ...JSON.stringify(MANAGED_RESOURCES.map(({ spec }) => spec.forProvider)).matchAll(
        /"(\w+Ref)":\{"name":"([^"]+)"/g,
      ),
    ];
    expect(references).toHaveLength(10);
    for (const [, field = '', name] of references) findResource(REFERENCED_KINDS[field] ?? field, name);
    for (const { kind, metadata, spec } of MANAGED_RESOURCES) {
      expect(metadata.namespace).toBe('vault');
      expect(spec.forProvider.region).toBe(kind.startsWith('Role') ? undefined : REGION);
    }
  });

  it.each(['Bucket', 'Key'])('does not let Crossplane delete the %s', (kind) => {
    const { managementPolicies } = findResource(kind).spec;
    expect(managementPolicies).toEqual(['Observe', 'Create', 'Update', 'LateInitialize']);
  });

  it('does not let Crossplane delete the alias or move it to another key', () => {
    expect(findResource('Alias').spec.managementPolicies).toEqual(['Observe', 'Create', 'LateInitialize']);
  });

  it('lets nobody delete or disable the key', () => {
    expect(JSON.parse(String(findResource('Key').spec.forProvider.policy)).Statement).toContainEqual({
      Sid: 'KeepKey',
      Effect: 'Deny',
      Principal: { AWS: '*' },
      Action: ['kms:ScheduleKeyDeletion', 'kms:DisableKey'],
      Resource: '*',
    });
  });

  it("gives the daemon only the documented permissions and the bucket's key", () => {
    expect(statementsOfRole('vault-snapshotd')).toEqual([
      ...documentedStatements('s3-daemon'),
      USE_BUCKET_KEY,
    ]);
  });

  it('only lets a drill read snapshots, write its record, and use the key in its seal', () => {
    const [, sealKey] = /kms_key_id = "(.+)"/.exec(readExample('crossplane/drill-values.yaml')) ?? [];
    expect(statementsOfRole('vault-snapshotd-drill')).toEqual([
      ...documentedStatements('s3-read-only'),
      {
        Sid: 'RecordDrills',
        Effect: 'Allow',
        Action: 's3:PutObject',
        Resource: `arn:aws:s3:::${BUCKET.metadata.name}/raft_snapshots/manifests/drill-*`,
      },
      USE_BUCKET_KEY,
      {
        Sid: 'UnsealSnapshots',
        Effect: 'Allow',
        Action: ['kms:Encrypt', 'kms:Decrypt', 'kms:DescribeKey'],
        Resource: `arn:aws:kms:${REGION}:111122223333:key/${sealKey}`,
      },
    ]);
  });

  it.each(RELEASES)('has the role and the bucket that $file uses', async ({ release, file }) => {
    const objects = await renderRelease(release, parseExample(file)[0]);

    const { metadata: account } = objects.find(({ kind }) => kind === 'ServiceAccount') ?? expect.fail();
    const [, role = ''] = account.annotations?.['eks.amazonaws.com/role-arn']?.split(':role/') ?? [];
    const { Statement } = JSON.parse(String(findResource('Role', role).spec.forProvider.assumeRolePolicy));
    expect(Object.values(Statement[0].Condition.StringEquals)).toEqual([
      'sts.amazonaws.com',
      `system:serviceaccount:vault:${account.name}`,
    ]);
    const { destinations } = await loadRenderedConfiguration(objects);
    expect(destinations).toMatchObject([
      { settings: { s3_bucket: BUCKET.metadata.name, s3_region: REGION, s3_key_prefix: 'raft_snapshots/' } },
    ]);
    // Without `expires_after`, every snapshot that a lifecycle rule deletes would be reported as missing.
    const rules = findResource('BucketLifecycleConfiguration').spec.forProvider.rule as readonly {
      readonly expiration?: readonly [{ readonly days?: number }];
    }[];
    const [days] = rules.flatMap(({ expiration }) => expiration?.[0].days ?? []);
    expect(destinations[0]?.expiresAfterMs).toBe(days === undefined ? undefined : days * DAY_MS);
  });

  it('lets the daemon check the lock and the key of the bucket, and keeps snapshots while they are locked', () => {
    const { defaultRetention } = findResource('BucketObjectLockConfiguration').spec.forProvider.rule as {
      readonly defaultRetention: { readonly days: number };
    };
    const lock = `${defaultRetention.days}d`;
    expect(parseExample('crossplane/values.yaml')[0]).toMatchObject({
      config: {
        retain: { within: lock },
        aws_storage: { s3_object_lock: lock, s3_options: { SSEKMSKeyId: KEY_ALIAS } },
      },
    });
  });
});
