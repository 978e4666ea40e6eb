import { transientError } from '../core/storage/errors.ts';

/**
 * Yields the chunks of a download, and throws if it ends early. A cut connection can look like the end of the
 * object, with FTP or with an HTTP response that has no length. The snapshot would then seem damaged.
 *
 * `findSize` is called after the last chunk, and returns how many bytes the object has.
 */
export async function* requireComplete(
  chunks: AsyncIterable<Uint8Array>,
  findSize: (receivedBytes: number) => Promise<number>,
): AsyncIterable<Uint8Array> {
  let receivedBytes = 0;
  for await (const chunk of chunks) {
    receivedBytes += chunk.length;
    yield chunk;
  }
  const size = await findSize(receivedBytes);
  if (receivedBytes < size)
    throw transientError(`the download ended after ${receivedBytes} of ${size} bytes`);
}
