// This program replaces the process through which root writes to another user's directory. It cannot sync a
// file, and it does not switch to that user, so that it also runs without root.

import { open } from 'node:fs/promises';
import { createDiskServer } from '../../../../src/drivers/local/disk-server.ts';

const root = process.argv.at(-1)!;
await using handle = await open(root);
Object.getPrototypeOf(handle).sync = () =>
  Promise.reject(Object.assign(new Error('i/o error'), { code: 'EIO', errno: -5 }));

const answer = createDiskServer(root);
process.on('message', async (request) => process.send?.(await answer(request)));
