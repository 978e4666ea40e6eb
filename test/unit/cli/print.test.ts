import { describe, expect, it } from 'vitest';
import { guideLink } from '../../../src/base/guide.ts';
import { printError, printNotice, printQuestion, printResult } from '../../../src/cli/render/print.ts';
import type { Result, Row } from '../../../src/cli/result.ts';
import {
  type Advice,
  advise,
  bareCommand,
  cli,
  policyRule,
  quotedCommand,
  SnapshotError,
} from '../../../src/errors.ts';
import { FakeClock } from '../../support/fakes/fake-clock.ts';
import { FakeHost } from '../../support/fakes/fake-host.ts';
import { readSources, withoutComments } from '../../support/repository/source-tree.ts';

const PIPE = 0;

function createHost(columns: number): FakeHost {
  return new FakeHost({
    env: { NO_COLOR: '1' },
    clock: new FakeClock('2026-12-23T20:30:14.000Z'),
    isStdoutTerminal: columns !== PIPE,
    isStderrTerminal: columns !== PIPE,
    columns: () => columns,
  });
}

function print(result: Partial<Result>, columns: number): readonly string[] {
  const host = createHost(columns);
  printResult({ rows: [], problems: [], ...result }, false, host);
  return host.stdout.trimEnd().split('\n');
}

function printFix(fix: Advice, columns = 40): readonly string[] {
  return print({ problems: [{ message: 'broken', fix }] }, columns).slice(1);
}

describe('text', () => {
  it('wraps at words with a hanging indent, and never inside a word', () => {
    const message =
      'cannot reach https://vault.internal.example.com:8200/v1/sys/health in time, so it has failed';
    expect(print({ problems: [{ code: 'failed', message, fix: 'wait' }] }, 40)).toEqual([
      'FAIL  cannot reach',
      '  https://vault.internal.example.com:8200/v1/sys/health',
      '      in time, so it has failed (failed)',
      '      fix: wait',
    ]);
  });

  it('keeps a date and its time together', () => {
    expect(print({ summary: ['no snapshot since 2026-12-23 20:30:00Z'] }, 32)).toEqual([
      'no snapshot since',
      '  2026-12-23 20:30:00Z',
    ]);
  });

  it('stays on one line in a pipe, with its quotes', () => {
    const fix = advise`${'wait, '.repeat(30)}then run ${cli('list')}.`;
    expect(printFix(fix, PIPE)).toEqual([
      `      fix: ${'wait, '.repeat(30)}then run "vault-snapshotd list".`,
    ]);
  });

  it('wraps on stderr if only stderr is a terminal', () => {
    const host = new FakeHost({ env: { NO_COLOR: '1' }, isStderrTerminal: true, columns: () => 30 });
    const text = 'the server has not responded within a minute';
    printResult({ summary: [text], rows: [], problems: [] }, false, host);
    printNotice(text, host);
    printError(
      new SnapshotError('failed', text, { advice: advise`run ${quotedCommand('vault status')}` }),
      host,
    );
    printQuestion('\nAll data will be replaced. Continue? [y/N] ', host);
    expect(host.stdout).toBe(`${text}\n`);
    expect(host.stderr.split('\n')).toEqual([
      'the server has not responded',
      '  within a minute',
      'vault-snapshotd: the server',
      '  has not responded within a',
      '  minute (failed)',
      'fix: run',
      '       vault status',
      '',
      'All data will be replaced.',
      '  Continue? [y/N] ',
    ]);
  });
});

