// Tests the program that `npm run build:binary -- --without-recovery` builds. It runs as a bundle here, because the
// executable takes much longer to build.

import { join } from 'node:path';
import { expect, it } from 'vitest';
import { bundle } from '../../scripts/bundle/bundle.ts';
import { WebReceiver } from '../support/fakes/web-receiver.ts';
import { createProgramFixture, sharedVault, snapshotsIn } from '../support/fixtures/program-fixture.ts';
import { scratchDirectory } from '../support/helpers/scratch.ts';
import { startProgram } from '../support/program/program.ts';

const { vault, role } = await sharedVault();

it('backs up, checks, verifies, downloads and alerts without any code for recoveries', async () => {
  const directory = await scratchDirectory();
  const script = join(directory, 'main.cjs');
  const metafiles = await bundle(script, { withoutRecovery: true });
  const sources = metafiles.flatMap(({ inputs }) => Object.keys(inputs));
  expect(sources).toContain('src/core/cluster/loop.ts');
  expect(sources.filter((path) => /^src\/(cli\/)?recovery\//.test(path))).toEqual([]);

  const receiver = await WebReceiver.start();
  const { config, destination } = await createProgramFixture(vault.address, role, {
    notify: { webhook: receiver.address },
    // Only a recovery uses this key, but one configuration has to work with both builds.
    drill: { max_age: '3h' },
  });
  const start = (...args: string[]) =>
    startProgram([script, ...args, '--config', config], {}, process.execPath);

  expect((await start('version').ended).stdout).toMatch(/^vault-snapshotd \S+ \(without recovery\)\n$/);

  await start().line(/run done/);
  expect(await snapshotsIn(destination)).toHaveLength(1);
  for (const args of [
    ['verify'],
    ['download', join(directory, 'vault.snap')],
    ['download', '-'],
    ['check', '--send-alert'],
  ]) {
    const { code, stdout, stderr } = await start(...args).ended;
    expect(code, stdout + stderr).toBe(0);
  }
  expect(receiver.received.map(({ body }) => body)).toEqual([expect.stringContaining('test alert')]);

  for (const [args, feature] of [
    [['restore'], 'restore'],
    [['verify', '--keys', '-'], 'verify --keys'],
  ] as const) {
    const { code, stdout, stderr } = await start(...args).ended;
    expect({ code, stdout }).toEqual({ code: 2, stdout: '' });
    expect(stderr).toContain(`"${feature}" needs the full build`);
  }
});
