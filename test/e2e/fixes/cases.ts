// This folder tests that following the fix of an alert ends that alert. Each case causes an alert with a
// daemon and real servers. The test receives the alert at a webhook, runs the commands in its `fix` as they
// are written, performs the other steps, and expects the message that the alert is resolved.
//
// This file lists the cases by topic. They are written in content-cases.ts, job-cases.ts and node-cases.ts,
// with the helpers in setups.ts. fix-case.ts turns a case into a test, follow-fix.ts plays the operator, and
// fixture.ts provides the hosts and their clock.

import type { Topic } from '../../../src/monitoring/problems/topics.ts';
import * as contents from './content-cases.ts';
import type { FixCases } from './fix-case.ts';
import * as jobs from './job-cases.ts';
import * as node from './node-cases.ts';

/** The cases of each alert topic. A new topic does not compile until it has a case. */
export const CASES: Readonly<Record<Topic, FixCases>> = {
  access: node.ACCESS,
  alias: jobs.ALIAS,
  canary: jobs.CANARY,
  cleanup: jobs.CLEANUP,
  client_certificate: node.CLIENT_CERTIFICATE,
  clock: node.CLOCK,
  clone: contents.CLONE,
  configuration: node.CONFIGURATION,
  daemon: node.DAEMON,
  damaged: contents.DAMAGED,
  disk_space: node.DISK_SPACE,
  drill: jobs.DRILL,
  drill_records: contents.DRILL_RECORDS,
  listen: node.LISTEN,
  lower_retain: node.LOWER_RETAIN,
  mass_deletion: contents.MASS_DELETION,
  missing: contents.MISSING,
  notify: node.NOTIFY,
  protection: jobs.PROTECTION,
  retention: jobs.RETENTION,
  secret_id: node.SECRET_ID,
  secret_store: node.SECRET_STORE,
  snapshots: jobs.SNAPSHOTS,
  stand_in: node.STAND_IN,
  suspicious: contents.SUSPICIOUS,
  token: node.TOKEN,
  too_many_files: contents.TOO_MANY_FILES,
  unreadable: contents.UNREADABLE,
  unsigned: contents.UNSIGNED,
  vault: node.VAULT,
  verification: jobs.VERIFICATION,
};