describe('a command in a fix', () => {
  const RECOVER = String.raw`vault-snapshotd recover 'a "b". C, then  it'\''s' --before 2026-12-23T20:30:00.000Z`;

  it.each([
    [advise`run ${cli('list')}. Then wait`, ['fix: run', 'vault-snapshotd list', 'Then wait']],
    [advise`run ${quotedCommand(RECOVER)}, then wait`, ['fix: run', RECOVER, 'then wait']],
    [advise`to go back, run: ${bareCommand(RECOVER)}`, ['fix: to go back, run:', RECOVER]],
    [advise`${quotedCommand('bao auth list')} shows them`, ['fix: "bao auth list" shows them']],
    [advise`after that, run ${cli('list')} there`, ['fix: after that, run', '"vault-snapshotd list" there']],
    [advise`run ${quotedCommand('ls "a"')} there`, ['fix: run', 'ls "a"', 'there']],
    [
      advise`run ${cli('verify --all --sign')} there`,
      ['fix: run', 'vault-snapshotd verify --all --sign', 'there'],
    ],
    [
      advise`add: ${policyRule('path "sys/mounts" { capabilities = ["read"] }')}. Then wait`,
      ['fix: add:', 'path "sys/mounts" { capabilities = ["read"] }', 'Then wait'],
    ],
    [
      advise`see ${guideLink('docs/recover.md')}`,
      ['fix: see', '/usr/share/doc/vault-snapshotd/docs/recover.md'],
    ],
    ['set "vault_auth_path"', ['fix: set "vault_auth_path"']],
  ])('is laid out in %s', (fix, expected) => {
    expect(printFix(fix).map((line) => line.trim())).toEqual(expected);
  });

  it.each([
    [['list', '--config', 'my file']],
    [['--config=my file', 'list']],
  ])('keeps the configuration of %j', (argv) => {
    const host = new FakeHost({ argv, env: { NO_COLOR: '1' }, isStdoutTerminal: true, columns: () => 80 });
    const fix = advise`run ${cli('copy')}. Or run ${cli('keygen')}`;
    printResult({ rows: [], problems: [{ message: 'broken', fix }] }, false, host);
    expect(host.stdout).toContain("  vault-snapshotd --config 'my file' copy\n");
    expect(host.stdout).toContain('  vault-snapshotd keygen\n');
  });

  it('gets no second --config', () => {
    const argv = ['list', '--config=a.json'];
    const host = new FakeHost({ argv, env: { NO_COLOR: '1' }, isStdoutTerminal: true, columns: () => 80 });
    printResult(
      { rows: [], problems: [{ message: 'broken', fix: cli('list --config=a.json') }] },
      false,
      host,
    );
    expect(host.stdout).toContain('  vault-snapshotd list --config=a.json\n');
  });

  it('is not found in a string, which can come from a server', () => {
    const text = 'run "sudo rm -r /"';
    expect(print({ problems: [{ message: text, fix: advise`${text} or ${cli('list')}` }] }, 80)).toEqual([
      'note  run "sudo rm -r /"',
      '      fix: run "sudo rm -r /" or',
      '             vault-snapshotd list',
    ]);
  });

  it('is a part of its own in JSON, next to the plain string', () => {
    const host = createHost(PIPE);
    printResult({ rows: [], problems: [{ message: 'broken', fix: advise`run ${cli('list')}` }] }, true, host);
    expect(JSON.parse(host.stdout).problems).toEqual([
      {
        message: 'broken',
        fix: 'run "vault-snapshotd list"',
        fix_parts: [
          { type: 'text', text: 'run ' },
          { type: 'command', text: 'vault-snapshotd list' },
        ],
      },
    ]);
  });

  it('comes from the parts that a daemon has sent, and is only words if it has sent none', () => {
    const old = { message: 'broken', fix: 'run "vault status"' };
    const fix_parts = [
      { type: 'text', text: 'run ' },
      { type: 'command', text: 'vault status' },
    ] as const;
    expect(print({ problems: [{ ...old, fix_parts, guide: 'https://a.test/b#c' }, old] }, 80)).toEqual([
      'note  broken',
      '      fix: run',
      '             vault status',
      '      guide: https://a.test/b#c',
      '',
      'note  broken',
      '      fix: run "vault status"',
    ]);
  });

  it('is never written into a plain string of the source code, and neither is the path of a guide', () => {
    const plain =
      /\b[Rr]un:? "(?:vault|bao|sudo|systemctl|aws|az|gcloud|restic|rustic)\b[^"]* [^"]+"|(?<!(?:guideLink|linkTo)\(['`])\bdocs\/[\w-]+\.\w+/;
    const files = [...readSources('src')].filter(([, text]) => plain.test(withoutComments(text)));
    // These write the comment in a configuration file, and the last line of a long alert.
    expect(files.map(([path]) => path).sort()).toEqual([
      'src/configuration/example.ts',
      'src/monitoring/alerts/message.ts',
    ]);
  });
});

describe('after sudo', () => {
  const SUDO = { SUDO_COMMAND: '/usr/bin/vault-snapshotd status' };
  const LIST = 'vault-snapshotd list';

  it.each([
    [LIST, SUDO, 'sudo '],
    ['vault-snapshotd init s3', SUDO, 'sudo '],
    [LIST, { ...SUDO, VAULT_TOKEN: 'a', AWS_PROFILE: 'b' }, 'sudo --preserve-env=AWS_PROFILE,VAULT_TOKEN '],
    ['systemctl reload vault-snapshotd', { ...SUDO, VAULT_TOKEN: 'a' }, 'sudo '],
    ['chmod o-rwx a', SUDO, 'sudo '],
    ["sh -c 'install -T a b && mv -f b a'", SUDO, 'sudo '],
    ['setfacl -m u:a:x b', SUDO, 'sudo '],
    ["sh -c 'for file in a; do aws s3api restore-object; done'", SUDO, ''],
    ['vault login', SUDO, ''],
    ['vault-snapshotd keygen', SUDO, ''],
    [LIST, {}, ''],
    [LIST, { SUDO_COMMAND: '/bin/bash' }, ''],
    [LIST, { ...SUDO, KUBERNETES_SERVICE_HOST: '10.0.0.1' }, ''],
    [LIST, { ...SUDO, JOURNAL_STREAM: '8:1' }, ''],
  ])('prints "%s" in %j with the prefix "%s", except in JSON', (command, env, prefix) => {
    const fix = quotedCommand(command);
    const result = { summary: [fix], rows: [{ to_do: fix }], problems: [{ message: 'broken', fix }] };
    const host = Object.assign(new FakeHost({ env }), { isRoot: true });
    printResult(result, false, host);
    printNotice(fix, host);
    printError(new SnapshotError('failed', 'broken', { advice: fix }), host);
    expect(`${host.stdout}${host.stderr}`.match(/".*"/g)).toEqual(Array(5).fill(`"${prefix}${command}"`));

    const script = Object.assign(new FakeHost({ env }), { isRoot: true });
    printResult(result, true, script);
    expect(script.stdout).not.toContain('sudo');
  });
});

describe('a table', () => {
  it.each([
    ['taken', '2026-12-23T20:30:00.000Z', '2026-12-23 20:30Z'],
    ['kept_until', '2027-03-23T20:20:00.000Z', '2027-03-23 20:20Z'],
    ['latest', '2026-12-23T20:30:00.000Z', '14s ago'],
    ['latest', '2026-12-23T19:15:00.000Z', '75m ago'],
    ['latest', '2026-12-19T08:00:00.000Z', '4d ago'],
    ['next', '2026-12-23T20:30:00.000Z', 'due now'],
    ['next', '2026-12-23T20:30:14.200Z', 'in 1s'],
    ['next', '2026-12-23T20:30:25.000Z', 'in 11s'],
    ['next', '2026-12-23T20:31:20.000Z', 'in 1m'],
    ['next', '2026-12-23T23:29:00.000Z', 'in 3h'],
    ['next', '2027-03-23T20:20:00.000Z', 'in 90d'],
  ])('shows %s %s as "%s"', (field, time, expected) => {
    expect(print({ rows: [{ [field]: time }] }, PIPE)[1]).toBe(expected);
  });

  const name = 'raft_snapshot-1797964039635417281.snap';
  const snapshot: Row = {
    taken: '2026-12-23T04:00:00.000Z',
    name,
    state: 'verified',
    at: ['local', 'aws'],
    size: 72_400,
  };
  const extraColumns = ['size', 'at'];

  it.each([
    [70, 'TAKEN NAME STATE'],
    [80, 'TAKEN NAME STATE SIZE'],
    [88, 'TAKEN NAME STATE AT SIZE'],
    [PIPE, 'TAKEN NAME STATE AT SIZE'],
  ])('adds the extra columns that fit a width of %i, and says nothing about the others', (width, header) => {
    const lines = print({ rows: [snapshot, snapshot], extraColumns }, width);
    expect(lines[0]?.replaceAll(/ +/g, ' ')).toBe(header);
    expect(lines).toHaveLength(3);
  });

  it('has all fields in JSON, and nothing about the columns', () => {
    const host = createHost(80);
    printResult({ rows: [snapshot], extraColumns, problems: [] }, true, host);
    expect(JSON.parse(host.stdout)).toEqual({ rows: [snapshot], problems: [], exit_code: 0 });
  });

  it('gives a long path its own line', () => {
    const paths = ['secret/db', 'secret/platform/payments/database'];
    expect(print({ rows: paths.map((path) => ({ path, result: 'recoverable' })) }, 40)).toEqual([
      'PATH       RESULT',
      'secret/db  recoverable',
      'secret/platform/payments/database',
      '           recoverable',
    ]);
  });

  const damaged: Row = { ...snapshot, state: ['verified at local', 'damaged at aws'] };

  it('gives each cluster its own table if there is no room for its name', () => {
    const rows = [
      { cluster: 'payments', ...damaged },
      { cluster: 'shop', ...snapshot },
    ];
    expect(print({ rows, extraColumns }, 80)).toEqual([
      'payments:',
      'TAKEN              NAME                                    STATE',
      `2026-12-23 04:00Z  ${name}  verified at local`,
      '                                                           damaged at aws',
      '',
      'shop:',
      'TAKEN              NAME                                    STATE     SIZE',
      `2026-12-23 04:00Z  ${name}  verified  72.4 kB`,
    ]);
  });

  it('fits every width, and loses no value of a fixed column', () => {
    for (let columns = 40; columns <= 160; columns++) {
      const lines = print({ rows: [snapshot, damaged], extraColumns }, columns);
      expect(lines.filter(({ length }) => length > columns)).toEqual([]);
      for (const value of ['2026-12-23 04:00Z', name, 'verified at local', 'damaged at aws'])
        expect(lines.join('\n')).toContain(value);
    }
  });

  it('becomes a list if its only row is too wide', () => {
    expect(print({ rows: [{ name: 'a'.repeat(30), at: 'local', size: 7 }] }, 40)).toEqual([
      `name  ${'a'.repeat(30)}`,
      'at    local',
      'size  7 B',
    ]);
  });

  it('wraps sentences inside the last column', () => {
    const steps = [
      'let services log in again, because their tokens are gone',
      advise`to undo: ${bareCommand('vault-snapshotd restore')}`,
    ];
    expect(print({ rows: steps.map((to_do, index) => ({ step: index + 1, to_do })) }, 40)).toEqual([
      'STEP  TO DO',
      '1     let services log in again, because',
      '      their tokens are gone',
      '2     to undo:',
      '        vault-snapshotd restore',
    ]);
  });

  it('aligns characters that take two columns', () => {
    const rows = ['秘密/db', 'team/db'].map((path) => ({ path, change: 'added' }));
    expect(print({ rows }, 80)).toEqual(['PATH     CHANGE', '秘密/db  added', 'team/db  added']);
  });
});
