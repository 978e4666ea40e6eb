// Without a terminal, a recovery cannot ask for the operator's token, so it says how to provide one.

import { expect, it } from 'vitest';
import { run } from '../../../src/cli/run.ts';
import { SUDO_VARIABLE } from '../../../src/cli/sudo.ts';
import { FakeHost } from '../../support/fakes/fake-host.ts';
import { createCliFixture, startFakeLeader } from '../../support/fixtures/cli-fixture.ts';

const SUDO_COMMAND = '/usr/bin/vault-snapshotd recover secret/db';
const LOG_IN = 'log in with "vault login" or "bao login", or set VAULT_TOKEN';
const PRESERVE_ENV = 'export VAULT_TOKEN, and pass it on with "sudo --preserve-env=VAULT_TOKEN"';

it.each([
  { caller: 'an ordinary user', isRoot: false, env: {}, fix: LOG_IN },
  { caller: 'the shell of "sudo -i"', isRoot: true, env: { SUDO_COMMAND: '/bin/bash' }, fix: LOG_IN },
  { caller: 'sudo', isRoot: true, env: { SUDO_COMMAND }, fix: PRESERVE_ENV },
  { caller: 'sudo after giving up root', isRoot: false, env: { [SUDO_VARIABLE]: 'sudo' }, fix: PRESERVE_ENV },
])('prints the fix for a missing token that works for $caller', async ({ isRoot, env, fix }) => {
  const vault = await startFakeLeader();
  const { config } = await createCliFixture({ settings: { addr: vault.address } });
  const argv = ['recover', 'secret/db', '--config', config];
  const host = Object.assign(new FakeHost({ argv, env }), { isRoot });

  expect(await run(host)).toBe(77);
  expect(host.stderr).toBe(
    'vault-snapshotd: no Vault token found (vault_denied)\n' +
      `fix: over SSH, use "ssh -t" to type the token. Otherwise, ${fix}\n`,
  );
});
