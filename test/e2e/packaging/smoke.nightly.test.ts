// Runs the smoke tests with the built program on the other supported versions of Node.

import { mkdtemp, rm, symlink } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll } from 'vitest';
import { NODE_VERSIONS, nodeBinary } from '../../support/servers/install/node-versions.ts';
// Importing this module builds the program if the build is out of date.
import '../../support/program/program.ts';
import { describeProgram } from '../../support/program/smoke-tests.ts';
import { ROOT } from '../../support/repository/root.ts';

let linksDirectory: string;

beforeAll(async () => {
  // The first run downloads the Node binaries.
  await Promise.all(NODE_VERSIONS.map(nodeBinary));
  linksDirectory = await mkdtemp(join(tmpdir(), 'nodes-'));
});

afterAll(() => rm(linksDirectory, { recursive: true }));

// All other tests use the checkout's Node version.
for (const version of NODE_VERSIONS.filter((candidate) => candidate !== process.versions.node)) {
  describeProgram(`the bundle on Node ${version}`, async () => {
    const folder = await mkdtemp(join(linksDirectory, `${version}-`));
    await symlink(await nodeBinary(version), join(folder, 'node'));
    return { program: join(ROOT, 'bin/vault-snapshotd'), path: `${folder}:/usr/bin:/bin` };
  });
}
