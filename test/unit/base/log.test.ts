import { describe, expect, it } from 'vitest';
import { type LogFields, ProcessLog } from '../../../src/base/log.ts';
import { Secret } from '../../../src/base/secret.ts';
import { SnapshotError } from '../../../src/errors.ts';

type Level = 'debug' | 'info' | 'warn' | 'error';

interface LogSettings {
  readonly level?: Level;
  readonly format?: 'text' | 'json';
  readonly isJournal?: boolean;
}

/** Logs one message, and returns what the log writes to stderr. `isJournal` simulates systemd's journal. */
function formatLine(
  { level: minimumLevel = 'debug', format = 'text', isJournal }: LogSettings,
  fields: LogFields,
  message: string,
  level: Level = 'info',
): string {
  const lines: string[] = [];
  const env = isJournal ? { JOURNAL_STREAM: '8:1' } : {};
  const host = { env, isStderrTerminal: false, err: (text: string) => void lines.push(text) };
  new ProcessLog({ level: minimumLevel, format }, host).root[level](fields, message);
  return lines.join('');
}

const TIMESTAMP = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z /;

describe('a text line', () => {
  it('contains the time, the level, the unchanged message and the fields', () => {
    const line = formatLine(
      {},
      { event: 'standby', reason: 'another node is the leader' },
      'Not running on leader node, skipping.',
    );
    expect(line).toMatch(TIMESTAMP);
    expect(line.replace(TIMESTAMP, '')).toBe(
      'info  Not running on leader node, skipping. event=standby reason="another node is the leader"\n',
    );
  });

  it.each(['a\nb', 'a\r\nb', 'a\rb', 'a\u2028b'])('stays on one line: %j', (text) => {
    expect(formatLine({ isJournal: true }, { event: 'e', reason: text }, text)).toMatch(
      /^<6>a \| b event=e reason=".*"\n$/,
    );
  });

  it('contains no control characters', () => {
    const line = formatLine(
      { isJournal: true },
      { event: 'e', error: '\u001b[2Jx\u0007', name: 'x' },
      'gone\u001b[2J',
    );
    expect(line.trimEnd()).not.toMatch(/\p{Cc}/u);
  });
});

describe('a json line', () => {
  it('is an object with level, time, event, fields and message', () => {
    const line = formatLine(
      { format: 'json' },
      { event: 'snapshot_delivered', bytes: 3, text: 'a\nb' },
      'a\nb',
      'warn',
    );
    expect(line.split('\n')).toHaveLength(2);
    expect(JSON.parse(line)).toEqual({
      level: 'warn',
      time: expect.stringMatching(TIMESTAMP.source.replace(' ', '$')),
      event: 'snapshot_delivered',
      bytes: 3,
      text: 'a\nb',
      message: 'a\nb',
    });
  });
});

describe('under journald', () => {
  it.each([
    { level: 'debug', priority: '<7>' },
    { level: 'info', priority: '<6>' },
    { level: 'warn', priority: '<4>' },
    { level: 'error', priority: '<3>' },
  ] as const)('begins each line with its priority, in both formats: $level', ({ level, priority }) => {
    expect(formatLine({ isJournal: true }, { event: 'e' }, 'm', level)).toBe(`${priority}m event=e\n`);
    expect(formatLine({ isJournal: true, format: 'json' }, { event: 'e' }, 'm', level)).toMatch(
      new RegExp(`^${priority}\\{"level":"${level}",`),
    );
  });
});

describe('secrets', () => {
  it.each([
    'text',
    'json',
  ] as const)('are logged as [secret], at any depth and in fields with their names: %s', (format) => {
    const fields = {
      event: 'e',
      held: new Secret('s3cr3t'),
      nested: { deep: [new Secret('s3cr3t')] },
      token: 's3cr3t',
      login: { secret_id: 's3cr3t', password: 's3cr3t' },
      cause: Object.assign(new Error('failed'), { token: new Secret('s3cr3t') }),
    };
    const line = formatLine({ format }, fields, 'm');
    expect(line).not.toContain('s3cr3t');
    expect(line.split('[secret]').length - 1).toBeGreaterThanOrEqual(5);
  });
});

describe('an error', () => {
  const request = { headers: { authorization: 's3cr3t' } };
  const cause = Object.assign(new Error('s3cr3t'), { request });
  const errorFields = { code: 'vault_sealed', message: 'sealed', advice: 'unseal' } as const;

  it.each([
    { kind: 'our own error', err: new SnapshotError('vault_sealed', 'sealed', { advice: 'unseal', cause }) },
    { kind: 'plain data', err: { ...errorFields, cause, request } },
  ])('becomes code, error and advice, and nothing else: $kind', ({ err }) => {
    expect(formatLine({ isJournal: true }, { event: 'e', err, delay_ms: 5 }, 'm')).toBe(
      '<6>m event=e code=vault_sealed error=sealed advice=unseal delay_ms=5\n',
    );
  });

  it('is logged as a bug if it comes from a library, without its request and its cause', () => {
    const err = Object.assign(new Error('failed', { cause }), { request }) as unknown as SnapshotError;
    const line = formatLine({ format: 'json' }, { event: 'e', err }, 'm');
    expect(JSON.parse(line)).toMatchObject({
      code: 'internal',
      error: 'Error: failed',
      stack: expect.any(Array),
    });
    expect(line).not.toContain('s3cr3t');
  });
});

describe('the log of a cluster', () => {
  function openLog() {
    const lines: string[] = [];
    const host = {
      env: { JOURNAL_STREAM: '8:1' },
      isStderrTerminal: false,
      err: (text: string) => void lines.push(text),
    };
    return { lines, processLog: new ProcessLog({ level: 'info', format: 'text' }, host) };
  }

  it('adds the cluster if it has a name, and the destination after the event', () => {
    const { lines, processLog } = openLog();
    for (const cluster of ['shop', ''])
      processLog.forCluster(cluster).child({ destination: 'aws' }).info({ event: 'e', size: 1 }, 'm');
    expect(lines).toEqual([
      '<6>m cluster=shop event=e destination=aws size=1\n',
      '<6>m event=e destination=aws size=1\n',
    ]);
  });

  it('uses the new level and format after a reload', () => {
    const { lines, processLog } = openLog();
    const log = processLog.forCluster('shop');
    log.debug({ event: 'before' }, 'm');
    processLog.configure({ level: 'debug', format: 'json' });
    log.debug({ event: 'after' }, 'm');
    expect(lines).toEqual([expect.stringContaining('"cluster":"shop","event":"after"')]);
  });
});
