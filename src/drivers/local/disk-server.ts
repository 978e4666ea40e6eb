// Runs in the child process that accesses a directory for root. It answers each request with one response.

import type { FileHandle } from 'node:fs/promises';
import * as v from 'valibot';
import { NEVER_ABORTED } from '../../base/async/timeout.ts';
import { createFile, isFileSystemError } from '../../base/file-system.ts';
import { Count, FaultSchema } from '../../base/schema.ts';
import { toSnapshotError } from '../../errors.ts';
import { CHUNK_BYTES, createDiskAccess, openForReading } from './disk-access.ts';

const OperationSchema = v.variant('name', [
  v.object({
    name: v.picklist(['stat', 'list', 'remove', 'makeDirectory', 'measureDisk']),
    path: v.string(),
  }),
  v.object({ name: v.literal('rename'), from: v.string(), to: v.string(), replaces: v.boolean() }),
  // `create` and `open` return a descriptor for the remaining operations.
  v.object({ name: v.picklist(['create', 'open']), path: v.string() }),
  v.object({ name: v.picklist(['read', 'sync', 'close']), descriptor: Count }),
  v.object({ name: v.literal('write'), descriptor: Count, chunk: v.custom<Buffer>(Buffer.isBuffer) }),
]);
export type DiskOperation = v.InferOutput<typeof OperationSchema>;

const RequestSchema = v.object({ id: Count, operation: OperationSchema });

export const DiskResponseSchema = v.object({
  id: Count,
  result: v.optional(v.unknown()),
  /** The error of a system call, which root's process classifies like one of its own. */
  systemError: v.optional(v.object({ code: v.string(), errno: v.number(), message: v.string() })),
  fault: v.optional(FaultSchema),
});
type DiskResponse = v.InferInput<typeof DiskResponseSchema>;

/** Returns a function that answers the requests for the directory `root`. */
export function createDiskServer(root: string): (request: unknown) => Promise<DiskResponse> {
  const disk = createDiskAccess(root);
  const openFiles = new Map<number, FileHandle>();
  const remember = (file: FileHandle) => {
    openFiles.set(file.fd, file);
    return file.fd;
  };

  async function perform(operation: DiskOperation): Promise<unknown> {
    switch (operation.name) {
      case 'stat':
      case 'remove':
      case 'makeDirectory':
      case 'measureDisk':
        return await disk[operation.name](operation.path, NEVER_ABORTED);
      case 'list':
        return await Array.fromAsync(disk.list(operation.path, NEVER_ABORTED));
      case 'rename':
        return await disk.rename(operation.from, operation.to, operation.replaces, NEVER_ABORTED);
      case 'create':
        return remember(await createFile(operation.path));
      case 'open':
        return remember(await openForReading(operation.path));
      case 'read':
        return await readChunk(openFiles.get(operation.descriptor)!);
      case 'write':
        return await openFiles.get(operation.descriptor)!.writeFile(operation.chunk);
      case 'sync':
        return await openFiles.get(operation.descriptor)!.sync();
      case 'close': {
        const file = openFiles.get(operation.descriptor)!;
        openFiles.delete(operation.descriptor);
        return await file.close();
      }
    }
  }

  return async (request) => {
    const { id, operation } = v.parse(RequestSchema, request);
    try {
      return { id, result: await perform(operation) };
    } catch (error) {
      if (!isFileSystemError(error))
        return { id, fault: v.parse(FaultSchema, toSnapshotError(error).toJSON()) };
      return { id, systemError: { code: error.code, errno: error.errno, message: error.message } };
    }
  };
}

/** Returns the next bytes of a file, or none at its end. */
async function readChunk(file: FileHandle): Promise<Uint8Array> {
  const { buffer, bytesRead } = await file.read(Buffer.allocUnsafe(CHUNK_BYTES));
  return buffer.subarray(0, bytesRead);
}
