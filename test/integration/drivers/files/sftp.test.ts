import { startRclone } from '../../../support/servers/storage/file-servers.ts';
import { describeSftp } from '../../../support/storage/file-server-contract.ts';

describeSftp('SFTP on rclone', startRclone);
