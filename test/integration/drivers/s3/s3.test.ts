import { sharedSeaweedfs } from '../../../support/servers/storage/seaweedfs.ts';
import { openBucket } from '../../../support/storage/buckets.ts';
import { describeBucket } from '../../../support/storage/contract.ts';

const server = await sharedSeaweedfs();

describeBucket('S3 on SeaweedFS', () => openBucket(server), { isNotAtomic: true });
