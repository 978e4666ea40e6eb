// Runs the storage contract and the fault tests with the latest release of restic.

import { RESTIC, serverBinary } from '../../../support/servers/install/binaries.ts';
import { describeStorage } from '../../../support/storage/contract.ts';
import { describeFaults, describeLocks, openRepository } from './restic.ts';

const latest = await serverBinary(RESTIC);

describeStorage('the latest restic', () => openRepository({ binary: latest }));
describeFaults('the latest restic', latest);
describeLocks('the latest restic', latest);
