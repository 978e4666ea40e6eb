// Tests references to secrets in Infisical and AWS Secrets Manager, with fakes that can fail on demand.
// `test/system/configuration/aws-secrets-manager.test.ts` tests Secrets Manager with moto.

import { randomUUID } from 'node:crypto';
import { inspect } from 'node:util';
import { describe, expect, it } from 'vitest';
import type { SecretSource } from '../../../src/base/secret.ts';
import { MINUTE_MS } from '../../../src/base/units.ts';
import { loadValid, writeAndLoad } from '../../support/configuration/load-files.ts';
import { FakeClock } from '../../support/fakes/fake-clock.ts';
import { FakeInfisical, infisicalReference, PROJECT, toEnvFile } from '../../support/fakes/fake-infisical.ts';
import { startConnectProxy } from '../../support/fakes/gcs/connect-proxy.ts';
import {
  closeConnection,
  hang,
  type Reply,
  respondWith,
  WebReceiver,
} from '../../support/fakes/web-receiver.ts';
import { Authority } from '../../support/helpers/certificates.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { until } from '../../support/helpers/wait.ts';

const DESTINATION = { local_storage: { path: '/srv/snapshots' } };
const TOKEN = infisicalReference('TOKEN');
const TOKEN_NAME = `infisical ${PROJECT}/prod/TOKEN`;

type Options = NonNullable<Parameters<typeof writeAndLoad>[1]>;

/** Loads a configuration whose `token` is this reference, and returns the source that reads the secret. */
async function sourceOf(token: object, options: Options, settings: object = {}): Promise<SecretSource> {
  const { values } = await loadValid({ 'snapshot.json': { ...DESTINATION, token, ...settings } }, options);
  return values.token!;
}

async function reveal(source: SecretSource | undefined): Promise<string | undefined> {
  return (await source?.read())?.reveal();
}

function jsonReply(body: object, status = 200): Reply {
  return respondWith(status, { 'content-type': 'application/json' }, JSON.stringify(body));
}

/** Starts a fake Infisical with one secret, and returns a source for that secret, which uses a fake clock. */
async function infisicalFixture() {
  const server = await FakeInfisical.start({ 'prod/TOKEN': 'old' });
  const clock = new FakeClock();
  return { server, clock, source: await sourceOf(TOKEN, { env: server.env, clock }) };
}

/** Starts a server that responds like Secrets Manager, with these replies. */
async function awsFixture(...replies: readonly Reply[]) {
  const server = await WebReceiver.start();
  server.replies = replies;
  const env = {
    AWS_ENDPOINT_URL: server.address,
    AWS_REGION: 'eu-central-1',
    AWS_ACCESS_KEY_ID: `AKIA${randomUUID()}`,
    AWS_SECRET_ACCESS_KEY: 'secret',
  };
  return { server, env, clock: new FakeClock() };
}

describe('a reference to a secret store', () => {
  it('works for each kind of key that takes a secret', async () => {
    const server = await FakeInfisical.start({ 'prod/TOKEN': 'hidden' });
    const settings = {
      token: TOKEN,
      tls: { client_cert: '/etc/cert.pem', client_key: TOKEN },
      notify: { webhook: [TOKEN, { url: TOKEN, headers: { Authorization: TOKEN }, secret: TOKEN }] },
      restic_storage: { repository: '/srv/restic', password: TOKEN, environment: { B2_ACCOUNT_KEY: TOKEN } },
    };
    const { only } = await loadValid({ 'snapshot.json': settings, 'snapshot.env': toEnvFile(server.env) });

    expect(only.cachedSecrets.map(({ key }) => key).sort()).toEqual([
      ...Array(4).fill('notify.webhook'),
      'restic_storage.environment',
      'restic_storage.password',
      'tls.client_key',
      'token',
    ]);
    expect(await Promise.all(only.cachedSecrets.map(reveal))).toEqual(Array(8).fill('hidden'));
    expect(server.requests).toEqual(['login', 'read']);
  });

  it('is not a secret itself, so all users can read the file, and the settings show it', async () => {
    const files = { 'snapshot.json': { ...DESTINATION, token: TOKEN } };
    const { ignored, only } = await loadValid(files, { modes: { 'snapshot.json': 0o644 } });
    expect(ignored).toEqual([]);
    expect(only.shown).toMatchObject({ token: TOKEN });
  });

  it.each([
    ['hunter2', 'must be an object with "id"'],
    [{ key: 'password' }, '"id" is missing'],
    [{ id: '' }, '"id" is missing'],
    [{ id: 7 }, '"id" must be a string'],
    [{ id: 'backup', hunter2: 'hunter2' }, 'unknown key: use id, key, region or profile'],
    [{ id: 'backup', regoin: 'hunter2' }, 'unknown key "regoin": did you mean "region"?'],
  ])('is rejected with the fields %j', async (fields, fact) => {
    expect(
      await writeAndLoad({ 'snapshot.json': { ...DESTINATION, token: { aws_secretsmanager: fields } } }),
    ).toBe(`snapshot.json:1: token: aws_secretsmanager: ${fact}`);
  });
});

