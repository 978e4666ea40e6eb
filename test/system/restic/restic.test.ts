// Runs the storage contract and the fault tests with the restic that is installed on this host.

import { describeFaults, describeLocks, openRepository } from '../../integration/drivers/restic/restic.ts';
import { describeStorage } from '../../support/storage/contract.ts';

describeStorage('restic', () => openRepository());
describeFaults('restic', 'restic');
describeLocks('restic', 'restic');
