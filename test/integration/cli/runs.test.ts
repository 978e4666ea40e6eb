// Tests the commands that connect to Vault (`--once`, `snapshot` and `check`) against a fake Vault. It also
// tests `watch --once`, and the commands for a first setup: `init` and `keygen`.

import { readdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { Decrypter, generateX25519Identity, identityToRecipient } from 'age-encryption';
import { describe, expect, it } from 'vitest';
import { EXAMPLE_FACTS } from '../../support/fakes/fake-vault.ts';
import { hang, respondWith, WebReceiver } from '../../support/fakes/web-receiver.ts';
import {
  createCliFixture,
  nameHoursAgo,
  normalizeOutput,
  runCommand,
  runJson,
  SECRET,
  startFakeLeader,
} from '../../support/fixtures/cli-fixture.ts';
import { createKeyPair } from '../../support/fixtures/signing-keys.ts';
import { LEADER_STATUS, ok, refused, SEAL_STATUS } from '../../support/fixtures/vault-client-fixture.ts';
import { verifyArchiveBuffer } from '../../support/fixtures/verify-archive-buffer.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { until } from '../../support/helpers/wait.ts';
import { MailServer } from '../../support/servers/mail-server.ts';

const STANDBY = {
  'sys/leader': ok({ ...LEADER_STATUS, is_self: false, leader_address: 'http://10.0.0.2:8200' }),
  'sys/health': ok({ initialized: true, sealed: false, standby: true, cluster_id: 'id-1' }),
};
const SEALED = {
  'sys/seal-status': ok({ ...SEAL_STATUS, sealed: true }),
  'sys/leader': refused(503, 'Vault is sealed'),
};

describe('--once', () => {
  it('does what the daemon does in each interval: snapshot, retention, heartbeat and alerts', async () => {
    const vault = await startFakeLeader();
    const web = await WebReceiver.start();
    const notify = { heartbeat: `${web.address}/beat`, webhook: { url: `${web.address}/hook` } };
    const fixture = await createCliFixture({
      destinations: ['a', 'b'],
      settings: { addr: vault.address, retain: 2, notify },
    });
    const records = { '00000000-0000-0000-0000-000000000000': 50 };
    for (const hours of [1, 2, 3]) await fixture.put(hours, { manifest: { records } });

    const { code, stdout, stderr } = await fixture.call(['--once']);
    expect({ code, stdout }).toEqual({ code: 0, stdout: '' });
    // Users still search their logs for this line of the Lucretius agent.
    expect(normalizeOutput(stderr, fixture)).toMatch(
      / Successfully created local snapshot to HOME\/a\/SNAPSHOT-/,
    );
    expect(stderr).toMatch(/ run done event=run_done .* delivered=2 /);
    expect(await fixture.stored('a')).toHaveLength(2);
    // The new snapshot has one record instead of 50, which causes an alert.
    expect(web.lines.toSorted()).toEqual(['POST /beat', 'POST /hook']);
    expect(web.received.find(({ url }) => url === '/hook')?.body).toContain('mass deletion in Vault');
    expect(stderr).toMatch(/Z error mass deletion in Vault: .* event=problem /);

    // Make the destination "b" fail, by replacing its directory with a file.
    await writeFile(join(fixture.home, 'file'), '');
    await fixture.configure({
      local_storage: [
        { name: 'a', path: fixture.folderOf('a') },
        { name: 'b', path: join(fixture.home, 'file') },
      ],
    });
    const partial = await runJson(fixture, '--once');
    expect(partial).toMatchObject({
      code: 78,
      rows: [{ at: 'a' }],
      problems: [
        { destination: 'b', message: expect.stringContaining('not a directory') },
        { topic: 'mass_deletion' },
      ],
    });
    expect(web.lines.slice(2).toSorted()).toEqual(['POST /beat/fail', 'POST /hook']);
  });

  const DENIED = { 'sys/storage/raft/snapshot': refused(403, 'permission denied') };

  it.each([
    ['this node does not take the snapshots: the leader is at http://10.0.0.2:8200', 0, 5, STANDBY],
    ['vault: sealed', 69, 69, SEALED],
    ['permission denied', 77, 77, DENIED],
  ])('prints "%s" and exits with %i, while "snapshot" exits with %i', async (message, onceCode, snapshotCode, answers) => {
    const vault = await startFakeLeader(answers);
    const fixture = await createCliFixture({ settings: { addr: vault.address } });
    const onceResult = await runJson(fixture, '--once');
    expect(onceResult.code).toBe(onceCode);
    expect(JSON.stringify([onceResult.rows, onceResult.problems])).toContain(message);
    const snapshotResult = await fixture.call(['snapshot']);
    expect(snapshotResult.code).toBe(snapshotCode);
    expect(snapshotResult.stdout).toMatch(/^FAIL {2}.*\n {6}fix: .*\n$/);
    expect(snapshotResult.stdout).toContain(message);
    expect(await fixture.stored()).toEqual([]);
  });

  it('sends an alert even if it has no directory for its state', async () => {
    const vault = await startFakeLeader();
    const web = await WebReceiver.start();
    const notify = { webhook: { url: `${web.address}/hook` } };
    const fixture = await createCliFixture({
      settings: { addr: vault.address, spool_path: '/dev/null', notify },
    });
    expect(await runJson(fixture, '--once')).toMatchObject({
      code: 74,
      problems: [{ code: 'spool_failed' }],
    });
    expect(web.received[0]?.body).toContain('spool_failed');
  });

  it('is the default if the configuration of a fork has "daemon": false', async () => {
    const vault = await startFakeLeader();
    const fixture = await createCliFixture({ settings: { addr: vault.address, daemon: false } });
    expect((await fixture.call([])).code).toBe(0);
    expect(await fixture.stored()).toHaveLength(1);
  });

  it.each([
    { what: 'Vault sends the snapshot', path: 'sys/storage/raft/snapshot' },
    { what: 'it looks for the leader', path: 'sys/leader' },
  ])('aborts on the second signal, even while $what', async ({ path }) => {
    const vault = await startFakeLeader();
    const { asked } = vault.hold(path);
    const fixture = await createCliFixture({ settings: { addr: vault.address } });
    const { host, ended } = fixture.start(['--once']);
    await asked;
    host.send('SIGTERM');
    host.send('SIGTERM');
    const { code, stderr } = await ended;
    expect(code).toBe(143);
    expect(stderr).toContain('stopped by SIGTERM');
    expect(await fixture.stored()).toEqual([]);
  });
});

it('stores a snapshot in the age format if a public key is configured', async () => {
  const vault = await startFakeLeader();
  const identity = await generateX25519Identity();
  const encrypt = await identityToRecipient(identity);
  const fixture = await createCliFixture({ settings: { addr: vault.address, encrypt } });
  expect((await fixture.call(['--once'])).code).toBe(0);

  const [name = '', ...others] = await fixture.stored();
  expect({ name, others }).toEqual({ name: expect.stringMatching(/\.snap\.age$/), others: [] });
  const decrypter = new Decrypter();
  decrypter.addIdentity(identity);
  const archive = await decrypter.decrypt(await readFile(join(fixture.folderOf('local'), name)));
  await verifyArchiveBuffer(Buffer.from(archive));
});

it('signs a new snapshot, and no longer trusts it after its manifest was changed', async () => {
  const vault = await startFakeLeader();
  const file = join(await scratchDirectory(), 'signing-key');
  await writeFile(file, (await createKeyPair().signingKey.read()).reveal(), { mode: 0o600 });
  const fixture = await createCliFixture({ settings: { addr: vault.address, signing_key: { file } } });
  expect((await fixture.call(['--once'])).code).toBe(0);
  const [name = ''] = await fixture.stored();
  expect((await runJson(fixture, 'list')).rows).toMatchObject([{ name, state: 'verified' }]);

  const path = join(fixture.folderOf('local'), 'manifests', `${name}.json`);
  await writeFile(path, JSON.stringify({ ...JSON.parse(await readFile(path, 'utf8')), node: 'forged' }));

  expect((await runJson(fixture, 'list')).rows).toMatchObject([{ name, state: 'unverified' }]);
});

it('only needs the secret key to read the contents of encrypted snapshots', async () => {
  const vault = await startFakeLeader();
  const key = join(await scratchDirectory(), 'snapshots.key');
  const { code, stdout } = await runCommand(['keygen', key]);
  expect(code).toBe(0);
  const encrypt = /age1\w+/.exec(stdout)?.[0];
  expect(await readFile(key, 'utf8')).toContain(`# public key: ${encrypt}\nAGE-SECRET-KEY-`);
  expect((await runCommand(['keygen', key])).code).not.toBe(0);

  const fixture = await createCliFixture({ settings: { addr: vault.address, encrypt } });
  expect((await fixture.call(['--once'])).code).toBe(0);
  const [name = ''] = await fixture.stored();
  expect((await runJson(fixture, 'verify')).rows).toMatchObject([
    { name, result: 'unchanged, but encrypted' },
  ]);

  await fixture.configure({ identity: { file: key } });
  expect((await runJson(fixture, 'verify')).rows).toMatchObject([{ name, result: 'intact' }]);

  // Even without the secret key, a single flipped bit is noticed.
  await fixture.configure({ identity: undefined });
  const path = join(fixture.folderOf('local'), name);
  const stored = await readFile(path);
  stored[stored.length - 1]! ^= 1;
  await writeFile(path, stored);
  expect(await runJson(fixture, 'verify')).toMatchObject({
    code: 65,
    problems: [{ code: 'storage_mismatch', message: expect.stringContaining('stored_sha256') }],
  });
});

describe('verify with an encrypted file and no configuration', () => {
  async function verifyWith(toVariable: (keyFile: string) => string) {
    const identity = await generateX25519Identity();
    const settings = {
      addr: (await startFakeLeader()).address,
      encrypt: await identityToRecipient(identity),
    };
    const fixture = await createCliFixture({ settings });
    await fixture.call(['--once']);
    const [name = ''] = await fixture.stored();
    const env = { VAULT_SNAPSHOTD_IDENTITY: toVariable(`# a comment\n${identity}\n`) };
    const { stdout } = await runCommand(['verify', '--json', join(fixture.folderOf('local'), name)], { env });
    expect((await fixture.call(['check', '--offline', '--settings'], { env })).stdout).not.toContain(
      identity,
    );
    return JSON.parse(stdout);
  }

  it('takes the contents of a key file from the variable', async () => {
    expect(await verifyWith((keyFile) => keyFile)).toMatchObject({
      rows: [{ result: 'intact' }],
      problems: [],
    });
  });

  it('says why it cannot use the variable', async () => {
    expect(await verifyWith(() => '{"file": "relative.key"}')).toMatchObject({
      rows: [{ result: 'unchanged, but encrypted' }],
      problems: [{ message: expect.stringContaining('VAULT_SNAPSHOTD_IDENTITY: identity: must be') }],
      exit_code: 0,
    });
  });
});

describe('check', () => {
  it('asks a watcher for neither write access nor the signing key', async () => {
    const public_key = createKeyPair().publicKey.export({ type: 'spki', format: 'der' }).toString('base64');
    const settings = { addr: 'http://127.0.0.1:1', token: undefined, public_key };
    const fixture = await createCliFixture({ settings });
    const { rows, problems } = await runJson(fixture, 'check');
    expect(rows).toContainEqual({
      check: 'destinations',
      result: 'skipped',
      detail: expect.stringContaining('watch --once'),
    });
    expect(problems.filter(({ code }) => code)).toMatchObject([{ subject: 'connection' }]);
  });

  it.each([
    { settings: {}, code: 5 },
    { settings: { cluster: { id: EXAMPLE_FACTS.cluster_id } }, code: 0 },
  ])('detects the snapshots of another cluster, unless this one has replaced it: $code', async ({
    settings,
    code,
  }) => {
    const vault = await startFakeLeader();
    const fixture = await createCliFixture({ settings: { addr: vault.address, ...settings } });
    await fixture.put(1, { manifest: { cluster_id: 'id-2' } });
    const checked = await fixture.call(['check']);
    expect(checked.code).toBe(code);
    if (code) expect(checked.stdout).toContain('but the snapshots at local are from id-2 (refused)');
  });

  it('tests everything that a run needs', async () => {
    const fixture = await createCliFixture({ settings: { addr: (await startFakeLeader()).address } });
    const { code, stdout } = await fixture.call(['check']);
    expect(code).toBe(0);
    expect(normalizeOutput(stdout, fixture)).toMatch(
      new RegExp(
        [
          'CHECK  RESULT  DETAIL',
          'configuration  ok  HOME/snapshot.json',
          'connection  ok  http://127.0.0.1:\\d+, version 1.21.0',
          'seal and storage  ok  unsealed, raft',
          'auth method  ok  token',
          'snapshot policy  ok  can read sys/storage/raft/snapshot',
          'canary  ok  not configured',
          'leadership  ok  leader: .*',
          'spool  ok  .* free',
          'local  ok  wrote, listed, read and deleted a test file',
          ' *ok  refuses to overwrite',
          ' *ok  .* free.*"retain".*',
          'alerts  note  alerts only reach the log.*',
          'encryption  note  off: .*',
          'signatures  note  off: .*',
          'clock  ok  less than a minute from vault',
        ].join('\n'),
      ),
    );
    expect(await readdir(fixture.folderOf('local'))).toEqual(['manifests']);
  });

  it('names the host of a destination that is unreachable', async () => {
    const aws_storage = {
      s3_bucket: 'b',
      s3_endpoint: 'http://127.0.0.1:1',
      access_key_id: 'a',
      secret_access_key: 'b',
    };
    const fixture = await createCliFixture({
      settings: { addr: (await startFakeLeader()).address, aws_storage },
    });
    const { stdout } = await fixture.call(['check']);
    expect(stdout).toContain('aws: http://127.0.0.1:1/b/raft_snapshots/: connection refused');
  });

  it('fails to send a test alert if no webhook or email address is configured', async () => {
    const fixture = await createCliFixture({ settings: { addr: (await startFakeLeader()).address } });
    const { code, problems } = await runJson(fixture, 'check', '--send-alert');
    const [problem] = problems;
    expect({ code, problem }).toMatchObject({
      code: 78,
      problem: { subject: 'alerts', message: 'no webhook, email address or heartbeat is configured' },
    });
  });

  it.each([
    { to: ['ops@example.com'], line: /ok +sent an alert to [\d.:]+$/m },
    {
      to: ['refused@a.example', 'ops@example.com', 'refused@b.example', 'root'],
      line: /ok +sent an alert to [\d.:]+, but not to refused@a.example, refused@b.example, root$/m,
    },
    {
      to: ['refused@a.example', 'refused@b.example'],
      line: /FAIL.*no such mailbox; not sent to refused@a.example, refused@b.example/,
    },
  ])('names each recipient that did not get the test alert: $to', async ({ to, line }) => {
    const [vault, mail] = await Promise.all([startFakeLeader(), MailServer.start()]);
    const fixture = await createCliFixture({
      settings: { addr: vault.address, email: { server: mail.address, to }, ca_cert: mail.caFile },
    });
    const { stdout } = await fixture.call(['check', '--send-alert']);
    expect(stdout).toMatch(line);
  });

  it.each([
    [['ops@example.com', 'hvs.misplacedMisplacedMisplaced']],
    [['hvs.misplacedMisplacedMisplaced']],
  ])('does not show a Vault token that is among the recipients: %j', async (to) => {
    const mail = await MailServer.start();
    const fixture = await createCliFixture({
      settings: { email: { server: mail.address, to }, ca_cert: mail.caFile },
    });
    const { stdout } = await fixture.call(['check', '--send-alert']);
    expect(stdout).toContain('email: "[secret]" has no domain');
    expect(stdout).not.toContain('misplaced');
  });

  it.each([
    { settings: {}, isRecommended: false },
    { settings: { notify: { webhook: 'http://127.0.0.1:1' } }, isRecommended: true },
    {
      settings: { notify: { webhook: 'http://127.0.0.1:1' }, canary: 'secret/canary' },
      isRecommended: false,
    },
    { settings: { notify: { heartbeat: 'http://127.0.0.1:1/beat' } }, isRecommended: false },
  ])("recommends a way to notice that the leader's daemon has stopped: $settings", async ({
    settings,
    isRecommended,
  }) => {
    const fixture = await createCliFixture({ settings });
    const { problems } = await runJson(fixture, 'check');
    expect(problems.some(({ message }) => String(message).includes('you get no alert'))).toBe(isRecommended);
  });

  it.each([
    { seal: 'gcpckms', credentials: {}, isIdentityShared: true },
    { seal: 'gcpckms', credentials: { credentials_file: '/nonexistent' }, isIdentityShared: false },
    { seal: 'awskms', credentials: {}, isIdentityShared: false },
  ])('warns if one stolen identity would decrypt everything: $seal, $credentials', async ({
    seal,
    credentials,
    isIdentityShared,
  }) => {
    const vault = await startFakeLeader({ 'sys/seal-status': ok({ ...SEAL_STATUS, type: seal }) });
    const google_storage = { bucket: 'b', endpoint: 'http://127.0.0.1:1', ...credentials };
    const fixture = await createCliFixture({ settings: { addr: vault.address, google_storage } });
    const { problems } = await runJson(fixture, 'check');
    const warnings = problems.filter(({ message }) => String(message).includes('identity'));
    expect(warnings).toEqual(isIdentityShared ? [expect.objectContaining({ destination: 'gcp' })] : []);
  });

  it.each([
    { login: 'the client secret', options: {}, warningCount: 0 },
    { login: 'a managed identity', options: { clientId: 'identity' }, warningCount: 1 },
  ])('only counts a client secret as separate credentials if it is used: $login', async ({
    options,
    warningCount,
  }) => {
    const vault = await startFakeLeader({ 'sys/seal-status': ok({ ...SEAL_STATUS, type: 'azurekeyvault' }) });
    // Without TLS, Azure's library requests no token.
    const endpoint = 'http://127.0.0.1:1/account';
    const azure_storage = { container_name: 'box', endpoint, client_secret: SECRET, options };
    const fixture = await createCliFixture({ settings: { addr: vault.address, azure_storage } });
    const { problems } = await runJson(fixture, 'check');
    const warnings = problems.filter(({ message }) => String(message).includes('same identity'));
    expect(warnings).toHaveLength(warningCount);
  });

  it('names the request that Vault denied', async () => {
    const vault = await startFakeLeader({ 'auth/approle/login': refused(400, 'invalid role or secret ID') });
    const credentials = { token: undefined, role_id: 'role', secret_id: SECRET };
    const fixture = await createCliFixture({ settings: { addr: vault.address, ...credentials } });
    const { code, stdout } = await fixture.call(['check']);
    expect(code).toBe(77);
    expect(stdout).toContain('FAIL  auth method: vault: auth/approle/login: status 400, invalid role');
  });

  it('does not use up a wrapped secret_id, which the daemon needs', async () => {
    const lookup = { data: { creation_path: 'auth/approle/role/snapshot/secret-id' } };
    const vault = await startFakeLeader({
      'sys/wrapping/lookup': ok(lookup),
      'sys/wrapping/unwrap': ok({ data: { secret_id: 'unwrapped' } }),
      'auth/approle/login': ok({ auth: { client_token: 't', lease_duration: 3600, renewable: true } }),
    });
    const credentials = { token: undefined, role_id: 'role', secret_id: SECRET };
    const settings = { addr: vault.address, ...credentials, vault_auth_options: { wrapped: true } };
    const fixture = await createCliFixture({ settings });
    const { code, stdout } = await fixture.call(['check']);
    expect(code, stdout).toBe(0);
    expect(normalizeOutput(stdout)).toContain(
      [
        'auth method  ok  approle: the wrapped secret_id is valid and still unused',
        'snapshot policy  skipped  a login would use up the wrapped secret_id',
        'canary  skipped  a login would use up the wrapped secret_id',
        'leadership  ok',
      ].join('\n'),
    );
    expect(vault.requests.map(({ path }) => path)).not.toContain('sys/wrapping/unwrap');

    vault.answers['sys/wrapping/lookup'] = refused(400, 'wrapping token is not valid or does not exist');
    const afterUse = await fixture.call(['check']);
    expect(afterUse.code).toBe(77);
    expect(afterUse.stdout).toContain('fix: provide a new wrapped secret_id');

    vault.answers['sys/wrapping/lookup'] = ok(lookup);
    const { host, ended } = fixture.start([]);
    await until('a snapshot', async () => (await fixture.stored()).length > 0);
    vault.answers['sys/wrapping/lookup'] = refused(400, 'wrapping token is not valid or does not exist');
    const besideDaemon = await fixture.call(['check']);
    expect(besideDaemon.stdout).toContain('the daemon has used the wrapped secret_id and is logged in');
    expect(besideDaemon.code).toBe(0);
    host.send('SIGTERM');
    await ended;
  });

  it.each([
    { minutes: 0, code: 0, message: 'clock  ok  less than a minute from vault' },
    { minutes: 2, code: 1, message: 'FAIL  clock: this host is 2 min ahead of vault (failed)' },
    { minutes: -185, code: 1, message: 'FAIL  clock: this host is 3 h behind vault (failed)' },
  ])("compares this host's clock with Vault's: $minutes minutes", async ({ minutes, code, message }) => {
    const time = new Date(Date.now() - minutes * 60_000 - 1_000).toUTCString();
    const vault = await startFakeLeader({ 'sys/leader': { ...ok(LEADER_STATUS)!, headers: { Date: time } } });
    const fixture = await createCliFixture({ settings: { addr: vault.address } });
    const result = await fixture.call(['check']);
    expect(normalizeOutput(result.stdout)).toContain(message);
    expect(result.code).toBe(code);
  });

  it('compares clocks even with destinations that deny all requests', async () => {
    const vault = await startFakeLeader();
    const web = await WebReceiver.start();
    web.replies = [respondWith(403, { date: new Date(Date.now() - 20 * 60_000).toUTCString() })];
    const settings = {
      addr: vault.address,
      aws_storage: { s3_bucket: 'b', s3_endpoint: web.address, access_key_id: 'a', secret_access_key: 'b' },
      google_storage: { bucket: 'b', endpoint: web.address },
      azure_storage: { container_name: 'c', endpoint: web.address, account_name: 'a', account_key: 'YQ==' },
    };
    const fixture = await createCliFixture({ settings });
    const { stdout } = await fixture.call(['check']);
    expect(stdout).toContain(
      'FAIL  clock: this host is 20 min ahead of aws, 20 min ahead of gcp, 20 min ahead of azure (failed)',
    );
  });

  it('stops on Ctrl-C while Vault and a destination are unresponsive', async () => {
    const vault = await startFakeLeader();
    const bucket = await WebReceiver.start();
    bucket.replies = [hang];
    const { asked } = vault.hold('sys/seal-status');
    const credentials = { access_key_id: 'a', secret_access_key: 'b' };
    const aws_storage = {
      s3_bucket: 'b',
      s3_endpoint: bucket.address,
      s3_force_path_style: true,
      ...credentials,
    };
    const fixture = await createCliFixture({ settings: { addr: vault.address, aws_storage } });
    const { host, ended } = fixture.start(['check']);
    await Promise.all([asked, bucket.until(1)]);
    host.send('SIGINT');
    expect((await ended).code).toBe(143);
  });

  it('explains each failure once and continues with the other checks', async () => {
    const fixture = await createCliFixture({ destinations: ['a', 'b'] });
    await fixture.configure({
      local_storage: [
        { name: 'a', path: '/dev/null/a' },
        { name: 'b', path: fixture.folderOf('b') },
      ],
    });
    const { code, rows, problems } = await runJson(fixture, 'check');
    expect(code).toBe(69);
    expect(rows.filter(({ result }) => result === 'FAIL').map(({ check }) => check)).toEqual([
      'connection',
      'a',
    ]);
    const failed = problems.filter((problem) => problem.code);
    expect(failed).toMatchObject([{ subject: 'connection', code: 'vault_unreachable' }, { subject: 'a' }]);
  });
});

describe('a fleet', () => {
  /**
   * Configures three clusters. "one" works, the Vault of "two" is unreachable, and the URL of "three" is
   * invalid.
   */
  async function createFleet() {
    const vault = await startFakeLeader();
    const fixture = await createCliFixture({ destinations: ['one', 'two'] });
    await fixture.configureCluster('one', { addr: vault.address });
    await fixture.configureCluster('two', { addr: 'http://127.0.0.1:1' });
    await fixture.configureCluster('three', { addr: 'http://127.0.0.1:82OO' });
    return fixture;
  }

  it('shows all clusters together, even if one is invalid', async () => {
    const fixture = await createFleet();
    const onceResult = await fixture.call(['--once']);
    expect(onceResult.code).toBe(78);
    expect(onceResult.stderr).toMatch(/ run done cluster=one /);
    expect(onceResult.stderr).toMatch(/ error .*cluster=two event=vault_failed/);
    expect(onceResult.stderr).toMatch(/ error invalid configuration of a cluster .*cluster=three/);

    const listed = await fixture.call(['list']);
    expect(listed.code).toBe(78);
    expect(listed.stdout).toMatch(
      /^CLUSTER +TAKEN .*\none .*\n\nFAIL {2}three: configuration: .*three.json:1: addr: .*\n {6}fix: .*\n$/,
    );

    for (const argv of [['verify'], ['check'], ['watch', '--once'], ['snapshot']]) {
      const { rows, problems, code } = await runJson(fixture, ...argv);
      expect([...new Set(rows.map(({ cluster }) => cluster))]).toContain('one');
      expect(problems.map(({ cluster }) => cluster)).toContain('three');
      expect(code).toBe(78);
    }
  });

  it.each([
    ['list', 'one', 0, ''],
    ['list', 'three', 78, 'three.json:1: addr: '],
    ['list', 'four', 2, 'unknown cluster "four": the configuration has one, two'],
    ['snapshot', 'one', 0, ''],
  ])('%s --cluster %s exits with %i', async (command, cluster, code, text) => {
    const fixture = await createFleet();
    const result = await fixture.call([command, '--cluster', cluster]);
    expect(result.code).toBe(code);
    expect(result.stderr).toContain(text);
  });
});

it('drill --all does not succeed without destinations', async () => {
  const homeDirectory = await scratchDirectory();
  const { stdout } = await runCommand(['drill', '--all', '--snapshot', './missing'], { homeDirectory });
  expect(stdout).toContain('(not_found)');
});

it('watch --once fails if there are no snapshots', async () => {
  const { code, problems } = await runJson(await createCliFixture(), 'watch', '--once');
  expect(code).toBe(4);
  expect(problems).toMatchObject([{ destination: 'local', code: 'stale' }]);
});

it('watch --once works without Vault and ignores the state of earlier runs', async () => {
  const fixture = await createCliFixture();
  await fixture.put(5);
  expect((await fixture.call(['--once'])).code).toBe(69);
  const { code, stdout, stderr } = await fixture.call(['watch', '--once']);
  expect(code).toBe(4);
  expect(normalizeOutput(stdout, fixture)).toMatch(
    /^DESTINATION .*\nlocal {2}failing {2}\d+[mh] ago {2}due now .*\n\nFAIL {2}local: no new snapshot since TIME \(stale\)\n/,
  );
  // The command prints problems only as part of its result, and does not also log them.
  expect(stderr).toBe('');
});

it('watch --once fails if the latest snapshot is damaged', async () => {
  const fixture = await createCliFixture();
  const bytes = await fixture.put(0);
  await writeFile(join(fixture.folderOf('local'), nameHoursAgo(0)), bytes.fill(7, 600, 610));

  const { code, problems } = await runJson(fixture, 'watch', '--once');

  expect(problems).toMatchObject([{ destination: 'local', topic: 'damaged' }]);
  expect(code).toBe(65);
});

it('watch --once fails if the latest snapshot was encrypted with another key', async () => {
  const vault = await startFakeLeader();
  const identity = await generateX25519Identity();
  const fixture = await createCliFixture({ settings: { addr: vault.address, identity } });
  const watchSnapshotFor = async (key: string) => {
    await fixture.configure({ encrypt: await identityToRecipient(key) });
    expect((await fixture.call(['--once'])).code).toBe(0);
    return await runJson(fixture, 'watch', '--once');
  };

  expect(await watchSnapshotFor(identity)).toMatchObject({ code: 0, problems: [] });
  expect(await watchSnapshotFor(await generateX25519Identity())).toMatchObject({
    code: 77,
    problems: [{ destination: 'local', fix: expect.stringContaining('the encryption key has changed') }],
  });
});

describe('init', () => {
  it('prepares Vault for the chosen canary and auth path', async () => {
    const out = await scratchDirectory();
    await runCommand(['init', 'local', 'canary=kv/ops/canary', 'vault_auth_path=hosts', '--out', out]);
    const policy = await readFile(join(out, 'snapshot-policy.hcl'), 'utf8');
    expect(policy).toContain('path "kv/data/ops/canary*"');
    expect(policy).toContain('path "auth/hosts/role/');
    expect(await readFile(join(out, 'create-role.sh'), 'utf8')).toContain('auth=hosts\nkv=kv\n');
  });

  it('writes a working configuration and never replaces one without --force', async () => {
    const out = await scratchDirectory();
    const init = (...extraArgs: readonly string[]) =>
      runCommand(['init', 'local', `path=${join(out, 'snaps')}`, '--out', out, ...extraArgs]);
    const { code, stdout, stderr } = await init();
    expect(code).toBe(0);
    const files = [
      'create-role.sh',
      'snapshot-policy.hcl',
      'snapshot-signing-key',
      'snapshot.env',
      'snapshot.json',
    ];
    expect((await readdir(out)).sort()).toEqual(files);
    for (const file of files) expect(stdout).toContain(join(out, file));
    expect(stderr).toContain(`\n${out}/create-role.sh\n`);

    for (const name of ['snapshot-role-id', 'snapshot-secret-id'])
      await writeFile(join(out, name), SECRET, { mode: 0o600 });
    const config = join(out, 'snapshot.json');
    const checked = await runCommand(['check', '--offline', '--config', config]);
    expect(checked).toMatchObject({ code: 0, stderr: '' });
    expect(checked.stdout).not.toContain('note');

    const key = await readFile(join(out, 'snapshot-signing-key'), 'utf8');
    expect(await init()).toMatchObject({
      code: 5,
      stderr: expect.stringContaining('replace it with --force'),
    });

    const vault = await startFakeLeader({
      'auth/approle/login': ok({ auth: { client_token: SECRET, lease_duration: 0, renewable: false } }),
    });
    expect((await init('--force', `addr=${vault.address}`, `spool_path=${out}/state`)).code).toBe(0);
    expect(await readFile(join(out, 'snapshot-signing-key'), 'utf8')).toBe(key);
    const snapshotResult = await runCommand(['snapshot', '--config', config]);
    expect(snapshotResult).toMatchObject({ code: 0, stdout: expect.stringContaining(join(out, 'snaps')) });
  });

  it('reports that it cannot write to the directory', async () => {
    const { code, stderr } = await runCommand(['init', 'local', '--out', '/dev/null/x']);
    expect(code).toBe(5);
    expect(stderr).toMatch(
      /^vault-snapshotd: \/dev\/null\/x: not a directory \(ENOTDIR\) \(refused\)\nfix: .*--out DIRECTORY\n$/,
    );
  });

  it('reports an invalid signing key', async () => {
    const out = await scratchDirectory();
    const key = join(out, 'snapshot-signing-key');
    await writeFile(key, 'no key');
    const { code, stderr } = await runCommand(['init', 'local', '--out', out]);
    expect(code).toBe(5);
    expect(stderr).toContain(`vault-snapshotd: ${key}: `);
    expect(await readdir(out)).toEqual(['snapshot-signing-key']);
  });

  it('replaces the placeholder if a bucket is given', async () => {
    const out = await scratchDirectory();
    const { code } = await runCommand(['init', 's3', 's3_bucket=acme', 's3_region=eu-west-3', '--out', out]);
    expect(code).toBe(0);
    const written = JSON.parse(await readFile(join(out, 'snapshot.json'), 'utf8'));
    expect(written.aws_storage).toEqual({ s3_bucket: 'acme', s3_region: 'eu-west-3' });
  });

  it('says which file still has placeholders', async () => {
    const out = await scratchDirectory();
    const { stderr } = await runCommand(['init', 's3', '--out', out]);
    expect(stderr).toContain(`# Replace all values in <…> in ${out}/snapshot.json.`);
  });

  it('schedules the verification of stored snapshots', async () => {
    const out = await scratchDirectory();
    await runCommand(['init', 'local', '--out', out]);
    const written = JSON.parse(await readFile(join(out, 'snapshot.json'), 'utf8'));
    expect(written.verify_schedule).toBe('0 3 * * *');
  });

  it('writes YAML with comments if asked to', async () => {
    const out = await scratchDirectory();
    const { code } = await runCommand(['init', 's3', 's3_bucket=acme', '--format', 'yaml', '--out', out]);
    expect(code).toBe(0);
    expect(await readdir(out)).not.toContain('snapshot.json');
    const written = await readFile(join(out, 'snapshot.yaml'), 'utf8');
    expect(written).toContain('  # Bucket name.\n  s3_bucket: "acme"\n');
  });

  it.each([
    ['snapshot.yaml', []],
    ['snapshot.yaml', ['--force']],
    ['snapshot.json', []],
    ['snapshot.json', ['--format', 'yaml', '--force']],
  ])('writes nothing beside an existing %s, with %j', async (name, flags) => {
    const out = await scratchDirectory();
    await writeFile(join(out, name), '{}');
    expect(await runCommand(['init', 'local', '--out', out, ...flags])).toMatchObject({
      code: 5,
      stderr: expect.stringContaining(`${join(out, name)}: already exists`),
    });
    expect(await readdir(out)).toEqual([name]);
    expect(await readFile(join(out, name), 'utf8')).toBe('{}');
  });
});

describe('a JSON and a YAML configuration with the same name', () => {
  /**
   * Writes `snapshot.json` and `snapshot.yaml` to one directory, and returns their path without the
   * extension.
   */
  async function writeBoth(extraJsonSettings: object = {}): Promise<string> {
    const directory = await scratchDirectory();
    const vault = await startFakeLeader();
    const settings = {
      addr: vault.address,
      token: SECRET,
      spool_path: join(directory, 'state'),
      local_storage: { path: join(directory, 'snapshots') },
    };
    const path = join(directory, 'snapshot');
    await writeFile(`${path}.json`, JSON.stringify({ ...settings, ...extraJsonSettings }), { mode: 0o600 });
    await writeFile(`${path}.yaml`, JSON.stringify({ ...settings, retain: 3 }), { mode: 0o600 });
    return path;
  }

  it.each(['json', 'yaml'])('fail the check of the %s file', async (format) => {
    const path = await writeBoth();
    expect(await runCommand(['check', '--offline', '--config', `${path}.${format}`])).toMatchObject({
      code: 78,
      stdout: expect.stringContaining(`${path}.yaml: hidden by ${path}.json`),
    });
  });

  it('cause a warning, but do not prevent snapshots', async () => {
    const { code, stderr } = await runCommand(['--once', '--config', `${await writeBoth()}.json`]);
    expect(code).toBe(0);
    expect(stderr).toMatch(/snapshot\.yaml: hidden by .*config_warning|config_warning.*hidden by/);
    expect(stderr).toContain('Successfully created local snapshot');
  });

  it('are fine if one extends the other', async () => {
    const path = await writeBoth({ base: './snapshot.yaml' });
    expect((await runCommand(['check', '--offline', '--config', `${path}.json`])).code).toBe(0);
  });
});
