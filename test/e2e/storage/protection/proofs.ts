// This folder tests how snapshots are protected against being deleted or replaced. `check` does not take the
// settings of a bucket on trust: it stores a small test object, the probe, and tries to overwrite or delete
// it. Each such attempt is a proof, and has one line in the output.
//
// This file has the helpers that create a bucket, and run `check` and `--once` against it.

import {
  ListObjectVersionsCommand,
  PutObjectLockConfigurationCommand,
  type S3Client,
} from '@aws-sdk/client-s3';
import { fromTemporaryCredentials } from '@aws-sdk/credential-providers';
import { createProgramFixture, type Settings } from '../../../support/fixtures/program-fixture.ts';
import { onTestFinished } from '../../../support/helpers/test-end.ts';
import { runInProcess } from '../../../support/program/in-process.ts';
import {
  adminClient,
  bucketSettings,
  makeBucket,
  type S3Access,
} from '../../../support/servers/storage/s3-server.ts';
import type { AppRole } from '../../../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';
import { newBucket } from '../../../support/storage/buckets.ts';

interface OutputRow {
  readonly check: string;
  readonly proof?: string;
  readonly result: string;
  readonly detail?: string;
}

interface OutputProblem {
  readonly code?: string;
  readonly message: string;
  readonly fix: string;
}

/** The line of a check that has all permissions. */
export const ACCESS_PROVED = 'ok wrote, listed, read and deleted PROBE';
/** The line of a check whose attempt to overwrite the probe was refused. */
export const OVERWRITE_PROVED = 'ok refuses to overwrite';

/** Creates a host that only has this destination, and returns functions that run commands on it. */
export async function createProofHost(
  { vault, role }: { vault: VaultNode; role: AppRole },
  destination: Settings,
) {
  const fixture = await createProgramFixture(vault.address, role, {
    local_storage: undefined,
    ...destination,
  });
  const runCommand = async (...args: readonly string[]) => {
    const { code, stdout, stderr } = await runInProcess([...args, '--json', '--config', fixture.config]);
    const { rows, problems }: { rows: OutputRow[]; problems: OutputProblem[] } = JSON.parse(stdout);
    return { code, rows, problems, stderr };
  };
  /**
   * Runs `check`. `lines` has the result and the detail of each proof, with `PROBE` in place of the probe
   * and `TIME` in place of times.
   */
  const check = async () => {
    const result = await runCommand('check');
    const lines = result.rows
      .filter(({ proof }) => proof !== undefined)
      .map(({ result, detail = '' }) => `${result} ${detail}`.trim())
      .map((line) =>
        line.replace(/a test file|\S+-probe-[\w-]+/, 'PROBE').replace(/\d{4}-\S+ \S+Z/g, 'TIME'),
      );
    return { ...result, lines };
  };
  return { fixture, runCommand, check };
}

/** A new S3 bucket. Its snapshots are below the prefix that the policies in docs/policies allow. */
export class TestBucket {
  readonly name = newBucket();
  readonly admin: S3Client;
  readonly #server: S3Access;

  private constructor(server: S3Access) {
    this.#server = server;
    this.admin = adminClient(server);
  }

  /** Creates the bucket. `hasLocks` enables Object Lock, and `defaultDays` also locks every new object. */
  static async create(server: S3Access, { hasLocks = false, defaultDays = 0 } = {}): Promise<TestBucket> {
    const bucket = new TestBucket(server);
    onTestFinished(() => bucket.admin.destroy());
    await makeBucket(server, bucket.name, { hasLocks: hasLocks || defaultDays > 0 });
    if (defaultDays > 0) await bucket.setDefaultRetention(defaultDays);
    return bucket;
  }

  async setDefaultRetention(Days: number): Promise<void> {
    const Rule = { DefaultRetention: { Mode: 'COMPLIANCE', Days } } as const;
    const ObjectLockConfiguration = { ObjectLockEnabled: 'Enabled', Rule } as const;
    await this.admin.send(
      new PutObjectLockConfigurationCommand({ Bucket: this.name, ObjectLockConfiguration }),
    );
  }

  settings(keys: Settings = {}): Settings {
    return {
      aws_storage: { ...bucketSettings(this.#server, this.name), s3_key_prefix: 'raft_snapshots', ...keys },
    };
  }

  /** Creates temporary MinIO credentials that only have this policy, and returns them as settings. */
  async credentialsFor(policy: string): Promise<Settings> {
    const Policy = policy.replaceAll('acme-vault-snapshots', this.name);
    const credentials = await fromTemporaryCredentials({
      masterCredentials: this.#server,
      params: { RoleArn: 'arn:aws:iam::123456789012:role/snapshots', RoleSessionName: 'test', Policy },
      clientConfig: { endpoint: this.#server.endpoint, region: 'us-east-1' },
    })();
    return {
      access_key_id: credentials.accessKeyId,
      secret_access_key: credentials.secretAccessKey,
      session_token: credentials.sessionToken,
    };
  }

  /** Returns all versions of probes, and their delete markers. */
  async probeVersions() {
    const query = { Bucket: this.name, Prefix: 'raft_snapshots/vault-snapshotd-probe-' };
    const { Versions = [], DeleteMarkers = [] } = await this.admin.send(new ListObjectVersionsCommand(query));
    return [...Versions, ...DeleteMarkers].map(({ Key, VersionId }) => ({
      Bucket: this.name,
      Key,
      VersionId,
    }));
  }
}

/** Returns an S3 policy that allows these actions. Any further statements are appended to it. */
export function allowOnly(actions: readonly string[], ...statements: readonly object[]): string {
  const Action = actions.map((action) => `s3:${action}`);
  const Statement = [{ Effect: 'Allow', Action, Resource: 'arn:aws:s3:::*' }, ...statements];
  return JSON.stringify({ Version: '2012-10-17', Statement });
}
