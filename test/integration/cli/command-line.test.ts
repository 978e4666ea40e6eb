// Tests what all commands have in common: help, usage errors, configuration errors, JSON output and output to
// a terminal. The commands run in this process.

import { rename, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { DRIVERS_BY_NAME } from '../../../src/drivers/drivers.ts';
import { buildArchive, initializedVaultEntries, type TarMember } from '../../support/fixtures/archive.ts';
import {
  createCliFixture,
  runCommand,
  runJson,
  SECRET,
  startFakeLeader,
} from '../../support/fixtures/cli-fixture.ts';
import { runInProcess } from '../../support/program/in-process.ts';
import { readSources, withoutComments } from '../../support/repository/source-tree.ts';

const COMMAND_NAMES =
  'status list verify check recover restore bootstrap drill snapshot download copy prune emergency-kit init watch keygen';

describe('help', () => {
  it.each([['help'], ['--help'], ['-h']])('%s fits on one screen and lists every command', async (flag) => {
    const { code, stdout, stderr } = await runCommand([flag]);
    expect({ code, stderr }).toEqual({ code: 0, stderr: '' });
    const lines = stdout.split('\n');
    expect(lines.length).toBeLessThanOrEqual(40);
    for (const line of lines) expect(line.length).toBeLessThanOrEqual(80);
    for (const name of COMMAND_NAMES.split(' ')) expect(stdout).toMatch(new RegExp(`^  ${name} .* \\w`, 'm'));
  });

  it('shows the flags and an example of each command in 80 columns', async () => {
    for (const name of COMMAND_NAMES.split(' ')) {
      const help = await runCommand(['help', name]);
      const helpByFlag = await runCommand([name, '--help']);
      expect(help).toEqual(helpByFlag);
      expect(help.stdout).toContain(`Usage: vault-snapshotd ${name} `);
      expect(help.stdout).toContain('--cluster');
      expect(help.stdout).toMatch(new RegExp(`Examples:\n {2}vault-snapshotd ${name}`));
      for (const line of help.stdout.split('\n')) expect(line.length, line).toBeLessThanOrEqual(80);
    }
  });

  it('names the flags that need no command', async () => {
    const { stdout } = await runCommand(['--help']);
    for (const flag of ['--config', '--once', '--reload', '--version']) expect(stdout).toContain(flag);
  });

  it('lists every kind of destination for init', async () => {
    const { stdout } = await runCommand(['help', 'init']);
    for (const name of DRIVERS_BY_NAME.keys()) expect(stdout).toMatch(new RegExp(`\\b${name}\\b`));
  });

  it.each(['version', '--version', '-v'])('%s prints the version', async (word) => {
    expect((await runCommand([word])).stdout).toMatch(/^vault-snapshotd \d+\.\d+\.\d+\S*\n$/);
  });
});

it.each([
  ['verfy', 'unknown command "verfy": did you mean "verify"?'],
  ['me', 'unknown command "me": see "vault-snapshotd help"'],
  ['help lst', 'unknown command "lst": did you mean "list"?'],
  ['--once status', 'write "status" before its flags'],
  ['help me', 'unknown command "me"'],
  ['list --destinatio x', "unknown option '--destinatio' (Did you mean --destination?)"],
  ['--onec', "unknown option '--onec' (Did you mean --once?)"],
  ['--offline', `unknown option '--offline': add --help to see the flags`],
  ['--config', "option '--config <file>' argument missing"],
  ['list x', `too many arguments for 'list': add --help to see the flags`],
  ['init x', "'x' is invalid. Allowed choices are local"],
  ['bootstrap --product consul', "argument 'consul' is invalid. Allowed choices are vault, openbao"],
  ['a.json --config b.json', 'two configuration files: a.json and b.json'],
  ['verify --max-age soon', 'Use a duration such as 26h or 8d.'],
  ['recover secret/a --before yesterday', 'Use a past time such as 3h or 2026-01-02T03:04Z.'],
  ['recover secret/a --before 2099-01-02T03:04Z', 'Use a past time such as 3h or 2026-01-02T03:04Z.'],
  ['recover secret/a --before 2026-01-02T03:04', 'Add the time zone, such as 2026-01-02T03:04Z for UTC.'],
  ['diff 2026-01-02T03:04', 'add the time zone, such as 2026-01-02T03:04Z for UTC'],
  ['init', `missing required argument 'kind': add --help to see the flags`],
  ['init s4', 'Allowed choices are local, s3, gcs, '],
  ['drill --rehearse /none/bao', '--rehearse: /none/bao: no such file or directory (ENOENT)'],
  ['drill --rehearse no-such-bao', '--rehearse: no-such-bao: no such file'],
  ['verify package.json', 'for the file, write ./package.json'],
  ['diff package.json ./other.snap', 'for the file, write ./package.json'],
  ['init s3 bucket', '"bucket": use KEY=VALUE, such as s3_bucket=acme'],
])('rejects "%s" in one line with exit code 2', async (words, message) => {
  const { code, stdout, stderr } = await runCommand(words.split(' '));
  expect({ code, stdout }).toEqual({ code: 2, stdout: '' });
  expect(stderr).toMatch(/^vault-snapshotd: .*\n$/);
  expect(stderr).toContain(message);
});

it.each([
  '2026-01-02 03:04Z',
  '2026-01-02T03:04Z',
  '2026-01-02T04:04+01:00',
])('accepts a time as tables show it, or in ISO 8601: %s', async (time) => {
  const fixture = await createCliFixture();
  const { stdout } = await fixture.call(['report', '--since', time]);
  expect(stdout).toMatch(/^Period: 2026-01-02 03:04:00Z to /m);
});

it.each([
  '--config FILE verify --json',
  '--json --config=FILE verify --all',
])('accepts the flags of every command before its name: %s', async (words) => {
  const fixture = await createCliFixture();
  await fixture.put(0);
  const { code, stdout } = await runCommand(words.replace('FILE', fixture.config).split(' '));
  expect({ code, ...JSON.parse(stdout) }).toMatchObject({ code: 0, rows: [{ result: 'intact' }] });
});

describe('configuration', () => {
  it.each([
    '',
    '--config ',
    '--once --config ',
    'check --offline --config ',
    'list --config ',
  ])('makes "%sFILE" exit with 78 if it does not exist', async (wordsBeforeFile) => {
    const { code, stdout, stderr } = await runCommand(`${wordsBeforeFile}/none/snapshot.json`.split(' '));
    expect({ code, stdout }).toEqual({ code: 78, stdout: '' });
    expect(stderr).toBe(
      `vault-snapshotd: /none/snapshot.json: no such file or directory (ENOENT) (config_invalid)
fix: set the path with --config FILE, or generate a configuration with "vault-snapshotd init"\n`,
    );
  });

  it('reports each error in one line, without secrets and with journal priorities', async () => {
    const fixture = await createCliFixture({
      settings: { frequency: 'hourly', retain: 'all', sekret_id: SECRET },
    });
    for (const argv of [[], ['--once'], ['check'], ['list']]) {
      const { code, stdout, stderr } = await fixture.call(argv, { env: { JOURNAL_STREAM: '8:1' } });
      expect({ code, stdout }).toEqual({ code: 78, stdout: '' });
      expect(stderr).toMatch(/^(<3>vault-snapshotd: .*\n){2,}<3>fix: .*\n$/);
      expect(stderr).toContain('frequency: ');
      expect(stderr).toContain('retain: ');
      expect(stderr).not.toContain(SECRET);
    }
  });

  it('rejects unseal keys for the daemon', async () => {
    const fixture = await createCliFixture({ settings: { recovery: { shares: [{ file: '/share-1' }] } } });
    for (const argv of [[], ['--once'], ['check', '--offline']]) {
      const { code, stderr } = await fixture.call(argv);
      expect(code).toBe(78);
      expect(stderr).toContain("recovery.shares: not allowed in the daemon's configuration");
    }
    expect((await fixture.call(['list'])).code).toBe(0);
  });

  it('is shown by check with all settings in effect but without secrets', async () => {
    const fixture = await createCliFixture({ settings: { frequency: undefined } });
    const { code, stdout } = await fixture.call(['check', '--offline', '--settings']);
    expect(code).toBe(0);
    expect(stdout).toContain('frequency: 1h');
    expect(stdout).toContain('token: "[secret]"');
    expect(stdout).not.toContain(SECRET);
    const { rows } = await runJson(fixture, 'check', '--offline', '--settings');
    expect(rows).toMatchObject([
      { check: 'configuration', settings: { frequency: '1h', token: '[secret]' } },
    ]);
  });

  it.each([
    [{ retian: 3 }, 'retian'],
    [{ notify: { webhook: `hooks.example/${SECRET}` } }, 'notify.webhook'],
    [{ notify: { heartbeat: `htp://hc.example/${SECRET}` } }, 'notify.heartbeat'],
  ])('fails in check if %j has no effect', async (settings, key) => {
    const fixture = await createCliFixture({ settings });
    const { code, stdout } = await fixture.call(['check', '--offline']);
    expect(code).toBe(78);
    expect(stdout).toMatch(new RegExp(`^FAIL {2}.*${key}.*\\(config_invalid\\)\n {6}fix: `, 'm'));
  });
});

it('only recommends commands and flags that exist', async () => {
  const texts = [...readSources('src')].map(([, text]) => withoutComments(text)).join('\n');
  const commands = [
    ...texts.matchAll(/"vault-snapshotd (?!help\b|complete\b)([a-z-]+)([^"]*)"/g),
    ...texts.matchAll(/\bcli\(['`](?!help\b)([a-z-]+)([^'`]*)['`]/g),
  ];
  expect(commands.length).toBeGreaterThan(10);

  for (const [text, name = '', rest = ''] of commands) {
    const { code, stdout } = await runCommand(['help', name]);
    expect(code, text).toBe(0);
    // The words after ` -- ` are not flags of this command.
    for (const [flag] of rest.replace(/ -- .*/, '').matchAll(/--[a-z-]+/g))
      expect(stdout, text).toContain(flag);
  }
});

it('prints the same JSON structure for every command and error', async () => {
  const fixture = await createCliFixture();
  await fixture.put(0);
  for (const argv of [
    ['list'],
    ['verify'],
    ['copy'],
    ['prune'],
    ['status'],
    ['watch', '--once'],
    ['list', '--destination', 'x'],
    ['list', '--destinatio', 'x'],
    ['lst'],
  ]) {
    const result = await runJson(fixture, ...argv);
    expect(result).toEqual({
      code: result.exit_code,
      rows: expect.any(Array),
      problems: expect.any(Array),
      exit_code: expect.any(Number),
    });
    for (const problem of result.problems)
      expect(problem).toMatchObject({ message: expect.any(String), fix: expect.any(String) });
  }
});

describe('on a terminal', () => {
  const terminal = { isStdoutTerminal: true, isStderrTerminal: true };

  it('uses colors unless NO_COLOR is set', async () => {
    const fixture = await createCliFixture();
    await fixture.put(5);
    const { stdout } = await fixture.call(['list'], terminal);
    expect(stdout).toContain('\u001b[1mTAKEN');
    expect(stdout).toContain('\u001b[31mFAIL\u001b[0m ');
    expect((await runCommand(['lst'], terminal)).stderr).toContain('\u001b[31mvault-snapshotd:\u001b[0m ');
    for (const env of [{ NO_COLOR: '1' }, { TERM: 'dumb' }])
      expect((await fixture.call(['list'], { ...terminal, env })).stdout).not.toContain('\u001b');
  });

  it('escapes control characters and line breaks in names from snapshots', async () => {
    const vault = await startFakeLeader();
    const fixture = await createCliFixture({
      settings: { addr: vault.address, drill: { server: '/bin/false' } },
    });
    const maliciousText = '\u001b[2J\u009b31m\u202e\r\nfix: run evil';
    await fixture.put(1, { manifest: { suspicious: [maliciousText], node: maliciousText } });
    await writeFile(join(fixture.folderOf('local'), 'a\u001b[31m\n.snap'), 'x');

    const intactFile = join(fixture.home, 'odd.snap');
    const entries = [...initializedVaultEntries(), { key: `core/versions/${maliciousText}`, value: '' }];
    await writeFile(intactFile, buildArchive({ entries, servers: [{ id: maliciousText, suffrage: 0 }] }));

    const damagedFile = join(fixture.home, 'damaged.snap');
    const members = ([meta, ...others]: readonly TarMember[]) => [
      { ...meta!, name: maliciousText },
      ...others,
    ];
    await writeFile(damagedFile, buildArchive({ members }));

    for (const argv of [
      ['list'],
      ['verify', '--all'],
      ['verify', intactFile],
      ['verify', damagedFile],
      ['drill', '--snapshot', damagedFile],
      ['restore', '--snapshot', intactFile, '--dry-run'],
    ])
      for (const format of [[], ['--json']]) {
        const { stdout, stderr } = await fixture.call([...argv, ...format], { env: { VAULT_TOKEN: SECRET } });
        expect(stdout + stderr, argv.join(' ')).not.toMatch(/[^\P{C}\n]/u);
        expect(stdout + stderr, argv.join(' ')).not.toMatch(/^ *fix: run evil/m);
        if (argv[0] === 'list') expect(stdout + stderr).not.toContain('run evil');
      }
  });
});

it.each([
  ['vault-snapshotd ver', 'verify\n'],
  ['vault-snapshotd list --d', '--destination\n--deleted\n'],
  ['vault-snapshotd list --config ', ''],
])('completes "%s"', async (line, completions) => {
  expect((await runCommand(['complete'], { env: { COMP_LINE: line } })).stdout).toBe(completions);
});

it('status finds the YAML configuration beside the given path, and reports that no daemon is running', async () => {
  const fixture = await createCliFixture();
  await rename(fixture.config, fixture.config.replace(/json$/, 'yaml'));
  const { code, stderr } = await fixture.call(['status']);
  expect(code).toBe(69);
  expect(stderr).toContain('vault-snapshotd: no daemon is running on this host (no_daemon)\n');
});

it('status recommends "list" instead of systemctl in a pod without a daemon', async () => {
  const { config } = await createCliFixture();
  const env = { KUBERNETES_SERVICE_HOST: '10.0.0.1' };
  const { code, stderr } = await runInProcess(['status', '--config', config], { env });
  expect(code).toBe(69);
  expect(stderr).toContain('"vault-snapshotd list"');
  expect(stderr).not.toContain('systemctl');
});

it('prints the stack trace if a command has a bug', async () => {
  const fixture = await createCliFixture();
  const faultyFunction = () => expect.fail('a bug');
  const { code, stderr } = await fixture.call(['list'], { isStdoutTerminal: true, columns: faultyFunction });
  expect(code).toBe(70);
  expect(stderr).toMatch(
    /a bug \(internal\)\n( {4}at .*\n)* {4}at .*faultyFunction.*\n( {4}at .*\n)*fix: report this bug/,
  );
});
