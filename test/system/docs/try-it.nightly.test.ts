// Debian 11 has Python 3.9, like RHEL 9, and an even older pip.

import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it } from 'vitest';
import { HOUR_MS } from '../../../src/base/units.ts';
import { downloadEnv } from '../../support/environment.ts';
import { ROOT } from '../../support/repository/root.ts';

/** The cache is empty, so that pip has to install every server. */
const COMMANDS = `export XDG_CACHE_HOME="$PWD/../cache" NO_COLOR=1
node --version
python3 --version
npm run demo
npm test`;

describe('the two commands of "Try it" in the README', { timeout: HOUR_MS }, () => {
  it('work for an ordinary user on Debian 11 with Node 20, in a clone of the last commit', async () => {
    const { stdout } = await promisify(execFile)(
      join(ROOT, 'scripts/plain-machine.sh'),
      ['user', 'sh', '-ec', COMMANDS],
      { env: { ...downloadEnv(), DEBIAN_RELEASE: 'bullseye' }, maxBuffer: Infinity },
    );
    expect(stdout).toMatch(/^v20\.\S+\nPython 3\.9\./);
    expect(stdout).toContain('Recovered the password.');
    expect(stdout).toMatch(/^[1-9]\d* passed, 0 failed$/m);
  });
});