describe('a secret from a store', () => {
  it('is cached for a minute', async () => {
    const { server, clock, source } = await infisicalFixture();
    await source.read();
    server.secrets.set('prod/TOKEN', 'new');
    clock.pass(MINUTE_MS - 1);
    expect(await reveal(source)).toBe('old');
    clock.pass(1);
    expect(await reveal(source)).toBe('new');
  });

  it.each([
    ['closes the connection', closeConnection],
    ['fails', jsonReply({ statusCode: 500 }, 500)],
    ['limits the rate', jsonReply({ statusCode: 429 }, 429)],
    ['is missing behind its load balancer', respondWith(404, {}, '404 page not found')],
    ["is replaced by a proxy's login page", respondWith(200, {}, '<html>')],
  ])('keeps its last value while the store %s', async (_, fault) => {
    const { server, clock, source } = await infisicalFixture();
    await source.read();
    server.fault = fault;
    clock.pass(MINUTE_MS);
    expect([await reveal(source), await reveal(source)]).toEqual(['old', 'old']);
    expect(server.requests).toEqual(['login', 'read', 'read']);

    server.fault = undefined;
    server.secrets.set('prod/TOKEN', 'new');
    clock.pass(MINUTE_MS);
    await until('the new value', async () => (await reveal(source)) === 'new');
  });

  it('keeps its last value after a reload with other settings and variables', async () => {
    const { server, clock, source } = await infisicalFixture();
    await source.read();
    server.fault = closeConnection;
    clock.pass(MINUTE_MS);
    const env = { ...server.env, INFISICAL_UNIVERSAL_AUTH_CLIENT_SECRET: 'rotated' };
    const reloaded = await sourceOf(TOKEN, { env, clock }, { retain: 5 });
    expect([await reveal(reloaded), await reveal(source)]).toEqual(['old', 'old']);
  });

  it('falls back to its cached value after two seconds if the store hangs', async () => {
    const { server, clock, source } = await infisicalFixture();
    await source.read();
    server.fault = hang;
    clock.pass(MINUTE_MS);
    const reading = reveal(source);
    clock.finish(2_000);
    expect([await reading, await reveal(source)]).toEqual(['old', 'old']);
  });

  it('is no longer used after the store denies access', async () => {
    const { server, clock, source } = await infisicalFixture();
    await source.read();
    server.forbidden.add('prod/TOKEN');
    clock.pass(MINUTE_MS);
    await expect(source.read()).rejects.toThrow(`${TOKEN_NAME}: access denied`);
    server.fault = closeConnection;
    clock.pass(MINUTE_MS);
    await expect(source.read()).rejects.toThrow(`${TOKEN_NAME}: connection lost (ECONNRESET)`);
  });

  it('is not shared with another identity', async () => {
    const { server, clock, source } = await infisicalFixture();
    await source.read();
    const env = { ...server.env, INFISICAL_UNIVERSAL_AUTH_CLIENT_ID: 'other' };
    await expect((await sourceOf(TOKEN, { env, clock })).read()).rejects.toThrow('rejected the login');
    expect(await reveal(source)).toBe('old');
  });

  it('is never cached if it is an unseal key', async () => {
    const { env, clock } = await awsFixture(jsonReply({ SecretString: 'key' }), jsonReply({}, 404));
    const recovery = { shares: [{ aws_secretsmanager: { id: 'unseal' } }] };
    const { values, only } = await loadValid(
      { 'recovery.json': { ...DESTINATION, recovery } },
      { env, clock },
    );
    const [share] = values.recovery.shares ?? [];
    expect(await reveal(share)).toBe('key');
    await expect(reveal(share)).rejects.toThrow('aws_secretsmanager unseal: status 404');
    expect(only.cachedSecrets).toEqual([]);
  });
});

