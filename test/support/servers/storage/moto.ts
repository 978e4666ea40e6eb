import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { SecretsManagerClient } from '@aws-sdk/client-secrets-manager';
import { ServerChild } from '../../helpers/child.ts';
import { freePorts } from '../../helpers/ports.ts';
import { MOTO, serverBinary } from '../install/binaries.ts';

export const MOTO_REGION = 'eu-central-1';

/** A moto server. It accepts any credentials until `enforcePolicies` is called. */
export class Moto {
  readonly endpoint: string;
  /** A client for the test itself. */
  readonly secretsManager: SecretsManagerClient;
  readonly stop: () => Promise<void>;

  private constructor(endpoint: string, stop: () => Promise<void>) {
    this.endpoint = endpoint;
    this.stop = stop;
    const credentials = { accessKeyId: 'test', secretAccessKey: 'test' };
    this.secretsManager = new SecretsManagerClient({ endpoint, region: MOTO_REGION, credentials });
  }

  static async start(): Promise<Moto> {
    const program = await serverBinary(MOTO);
    const [port = 0] = await freePorts('127.0.0.1', 1);
    const directory = await mkdtemp(join(tmpdir(), 'moto-'));
    const env = { PATH: process.env.PATH, PYTHONPATH: dirname(dirname(program)) };
    const args = [program, '--host', '127.0.0.1', '--port', String(port)];
    const child = await ServerChild.start('python3', args, join(directory, 'log'), env);
    const moto = new Moto(`http://127.0.0.1:${port}`, async () => {
      await child.kill();
      await rm(directory, { recursive: true });
    });
    await child.untilReady('moto to respond', () => moto.enforcePolicies(false).then(() => true));
    return moto;
  }

  /** Turns the checks of signatures and IAM policies on or off. */
  async enforcePolicies(isEnforced: boolean): Promise<void> {
    // The body is the number of requests that are not checked.
    await this.#post('/moto-api/reset-auth', isEnforced ? '0' : 'inf', { 'content-type': 'text/plain' });
  }

  /**
   * Creates an IAM user who can only do this action, and returns the variables with that user's access keys.
   */
  async createUser(name: string, action: string) {
    const policy = { Version: '2012-10-17', Statement: [{ Effect: 'Allow', Action: action, Resource: '*' }] };
    await this.#callIam('CreateUser', { UserName: name });
    await this.#callIam('PutUserPolicy', {
      UserName: name,
      PolicyName: name,
      PolicyDocument: JSON.stringify(policy),
    });
    const xml = await this.#callIam('CreateAccessKey', { UserName: name });
    const element = (tag: string) => new RegExp(`<${tag}>([^<]+)<`).exec(xml)?.[1] ?? '';
    return { AWS_ACCESS_KEY_ID: element('AccessKeyId'), AWS_SECRET_ACCESS_KEY: element('SecretAccessKey') };
  }

  /** Creates a KMS key, and returns its ID. */
  async createKmsKey(): Promise<string> {
    const text = await this.#post('/', '{}', {
      authorization: `AWS4-HMAC-SHA256 Credential=test/20260101/${MOTO_REGION}/kms/aws4_request`,
      'content-type': 'application/x-amz-json-1.1',
      'x-amz-target': 'TrentService.CreateKey',
    });
    return String(JSON.parse(text).KeyMetadata.KeyId);
  }

  /** Deletes all keys, secrets and users. This is the only way to lose a key, because moto ignores deletions. */
  async reset(): Promise<void> {
    await this.#post('/moto-api/reset', '', {});
  }

  async #callIam(Action: string, parameters: Record<string, string>): Promise<string> {
    const body = new URLSearchParams({ Action, Version: '2010-05-08', ...parameters });
    // moto reads the name of the AWS service from this header.
    const authorization = 'AWS4-HMAC-SHA256 Credential=test/20260101/us-east-1/iam/aws4_request';
    return await this.#post('/', body, { authorization });
  }

  async #post(
    path: string,
    body: string | URLSearchParams,
    headers: Record<string, string>,
  ): Promise<string> {
    const response = await fetch(`${this.endpoint}${path}`, { method: 'POST', headers, body });
    const text = await response.text();
    if (!response.ok) throw new Error(`moto responded with status ${response.status}: ${text}`);
    return text;
  }
}
