// The simulated clock stands still while Node's other threads work, and on a busy machine, each wait for a
// thread takes long. So the frequent kinds of work run in this thread instead. The files and the
// decompression are still real.

import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { createGunzip } from 'node:zlib';
import { replace } from './replace.ts';

export function workInSameThread(): void {
  replaceDiskRequests();
  replaceDecompression();
}

function replaceDiskRequests(): void {
  const { promises } = fs;
  for (const name of ['lstat', 'readdir', 'readlink', 'rename', 'stat', 'statfs', 'unlink'] as const)
    replace(promises, name, async (...args: unknown[]) => Reflect.apply(fs[`${name}Sync`], fs, args));
  // No simulated host loses power, so nothing has to be flushed.
  replace(promises, 'writeFile', async (path: string, text: string, options: object) =>
    fs.writeFileSync(path, text, { ...options, flush: false }),
  );
  const { open } = promises;
  replace(promises, 'open', async (path: string, flags: string, mode?: number) =>
    flags === 'wx+' ? openSpool(path, mode) : await open(path, flags, mode),
  );
  syncBuiltinESMExports();
}

/** Returns as much of a `FileHandle` as a spool uses. */
function openSpool(path: string, mode: number | undefined) {
  let fd = fs.openSync(path, 'wx+', mode);
  const requireOpenFd = () => {
    if (fd < 0) throw Object.assign(new Error('file closed'), { code: 'EBADF' });
    return fd;
  };
  return {
    write: async (bytes: Buffer, offset: number, length: number) => ({
      bytesWritten: fs.writeSync(requireOpenFd(), bytes, offset, length),
    }),
    read: async (buffer: Buffer, offset: number, length: number, position: number) => ({
      bytesRead: fs.readSync(requireOpenFd(), buffer, offset, length, position),
    }),
    sync: async () => undefined,
    async close() {
      if (fd >= 0) fs.closeSync(fd);
      fd = -1;
    },
  };
}

/** The native part of a zlib stream. */
interface ZlibHandle {
  /** Node passes this function to `init`, and the other thread would call it. */
  onWritten(): void;
  init(...args: unknown[]): unknown;
  write(...args: unknown[]): void;
  writeSync(...args: unknown[]): void;
}

function replaceDecompression(): void {
  const prototype: ZlibHandle = Object.getPrototypeOf(Reflect.get(createGunzip(), '_handle'));
  const { init } = prototype;
  replace(prototype, 'init', function (this: ZlibHandle, ...args: unknown[]) {
    Object.assign(this, { onWritten: args.find((value) => typeof value === 'function') });
    return init.apply(this, args);
  });
  replace(prototype, 'write', function (this: ZlibHandle, ...args: unknown[]) {
    this.writeSync(...args);
    process.nextTick(() => this.onWritten());
  });
}