describe.each([
  {
    store: 'Infisical',
    reference: TOKEN,
    host: 'app.infisical.com',
    env: () => ({
      INFISICAL_UNIVERSAL_AUTH_CLIENT_ID: randomUUID(),
      INFISICAL_UNIVERSAL_AUTH_CLIENT_SECRET: 's',
    }),
  },
  {
    store: 'Secrets Manager',
    reference: { aws_secretsmanager: { id: 'arn:aws:secretsmanager:eu-west-3:111122223333:secret:backup' } },
    host: 'secretsmanager.eu-west-3.amazonaws.com',
    env: () => ({ AWS_ACCESS_KEY_ID: randomUUID(), AWS_SECRET_ACCESS_KEY: 's', AWS_REGION: 'us-east-1' }),
  },
])('the connection to $store', ({ reference, host, env }) => {
  /** Starts a server with a private CA, which is only reachable under the store's name through a proxy. */
  async function startStore(reply: Reply) {
    const authority = await Authority.create(await scratchDirectory());
    const server = await WebReceiver.start(
      await authority.issue('store', { usage: 'server', names: [`DNS:${host}`] }),
    );
    server.replies = [reply];
    const proxy = await startConnectProxy({ [`${host}:443`]: server.address });
    const options = { env: { ...env(), HTTPS_PROXY: proxy.address }, clock: new FakeClock() };
    return { server, options, trust: { ca_cert: authority.caFile } };
  }
  const secretReply = jsonReply({
    accessToken: 't',
    secret: { secretValue: 'hidden' },
    SecretString: 'hidden',
  });

  it('uses HTTPS_PROXY and ca_cert', async () => {
    const { options, trust } = await startStore(secretReply);
    expect(await reveal(await sourceOf(reference, options, trust))).toBe('hidden');
  });

  it('sends nothing to a server with an unknown CA', async () => {
    const { server, options } = await startStore(secretReply);
    await expect((await sourceOf(reference, options)).read()).rejects.toMatchObject({
      message: expect.stringContaining('the certificate was signed by an unknown CA'),
      advice: expect.stringContaining('set "ca_cert"'),
    });
    expect(server.received).toEqual([]);
  });

  it('does not follow a redirect', async () => {
    const elsewhere = await WebReceiver.start();
    const { options, trust } = await startStore(respondWith(307, { location: elsewhere.address }));
    await expect((await sourceOf(reference, options, trust)).read()).rejects.toThrow('status 307');
    expect(elsewhere.received).toEqual([]);
  });

  it('is closed after 15 seconds if the response stalls', async () => {
    const closed = Promise.withResolvers();
    const stall: Reply = (response) => void response.on('close', closed.resolve).writeHead(200).write('{');
    const { server, options, trust } = await startStore(stall);
    const reading = (await sourceOf(reference, options, trust)).read();
    await server.until(1);
    options.clock.finish(15_000);
    await expect(reading).rejects.toThrow('no response within 15 s');
    await closed.promise;
  });
});

describe('Infisical', () => {
  it('reads a secret in a folder, with "/api" in the URL', async () => {
    const server = await FakeInfisical.start({ 'prod/vault/backup/S3 KEY?': 'hidden' });
    const env = { ...server.env, INFISICAL_API_URL: `${server.address}/api/` };
    expect(await reveal(await sourceOf(infisicalReference('S3 KEY?', 'vault/backup/'), { env }))).toBe(
      'hidden',
    );
  });

  it('shares one login between all secrets, and logs in again when the token has expired', async () => {
    const server = await FakeInfisical.start({ 'prod/ROLE': 'role', 'prod/SECRET': 'secret' });
    const clock = new FakeClock();
    const settings = {
      ...DESTINATION,
      role_id: infisicalReference('ROLE'),
      secret_id: infisicalReference('SECRET'),
    };
    const { only } = await loadValid({ 'snapshot.json': settings }, { env: server.env, clock });
    const logins = () => server.requests.filter((request) => request === 'login').length;

    expect(await Promise.all(only.cachedSecrets.map(reveal))).toEqual(['role', 'secret']);
    expect(logins()).toBe(1);
    server.tokens.clear();
    clock.pass(MINUTE_MS);
    expect(await Promise.all(only.cachedSecrets.map(reveal))).toEqual(['role', 'secret']);
    expect(logins()).toBe(2);
  });

  it.each([
    [{ INFISICAL_UNIVERSAL_AUTH_CLIENT_SECRET: 'wrong' }, 'rejected the login (status 401)'],
    [{ INFISICAL_UNIVERSAL_AUTH_CLIENT_SECRET: '' }, 'INFISICAL_UNIVERSAL_AUTH_CLIENT_SECRET is not set'],
    [{ INFISICAL_API_URL: 'infisical.example.com' }, 'INFISICAL_API_URL is not an http or https URL'],
  ])('explains the variables %j', async (variables, reason) => {
    const server = await FakeInfisical.start({ 'prod/TOKEN': 'hidden' });
    const source = await sourceOf(TOKEN, { env: { ...server.env, ...variables } });
    await expect(source.read()).rejects.toThrow(reason);
  });

  it('does not use the placeholder for a hidden value', async () => {
    const { server, source } = await infisicalFixture();
    server.fault = jsonReply({
      accessToken: 't',
      secret: { secretValue: '<hidden-by-infisical>', secretValueHidden: true },
    });
    await expect(source.read()).rejects.toThrow(`${TOKEN_NAME}: access denied`);
  });
});

