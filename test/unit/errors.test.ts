import { describe, expect, it } from 'vitest';
import { FaultSchema, tryParse } from '../../src/base/schema.ts';
import {
  advise,
  cli,
  ERROR_CODES,
  type ErrorCode,
  formatMessage,
  partsOf,
  SnapshotError,
  toSnapshotError,
} from '../../src/errors.ts';
import { RecordingLog } from '../support/fakes/recording-log.ts';

describe('ERROR_CODES', () => {
  it.each(Object.entries(ERROR_CODES))('has a fix and a valid exit code for %s', (_code, {
    advice,
    exitCode,
  }) => {
    expect(String(advice)).toMatch(/^\S.*[^.]$/);
    // Alerts show the fix, and a path such as docs/config.md would not be a link there.
    expect(String(advice)).not.toContain('docs/');
    expect(exitCode).toBeGreaterThan(0);
    expect(exitCode).toBeLessThan(256);
  });

  it.each<readonly [ErrorCode, number]>([
    ['failed', 1],
    ['usage', 2],
    ['snapshot_missing', 3],
    ['archive_corrupt', 65],
    ['config_invalid', 78],
    ['stopped', 143],
  ])('never changes the exit code of %s: %i', (code, exitCode) => {
    expect(new SnapshotError(code, 'x').exitCode).toBe(exitCode);
  });
});

describe('toSnapshotError', () => {
  it.each([
    { what: 'invalid JSON', bug: () => JSON.parse('{"a": hunter2}') },
    { what: 'an invalid argument', bug: () => Buffer.alloc(JSON.parse('"hunter2"')) },
    { what: 'a URL', bug: () => expect.fail('cannot open https://ada:hunter2@example.com') },
    { what: 'a token', bug: () => expect.fail('got\n    at hvs.hunter2hunter2hunter2hunter2') },
  ])('keeps the stack trace of a bug, but not the secret in $what', async ({ bug }) => {
    const error = await Promise.resolve().then(bug).catch(toSnapshotError);
    const log = new RecordingLog();
    log.error({ event: 'job_failed', err: error }, 'bug');
    expect(log.lines[0]?.fields).toMatchObject({
      code: 'internal',
      stack: expect.arrayContaining([expect.stringContaining('errors.test.ts')]),
    });
    expect(JSON.stringify([error, log.lines])).not.toContain('hunter2');
  });

  const sealedError = new SnapshotError('vault_sealed', 'vault: sealed', { advice: 'look' });
  it.each([
    { thrown: sealedError, code: 'vault_sealed', message: 'vault: sealed' },
    {
      thrown: new TypeError('x is not a function'),
      code: 'internal',
      message: 'TypeError: x is not a function',
    },
    { thrown: 'a text', code: 'internal', message: 'a text' },
    { thrown: undefined, code: 'internal', message: 'undefined' },
  ])('converts it to $code: $message', ({ thrown, code, message }) => {
    expect(toSnapshotError(thrown)).toMatchObject({ code, message });
  });
});

describe('the subject of an error', () => {
  const error = new SnapshotError('storage_failed', 'disk is broken', { subject: 'nas' });

  it('stands before the fact in the message', () => {
    expect(error).toMatchObject({ subject: 'nas', fact: 'disk is broken', message: 'nas: disk is broken' });
  });

  it('stays when the fact or the advice changes', () => {
    expect(error.reworded({ fact: 'disk is full' }).message).toBe('nas: disk is full');
    expect(error.reworded({ advice: 'replace it' }).subject).toBe('nas');
  });

  it('is named only once', () => {
    expect(error.about('nas').message).toBe('nas: disk is broken');
    expect(error.about('copy').message).toBe('copy: nas: disk is broken');
  });
});

describe('the parts of an error', () => {
  const advice = advise`free ${2} GB,
    then run ${cli('prune')}`;
  const error = new SnapshotError('storage_failed', 'full', { subject: 'nas', path: 'a.snap', advice });

  it('leave out what the reader already knows', () => {
    expect(error.message).toBe('nas: a.snap: full');
    expect(formatMessage(error, 'nas')).toBe('a.snap: full');
    expect(formatMessage(error, 'nas', 'a.snap')).toBe('full');
  });

  it('become plain text, with quotes around a command', () => {
    expect(error.advice).toBe('free 2 GB, then run "vault-snapshotd prune"');
  });

  it('reach another process', () => {
    const received = SnapshotError.from(tryParse(FaultSchema, JSON.parse(JSON.stringify(error)))!);
    expect(received.parts).toEqual({ subject: 'nas', path: 'a.snap', fact: 'full', advice });
  });

  it('are read as version 2.3 has saved them', () => {
    const parts = { ...error.parts, advice: ['free 2 GB, then run ', { command: 'prune' }] };
    const saved = { code: error.code, message: error.message, advice: error.advice, parts };
    expect(SnapshotError.from(tryParse(FaultSchema, saved)!).parts).toEqual(error.parts);
  });

  it('are saved so that version 2.3 can read them', () => {
    expect(error.toJSON().parts?.advice).toBe('free 2 GB, then run "vault-snapshotd prune"');
  });

  it('are the sentences of a failure that was saved without parts', () => {
    const saved = tryParse(FaultSchema, { code: 'storage_failed', message: 'nas: full', advice: 'look' })!;
    expect(partsOf(saved)).toEqual({ fact: 'nas: full', advice: 'look' });
  });
});
