// Kills the built program at one file operation after the other, and checks what is left. preload.ts counts
// the operations and sends the signal.

import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import {
  createProgramFixture,
  expectCompleteSnapshots,
  expectOnlySnapshots,
  type ProgramFixture,
  snapshotsIn,
} from '../../support/fixtures/program-fixture.ts';
import {
  configurationOf,
  expectCompleteAt,
  localDestination,
  namesAt,
  type TestDestination,
} from '../../support/program/destinations.ts';
import { runProgram } from '../../support/program/program.ts';
import { newDestination } from '../../support/program/storage-servers.ts';
import { removeVault, startVault } from '../../support/servers/vault/vault.ts';
import { type AppRole, appRole, fillVault } from '../../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';

const IS_FULL = process.env.VAULT_SNAPSHOTD_TEST_FULL === '1';
const MOMENTS = IS_FULL ? ['before', 'amid'] : ['amid'];
/**
 * The short tests only use every eleventh operation. It is a prime number, so that the sample includes
 * different kinds of operations.
 */
const STEP = IS_FULL ? 1 : 11;
/** How many sequences of kills run in parallel for each moment. */
const LANES = 3;
const RETAINED = 2;

let vault: VaultNode;
let role: AppRole;

beforeAll(async () => {
  vault = await startVault();
  role = await appRole(vault);
  // More than one chunk, so that the upload starts before the archive is complete.
  await fillVault(vault, 700_000);
});

afterAll(() => removeVault(vault));

/** Kills the program at this operation. Resolves with false if it exits before that. */
async function runAndKill({ config }: ProgramFixture, operation: number, moment: string): Promise<boolean> {
  const env = {
    NODE_OPTIONS: `--import=${pathToFileURL(join(import.meta.dirname, 'preload.ts'))}`,
    KILL_AT: `${operation} ${moment}`,
  };
  const { code, signal, stderr } = await runProgram(['--once', '--config', config], env);
  if (signal === null)
    expect({ code, stderr }).toEqual({ code: 0, stderr: expect.stringContaining('run done') });
  return signal === 'SIGKILL';
}

async function runSuccessfully({ config }: ProgramFixture): Promise<void> {
  const { code, stderr } = await runProgram(['--once', '--config', config]);
  expect({ code, stderr }).toEqual({ code: 0, stderr: expect.stringContaining('run done') });
}

/** Retention keeps an unverified snapshot for an hour, because its manifest might still arrive. */
async function snapshotsByState(destination: TestDestination) {
  const { snapshots, manifests } = await namesAt(destination);
  const verified = snapshots.filter((name) => manifests.includes(`${name}.json`));
  return { verified, unverified: snapshots.filter((name) => !verified.includes(name)), manifests };
}

/** Kills a run at this point, checks what is left, and returns whether there was such a point. */
type Kill = (operation: number, moment: string) => Promise<boolean>;

/**
 * Kills one run at each point. The lanes run in parallel, with separate files. Returns the number of points.
 */
async function atEachPoint(prepareLane: () => Promise<Kill>): Promise<number> {
  let points = 0;
  const runLane = async (lane: number, moment: string) => {
    const kill = await prepareLane();
    for (let operation = 1 + lane * STEP; await kill(operation, moment); operation += LANES * STEP) points++;
  };
  const lanes = [...Array(LANES).keys()];
  await Promise.all(MOMENTS.flatMap((moment) => lanes.map((lane) => runLane(lane, moment))));
  return points;
}

const TIMEOUT_MS = IS_FULL ? 3_600_000 : 600_000;

describe('a run that is killed at any file operation', () => {
  it('leaves either nothing or a complete snapshot, and later runs clean up', {
    timeout: TIMEOUT_MS,
  }, async () => {
    const points = await atEachPoint(async () => async (operation, moment) => {
      const fixture = await createProgramFixture(vault.address, role, { retain: RETAINED });
      const isKilled = await runAndKill(fixture, operation, moment);
      await expectCompleteSnapshots(fixture.destination);
      const remaining = await snapshotsIn(fixture.destination);
      const { unverified } = await snapshotsByState(localDestination('local', fixture.destination));
      await runSuccessfully(fixture);
      expect(await snapshotsIn(fixture.destination)).toEqual([...remaining, expect.any(String)]);
      await runSuccessfully(fixture);
      await expectOnlySnapshots(fixture, RETAINED, unverified);
      return isKilled;
    });
    expect(points).toBeGreaterThan(IS_FULL ? 50 : 1);
  });

  it('deletes no snapshot before a new one replaces it, and later runs apply retention', {
    timeout: TIMEOUT_MS,
  }, async () => {
    const points = await atEachPoint(async () => {
      const fixture = await createProgramFixture(vault.address, role, { retain: RETAINED });
      // The spool file is linked into the directory while it is still being uploaded to the bucket.
      const destinations = [localDestination('local', fixture.destination), await newDestination('s3')];
      await fixture.configure(configurationOf(destinations));
      for (let run = 0; run < RETAINED; run++) await runSuccessfully(fixture);
      return async (operation, moment) => {
        const before = await Promise.all(destinations.map(snapshotsByState));
        const isKilled = await runAndKill(fixture, operation, moment);
        for (const [index, destination] of destinations.entries()) {
          const [oldest = '', latest = ''] = before[index]!.verified;
          await expectCompleteAt(destination);
          const { verified } = await snapshotsByState(destination);
          expect(verified).toContain(latest);
          if (!verified.includes(oldest)) expect(verified).toHaveLength(RETAINED);
        }
        const afterKill = await Promise.all(destinations.map(snapshotsByState));
        for (let run = 0; run < RETAINED; run++) await runSuccessfully(fixture);
        await expectOnlySnapshots(fixture, RETAINED, afterKill[0]!.unverified);
        for (const [index, destination] of destinations.entries()) {
          await expectCompleteAt(destination);
          const { verified, unverified, manifests } = await snapshotsByState(destination);
          expect([verified.length, manifests.length]).toEqual([RETAINED, RETAINED]);
          expect(unverified).toEqual(afterKill[index]!.unverified);
        }
        return isKilled;
      };
    });
    expect(points).toBeGreaterThan(IS_FULL ? 50 : 1);
  });
});
