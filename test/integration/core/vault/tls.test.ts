// Tests TLS connections to a fake Vault, with certificates from two private CAs.

import { copyFile, mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { DAY_MS } from '../../../../src/base/units.ts';
import { fileSecret } from '../../../../src/configuration/local-secrets.ts';
import { connect } from '../../../../src/core/vault/http/server.ts';
import type { TlsSettings } from '../../../../src/core/vault/http/tls.ts';
import { connectLeader } from '../../../../src/core/vault/leader.ts';
import { type Script, startHttpVault } from '../../../support/fakes/vault/http-vault.ts';
import {
  APPROLE,
  createVaultClientFixture,
  DEFAULT_SETTINGS,
  expectSnapshotError,
  LEADER_STATUS,
  ok,
  SEAL_STATUS,
} from '../../../support/fixtures/vault-client-fixture.ts';
import {
  Authority,
  type Certificate,
  type CertificateRequest,
} from '../../../support/helpers/certificates.ts';

const LOOPBACK_SERVER: CertificateRequest = { usage: 'server', names: ['IP:127.0.0.1'] };

describe('TLS to Vault', () => {
  let directory: string;
  let ca: Authority;
  let validCertificate: Certificate;

  beforeAll(async () => {
    directory = await mkdtemp(join(tmpdir(), 'tls-'));
    // The second CA writes other.crt. It has signed none of the certificates.
    [ca] = await Promise.all([Authority.create(directory), Authority.create(directory, 'other')]);
    [validCertificate] = await Promise.all([
      ca.issue('good', LOOPBACK_SERVER),
      ca.issue('client', { usage: 'client' }),
    ]);
    await mkdir(join(directory, 'store/folder'), { recursive: true });
    await writeFile(join(directory, 'store/README'), 'the certificates of this host');
    await copyFile(ca.caFile, join(directory, 'store/ca.pem'));
  });

  afterAll(() => rm(directory, { recursive: true }));

  const pathOf = (file: string) => join(directory, file);

  /**
   * Starts a fake Vault with this certificate, and returns its URL. With `clientCa`, it requires a client
   * certificate.
   */
  async function startServer(
    { certFile, keyFile }: Certificate,
    clientCa?: string,
    script: Script = () => ok({ fine: true }),
  ) {
    const [cert, key] = await Promise.all([readFile(certFile), readFile(keyFile)]);
    const clients = clientCa && { ca: await readFile(clientCa), requestCert: true, rejectUnauthorized: true };
    const server = await startHttpVault(script, { cert, key, ...clients });
    return server.address;
  }

  const readLeader = (address: string, tls: Partial<TlsSettings>) =>
    connect(address, { ...DEFAULT_SETTINGS.tls, ...tls }).call({ path: 'sys/leader' }, NEVER_ABORTED);

  it.each<{ name: string; tls: () => Partial<TlsSettings> }>([
    { name: 'the CA in ca_cert', tls: () => ({ ca_cert: pathOf('ca.crt') }) },
    { name: 'the CAs in a directory with other files', tls: () => ({ ca_cert: pathOf('store') }) },
    {
      name: "a self-signed certificate, as created by Vault's package",
      tls: () => ({ ca_cert: pathOf('good.crt') }),
    },
    { name: 'everything with skip_verify', tls: () => ({ skip_verify: true, ca_cert: pathOf('other.crt') }) },
  ])('trusts $name', async ({ tls }) => {
    expect(await readLeader(await startServer(validCertificate), tls())).toEqual({ fine: true });
  });

  const EXPIRED = { notBefore: new Date(Date.now() - 9 * DAY_MS), notAfter: new Date(Date.now() - DAY_MS) };
  const OTHER_HOST = { names: ['DNS:vault.internal', 'DNS:vault.example'] };
  const ONLY_FOR = 'not valid for 127.0.0.1, only for DNS:vault.internal, DNS:vault.example';

  it.each([
    ['signed by an unknown CA', '"tls.ca_cert"', {}, 'other.crt'],
    ['has expired', 'renew', EXPIRED, 'ca.crt'],
    [ONLY_FOR, '"tls.server_name"', OTHER_HOST, 'ca.crt'],
  ])('rejects a certificate and shows a fix: %s', async (message, advice, changes, trusted) => {
    const address = await startServer(await ca.issue('bad', { ...LOOPBACK_SERVER, ...changes }));
    const error = await expectSnapshotError(readLeader(address, { ca_cert: pathOf(trusted) }));
    expect(error).toMatchObject({
      code: 'vault_tls',
      message: expect.stringContaining(message),
      advice: expect.stringContaining(advice),
    });
  });

  it('accepts a different host name with server_name', async () => {
    const address = await startServer(
      await ca.issue('named', { usage: 'server', names: ['DNS:vault.internal'] }),
    );
    expect(await readLeader(address, { ca_cert: ca.caFile, server_name: 'vault.internal' })).toEqual({
      fine: true,
    });
  });

  async function readWithName(names: readonly string[], server_name: string | undefined) {
    const address = await startServer(await ca.issue('wildcard', { usage: 'server', names }));
    return await readLeader(address, { ca_cert: ca.caFile, server_name });
  }

  it.each([
    ['*.vault-internal', 'vault-0.vault-internal'],
    ['*.Vault-Internal', 'VAULT-0.vault-internal.'],
    ['*.vault.svc', 'vault-active.vault.svc'],
  ])('accepts a certificate for %s from %s, like the Vault CLI', async (pattern, host) => {
    expect(await readWithName(['DNS:other', `DNS:${pattern}`], host)).toEqual({ fine: true });
  });

  it.each([
    ['DNS:*.vault-internal', 'vault-internal'],
    ['DNS:*.vault-internal', '.vault-internal'],
    ['DNS:*.vault-internal', 'a.vault-0.vault-internal'],
    ['DNS:*.vault-internal', 'vault-0.vault-internal.example'],
    ['DNS:*.vault-internal', 'vault-0.other-internal'],
    ['DNS:*.vault-internal', 'vault-0.vault'],
    ['DNS:vault-*.vault-internal', 'vault-0.vault-internal'],
    ['DNS:vault-0.*', 'vault-0.vault-internal'],
    ['DNS:*.*', 'vault-0.vault-internal'],
    ['DNS:*', 'vault'],
    ['DNS:*.0.0.1', undefined],
    ['DNS:a, DNS:*.vault-internal, DNS:b', 'vault-0.vault-internal'],
    ['EMAIL:*.vault-internal', 'vault-0.vault-internal'],
  ])('rejects a certificate for %s from %s', async (name, host) => {
    const error = await expectSnapshotError(readWithName([name], host));
    expect(error).toMatchObject({ code: 'vault_tls', message: expect.stringContaining('is not valid for') });
  });

  it('sends the client certificate and shows the keys to set if Vault requires one', async () => {
    const address = await startServer(validCertificate, ca.caFile);
    const clientTls = { client_cert: pathOf('client.crt'), client_key: fileSecret(pathOf('client.key')) };
    expect(await readLeader(address, { ca_cert: ca.caFile, ...clientTls })).toEqual({ fine: true });
    const error = await expectSnapshotError(readLeader(address, { ca_cert: ca.caFile }));
    expect(error).toMatchObject({ code: 'vault_tls', advice: expect.stringContaining('"tls.client_cert"') });
  });

  it('uses a new CA for the next request', async () => {
    const ca_cert = pathOf('rotating.pem');
    await copyFile(pathOf('other.crt'), ca_cert);
    const server = connect(await startServer(validCertificate), { ...DEFAULT_SETTINGS.tls, ca_cert });
    expect((await expectSnapshotError(server.call({ path: 'sys/leader' }, NEVER_ABORTED))).code).toBe(
      'vault_tls',
    );
    await copyFile(ca.caFile, ca_cert);
    expect(await server.call({ path: 'sys/leader' }, NEVER_ABORTED)).toEqual({ fine: true });
  });

  it.each<{ name: string; tls: () => Partial<TlsSettings>; message: string }>([
    {
      name: 'a missing file',
      tls: () => ({ ca_cert: pathOf('none.pem') }),
      message: 'tls.ca_cert: cannot read',
    },
    {
      name: 'a directory without certificates',
      tls: () => ({ ca_cert: pathOf('store/folder') }),
      message: 'is not in PEM format',
    },
    {
      name: 'a file that is not in PEM format',
      tls: () => ({ ca_cert: pathOf('store/README') }),
      message: 'is not in PEM format',
    },
    {
      name: 'a key for another certificate',
      tls: () => ({ client_cert: pathOf('good.crt'), client_key: fileSecret(pathOf('client.key')) }),
      message: 'cannot be used',
    },
  ])('reports $name', async ({ tls, message }) => {
    const error = await expectSnapshotError(readLeader(await startServer(validCertificate), tls()));
    expect(error).toMatchObject({ code: 'vault_tls', message: expect.stringContaining(message) });
  });

  it('reports a wrong URL scheme', async () => {
    const [plain, secure] = [
      await startHttpVault(() => ({ status: 200 })),
      await startServer(validCertificate),
    ];
    const error = await expectSnapshotError(readLeader(plain.address.replace('http:', 'https:'), {}));
    expect(error).toMatchObject({ code: 'vault_tls', advice: "write Vault's URL with http://" });
    expect((await expectSnapshotError(readLeader(secure.replace('https:', 'http:'), {}))).code).toBe(
      'vault_unreachable',
    );
  });

  describe('from a standby to its leader', () => {
    /** Returns the client of a standby that names this leader. It is reached without TLS, on loopback. */
    async function createStandbyClient(leader_address: string, tls: Partial<TlsSettings>) {
      const answers = { 'sys/leader': ok({ ...LEADER_STATUS, is_self: false, leader_address }) };
      const settings = { ...APPROLE, tls: { ...DEFAULT_SETTINGS.tls, ...tls } };
      return (await createVaultClientFixture(answers, settings)).client;
    }

    it.each([
      ['http://192.0.2.1:8200', {}, 'the token is not sent to another host without TLS'],
      ['http://127.example.invalid:8200', {}, 'the token is not sent to another host without TLS'],
      [
        'https://192.0.2.1:8200',
        { skip_verify: true },
        'the token is not sent to another host with "tls.skip_verify"',
      ],
      ['', {}, 'does not name the URL of its leader'],
    ])('refuses the leader "%s" with %j', async (address, tls, message) => {
      const client = await createStandbyClient(address, tls);
      const error = await expectSnapshotError(client.reachLeader(NEVER_ABORTED));
      expect(error).toMatchObject({ code: 'refused', message: expect.stringContaining(message) });
    });

    it.each([
      ['every node has', 'DNS:vault.test'],
      ['only the standby has', 'IP:127.0.0.1'],
    ])('verifies the leader if %s the name in server_name', async (_, name) => {
      const certificate = await ca.issue('leader', { usage: 'server', names: [name] });
      const address = await startServer(certificate, undefined, () => ok(LEADER_STATUS));
      const tls = { ca_cert: ca.caFile, server_name: 'vault.test' };
      const trusting = await createStandbyClient(address, tls);
      expect(await trusting.reachLeader(NEVER_ABORTED)).toMatchObject({ address, appliedIndex: 7 });

      const distrusting = await createStandbyClient(address, { ...tls, ca_cert: pathOf('other.crt') });
      expect((await expectSnapshotError(distrusting.reachLeader(NEVER_ABORTED))).code).toBe('vault_tls');
    });

    it('requests no snapshot from a leader that has become a standby', async () => {
      const leader = await startHttpVault(({ path }) =>
        ok(path === 'sys/leader' ? LEADER_STATUS : { initialized: true, sealed: false, standby: true }),
      );
      const client = await createStandbyClient(leader.address, {});
      const { openSnapshot } = await client.reachLeader(NEVER_ABORTED);
      expect((await expectSnapshotError(openSnapshot(NEVER_ABORTED))).code).toBe('vault_no_leader');
      expect(leader.requests.map(({ path }) => path)).toEqual(['sys/leader', 'sys/health']);
    });
  });

  it('is still used if a standby names a leader without TLS', async () => {
    const plain = await startHttpVault(() => ok(SEAL_STATUS));
    const connectVia = async (leader_address: string) => {
      const standby: Script = ({ path }) =>
        ok(path === 'sys/leader' ? { ...LEADER_STATUS, is_self: false, leader_address } : SEAL_STATUS);
      const addr = await startServer(validCertificate, undefined, standby);
      return await connectLeader(
        { addr, tls: { ...DEFAULT_SETTINGS.tls, ca_cert: ca.caFile } },
        NEVER_ABORTED,
      );
    };
    expect((await expectSnapshotError(connectVia(` ${plain.address}`))).code).toBe('vault_unreachable');
    expect(plain.requests).toEqual([]);
    const leader = await startServer(validCertificate, undefined, () => ok(SEAL_STATUS));
    expect((await connectVia(leader.replace('https:', 'http:'))).endpoint.address).toBe(leader);
  });
});
