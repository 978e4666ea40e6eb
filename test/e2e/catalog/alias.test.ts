// Tests `latest_alias`, a copy of the latest snapshot under a fixed name, with a real Vault and S3 server.

import { describe, expect } from 'vitest';
import { Bucket, isRead } from '../../support/catalog/bucket.ts';
import { ProgramHost, topicsOf } from '../../support/catalog/program-host.ts';
import { sharedVault } from '../../support/fixtures/program-fixture.ts';
import { itConcurrent } from '../../support/helpers/test-end.ts';
import { sharedSeaweedfs } from '../../support/servers/storage/seaweedfs.ts';

const [{ vault }, s3] = await Promise.all([sharedVault(), sharedSeaweedfs()]);

async function createHostWithAlias(bucket: Bucket): Promise<ProgramHost> {
  const aws_storage = { ...Object(bucket.settings().aws_storage), latest_alias: 'latestbackup.snap' };
  return await ProgramHost.create(vault, { aws_storage });
}

describe('"latest_alias"', () => {
  itConcurrent('works with credentials that cannot read', async () => {
    const bucket = await Bucket.create(s3);
    bucket.refuse = (request) => (isRead(request) ? 'AccessDenied' : undefined);
    const host = await createHostWithAlias(bucket);

    const name = await host.takeSnapshot();

    expect(await bucket.snapshots()).toEqual(['latestbackup.snap', name]);
  });

  itConcurrent(
    'makes "--once" fail and alert if it is refused, although the snapshot is stored',
    async () => {
      const bucket = await Bucket.create(s3);
      bucket.refuse = ({ file }) => (file === 'latestbackup.snap' ? 'AccessDenied' : undefined);
      const host = await createHostWithAlias(bucket);

      const { code, rows, problems } = await host.run('--once');

      expect(code).not.toBe(0);
      expect(problems).toMatchObject([
        { message: expect.stringContaining('cannot update the alias latestbackup.snap: AccessDenied') },
      ]);
      expect(host.alerts).toEqual(['alias']);
      expect(await bucket.snapshots()).toEqual([rows[0]?.name]);
    },
  );

  itConcurrent('is reported as outdated if the daemon is killed before it is updated', async () => {
    const bucket = await Bucket.create(s3);
    const host = await createHostWithAlias(bucket);
    const killed = host.spawnDaemon();
    bucket.refuse = async ({ file }) => {
      if (file !== 'latestbackup.snap') return undefined;
      killed.signal('SIGKILL');
      await killed.ended;
      return 'ServiceUnavailable' as const;
    };
    await killed.ended;
    bucket.refuse = () => undefined;

    host.startDaemon();

    await host.untilStatus('the outdated alias', ({ problems }) => topicsOf(problems).includes('alias'));
    expect((await host.run('snapshot')).code).toBe(0);
    await host.untilStatus('no problem', ({ problems }) => problems.length === 0);
  });
});
