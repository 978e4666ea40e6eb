import { startPyftpdlib } from '../../../support/servers/storage/ftps-servers.ts';
import { describeFtps } from '../../../support/storage/file-server-contract.ts';

describeFtps('FTPS on pyftpdlib', startPyftpdlib);
