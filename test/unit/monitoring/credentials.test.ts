// Tests when a credential that will stop working becomes an alert, and which node sends it.

import { expect, it } from 'vitest';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../src/base/units.ts';
import type { CredentialState } from '../../../src/core/vault/auth/expiry.ts';
import { findAlerts } from '../../../src/monitoring/alerts/cluster-alerts.ts';
import { renderMetrics } from '../../../src/monitoring/metrics.ts';
import { ago, exampleState, NOW } from '../../support/fixtures/example-states.ts';

function expiringIn(days: number): CredentialState {
  return {
    kind: 'secret_id',
    status: 'valid',
    expires_at: ago(-days * DAY_MS),
    warn_at: ago((7 - days) * DAY_MS),
  };
}

function goneFor(ms: number): CredentialState {
  return { kind: 'secret_id', status: 'gone', warn_at: ago(ms) };
}

it.each([
  ['8 days before its end', expiringIn(8), [], []],
  ['6 days before its end', expiringIn(6), ['leader', 'standby'], ['leader']],
  ['3 days before its end', expiringIn(3), ['leader', 'standby'], ['leader', 'standby']],
  ['in the middle of a rotation', goneFor(MINUTE_MS), ['leader', 'standby'], []],
  ['an hour after it was destroyed', goneFor(HOUR_MS), ['leader', 'standby'], ['leader']],
  ['a day after it was destroyed', goneFor(DAY_MS), ['leader', 'standby'], ['leader', 'standby']],
])('lets the leader alert first about a secret ID %s', (_, credential, showing, sending) => {
  const roles = ['leader', 'standby'] as const;
  const alertsOf = (role: (typeof roles)[number]) =>
    findAlerts(exampleState({ role, credentials: [credential] }), NOW, false);
  expect(roles.filter((role) => alertsOf(role).all.length > 0)).toEqual(showing);
  expect(roles.filter((role) => alertsOf(role).toSend.length > 0)).toEqual(sending);
});

it('names the node and the time, and asks for a restart if the secret ID is a systemd credential', () => {
  const state = exampleState({ credentials: [{ ...expiringIn(6), needs_restart: true }] });
  expect(findAlerts(state, NOW, false).toSend).toMatchObject([
    {
      id: 'secret_id/vault-1',
      message: 'secret_id on vault-1 expires at 2026-04-05 12:00:00Z',
      fix: expect.stringContaining('systemctl restart vault-snapshotd'),
    },
  ]);
});

it('publishes the end of a credential as a metric, also on a standby', () => {
  expect(renderMetrics([exampleState({ role: 'standby', credentials: [expiringIn(8)] })], NOW)).toContain(
    'vault_snapshotd_credential_expiry_timestamp_seconds{cluster="prod-eu",kind="secret_id"} 1775563200\n',
  );
});
