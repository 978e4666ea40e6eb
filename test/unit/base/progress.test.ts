import { describe, expect, it } from 'vitest';
import { Progress } from '../../../src/base/progress.ts';
import { FakeClock } from '../../support/fakes/fake-clock.ts';
import { FakeHost } from '../../support/fakes/fake-host.ts';

const CLEAR = '\r\u001b[K';

function setUp(isStderrTerminal: boolean, columns = 100) {
  const clock = new FakeClock();
  const host = new FakeHost({ isStderrTerminal, columns: () => columns });
  return { clock, host, progress: new Progress(host, clock) };
}

describe('without a terminal', () => {
  it('prints nothing for a step of nine seconds', async () => {
    const { clock, host, progress } = setUp(false);
    await progress.track('reading', () => clock.advance(9_000));
    clock.finish(60_000);
    expect(host.stderr).toBe('');
  });

  it('prints the duration until the first byte, then the time left, then the duration again', async () => {
    const { clock, host, progress } = setUp(false);
    await progress.track('reading', async (onProgress) => {
      await clock.advance(10_000);
      for (const bytes of [0, 1e9]) onProgress(bytes, 5e9);
      await clock.advance(10_000);
      onProgress(5e9, 5e9);
      await clock.advance(10_000);
    });
    expect(host.stderr).toBe(
      '10 s so far: reading\n20% of 5.00 GB, 40 s left: reading\n30 s so far: reading\n',
    );
  });

  it('measures the speed anew after a retry', async () => {
    const { clock, host, progress } = setUp(false);
    await progress.track('storing', async (onProgress) => {
      for (const bytes of [0, 900]) onProgress(bytes, 1000);
      await clock.advance(5_000);
      for (const bytes of [0, 500]) onProgress(bytes, 1000);
      await clock.advance(5_000);
    });
    expect(host.stderr).toBe('50% of 1.00 kB, 5 s left: storing\n');
  });

  it('shows one step at a time, and a background step last', async () => {
    const { clock, progress } = setUp(false);
    const lines: string[] = [];
    progress.printLinesWith((line) => lines.push(line));
    const background = progress.start('searching', 'background');
    const steps = [progress.start('receiving'), progress.start('storing'), background];
    for (const [index, step] of steps.entries()) {
      await clock.advance(10_000, steps.length - index);
      step.end();
    }
    expect(lines).toEqual(['10 s so far: receiving', '20 s so far: storing', '30 s so far: searching']);
  });
});

describe('in a terminal', () => {
  it('rewrites one line that fits, and removes it if the step fails', async () => {
    const { clock, host, progress } = setUp(true, 17);
    const failing = progress.track('reading', async () => {
      await clock.advance(2_000);
      throw new Error('failed');
    });
    await expect(failing).rejects.toThrow('failed');
    expect(host.stderr).toBe(`1 s so far: read${CLEAR}2 s so far: read${CLEAR}`);
  });

  it('does not overwrite a prompt', async () => {
    const { clock, host, progress } = setUp(true);
    await progress.track('reading', async () => {
      await progress.hideDuring(() => clock.advance(5_000));
      await clock.advance(1_000);
    });
    expect(host.stderr).toBe(`6 s so far: reading${CLEAR}`);
  });
});