describe('Secrets Manager', () => {
  const BACKUP = { aws_secretsmanager: { id: 'backup' } };

  it('reads the keys of one secret together, so that they match after a rotation', async () => {
    const { server, env } = await awsFixture(jsonReply({ SecretString: '{"role":"a","secret":"b"}' }));
    const field = (key: string) => ({ aws_secretsmanager: { id: 'approle', key } });
    const settings = { ...DESTINATION, role_id: field('role'), secret_id: field('secret') };
    const { values, ignored } = await loadValid({
      'snapshot.json': settings,
      'snapshot.env': toEnvFile(env),
    });
    expect([await reveal(values.role_id), await reveal(values.secret_id)]).toEqual(['a', 'b']);
    expect(server.received).toHaveLength(1);
    expect(ignored).toEqual([]);
  });

  it("does not combine a long-term key with the session token in the operator's shell", async () => {
    const { server, env } = await awsFixture(jsonReply({ SecretString: 'hidden' }));
    await (await sourceOf(BACKUP, { env: { ...env, AWS_SESSION_TOKEN: 'other' } })).read();
    expect(server.received[0]?.headers).not.toHaveProperty('x-amz-security-token');
  });

  it.each([
    'ExpiredTokenException',
    'InternalServiceError',
  ])('keeps the last value after %s', async (type) => {
    const { env, clock } = await awsFixture(
      jsonReply({ SecretString: 'old' }),
      jsonReply({ __type: type }, 400),
    );
    const source = await sourceOf(BACKUP, { env, clock });
    await source.read();
    clock.pass(MINUTE_MS);
    expect(await reveal(source)).toBe('old');
  });

  it('names the identity that needs the permission', async () => {
    const role = 'arn:aws:sts::111122223333:assumed-role/vault/i-0abc';
    const Message = `User: ${role} is not authorized to perform: secretsmanager:GetSecretValue on resource: backup`;
    const { env } = await awsFixture(jsonReply({ __type: 'AccessDeniedException', Message }, 400));
    await expect((await sourceOf(BACKUP, { env })).read()).rejects.toMatchObject({
      message: 'aws_secretsmanager backup: access denied',
      advice: expect.stringContaining(`allow secretsmanager:GetSecretValue for ${role}.`),
    });
  });

  it.each([
    [
      'an error',
      jsonReply({ __type: 'InvalidSignatureException', message: 'x-amz-security-token:hunter2' }, 400),
    ],
    ['an unknown error', jsonReply({ __type: 'NewException', message: 'hunter2' }, 400)],
    ['an incomplete response', respondWith(200, {}, '{"SecretString":hunter2')],
    ['a secret that is not JSON', jsonReply({ SecretString: 'hunter2' })],
    ['a secret without the key', jsonReply({ SecretString: '{"hunter2":"hunter2"}' })],
  ])('does not quote %s', async (_, reply) => {
    const { env } = await awsFixture(reply);
    const source = await sourceOf({ aws_secretsmanager: { id: 'backup', key: 'password' } }, { env });
    const error = await source.read().catch((thrown: unknown) => thrown);
    expect(error).toMatchObject({ code: 'secret_unavailable' });
    expect(inspect(error)).not.toContain('hunter2');
  });
});
