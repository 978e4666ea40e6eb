// Creates the Debian that the system tests boot. On a new machine, several test files would otherwise create it
// at once.

import { systemdRoot } from '../test/support/servers/hosts/systemd-root.ts';

await systemdRoot();
