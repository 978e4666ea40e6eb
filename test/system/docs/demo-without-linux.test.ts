// Runs the demo without the things that a Mac lacks. The kernel is still Linux, so this only simulates one.

import { execFile } from 'node:child_process';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it } from 'vitest';
import { NOBODY } from '../../support/helpers/child.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { ROOT } from '../../support/repository/root.ts';
import { cacheDirectory } from '../../support/servers/install/cache.ts';
// Importing this module builds the program if the build is out of date.
import '../../support/program/program.ts';

/** The daemons and commands run on this Node, which claims to be on macOS. */
const NODE_WRAPPER = `#!/bin/sh
exec /usr/bin/node --import 'data:text/javascript,Object.defineProperty(process, "platform", { value: "darwin" })' "$@"`;

/** The demo itself keeps its platform, so that it finds OpenBao for Linux. */
const PRELOAD = `process.setgroups([]);
process.setgid(${NOBODY});
process.setuid(${NOBODY});
process.execPath = __dirname + '/node';`;

const SCRIPT = `
ip link set lo up
ip address del 127.0.0.1/8 dev lo
ip address add 127.0.0.1/32 dev lo

export XDG_CACHE_HOME=$PWD TMPDIR=$PWD/a-temporary-directory-whose-path-leaves-no-room-for-a-socket
chmod 755 .
mkdir -m 777 "$TMPDIR"
mkdir project vault-snapshotd bin
mount --bind "$1" project
mount --bind "$2" vault-snapshotd

cp /bin/sh /bin/ls /usr/bin/dirname /usr/bin/id bin/
cp "$3" bin/node
for directory in /run /sys /proc; do mount -t tmpfs none $directory; done
mount --bind bin /usr/bin
PATH=/usr/bin exec /usr/bin/node --require ./preload.cjs project/scripts/demo.ts`;

describe('npm run demo', () => {
  it("works with one loopback address and a long TMPDIR, and without /proc or Linux's tools", async () => {
    const cwd = await scratchDirectory();
    await writeFile(join(cwd, 'node'), NODE_WRAPPER, { mode: 0o755 });
    await writeFile(join(cwd, 'preload.cjs'), PRELOAD);
    const namespaces = ['--mount', '--net', '--pid', '--kill-child'];
    const shell = ['sh', '-ec', SCRIPT, 'sh', ROOT, cacheDirectory(), process.execPath];
    const { stdout } = await promisify(execFile)('unshare', [...namespaces, ...shell], { cwd });
    expect(stdout).toContain('Recovered the password.');
    expect(stdout).toMatch(/all good/i);
  });
});
