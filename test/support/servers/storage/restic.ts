import { createHash } from 'node:crypto';
import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { ServerChild } from '../../helpers/child.ts';
import { freePorts } from '../../helpers/ports.ts';
import { sendRequest } from '../../helpers/send-request.ts';

/**
 * `CONFIG` and `KEY` are the two files of an empty repository. With a key from `restic init`, each command
 * spends a tenth of a second on scrypt. This key has minimal scrypt parameters (N, r, p), and takes less than
 * a millisecond.
 */
const CONFIG =
  '20OutyiZ3qRptEjUloNUbAboxghd0rjJ3gPfF/4I0oay8s1Hfjz8o078bntBFREA4pPe7dk7eWIxvoaH+1jeqt0oCKc4Z+4dpNdETyMYuGdY2vP80fVpSdjT71VNWW9gWATox7lwEa0jHHm8WxWoN2COhxvLnFbVX7yKcCS2ktqr0D8DVzauRws4Oq92/jUICd7pS3Spvk2PdLU=';
const KEY =
  '{"created":"2026-01-01T00:00:00Z","username":"test","hostname":"test","kdf":"scrypt","N":2,"r":1,"p":1,"salt":"qP8qsd0IxZAjum0IRMRHC29G3Dprn5bzcj9WoX1U3uy0X88mQHJeU7ttfV5x1uzTn/cjwNPf/bDRGeCY/+M6Bg==","data":"m1g/I/TPcDgPzAXgjEmS/yK62kEC2Q2CorMfB/EExTprsug1dZ6e45S4eP4+Pf/OolEnvB49GDpCGgfoVQlLY3FrAzFfkENkf4O7fvx6ocqaw8Kui6Rf1lISceO84dkxj2nKJfiYZv1Yr2Te2/LJvtRT2EGac0TEoDbIJkHpcgnN3kZO8iF57KrS+mDa3ipWy6PEQfWeSyQzjrkHK8RG/g=="}';

export const REPOSITORY_PASSWORD = 'correct horse';

/** Creates an empty repository with the password `REPOSITORY_PASSWORD`. */
export async function makeRepository(path: string): Promise<void> {
  for (const directory of ['data', 'index', 'keys', 'locks', 'snapshots'])
    await mkdir(join(path, directory), { recursive: true });
  await writeFile(join(path, 'keys', createHash('sha256').update(KEY).digest('hex')), KEY);
  await writeFile(join(path, 'config'), Buffer.from(CONFIG, 'base64'));
}

/** Serves a repository with `rclone serve restic`, and resolves with its address for restic. */
export async function serveRepository(
  path: string,
  ...flags: readonly string[]
): Promise<{ readonly repository: string; stop(): Promise<void> }> {
  const [port = 0] = await freePorts('127.0.0.1', 1);
  const address = `127.0.0.1:${port}`;
  const child = await ServerChild.start(
    'rclone',
    ['serve', 'restic', '--addr', address, ...flags, path],
    `${path}.log`,
  );
  await child.untilReady(
    'rclone to answer',
    async () => (await sendRequest({ method: 'HEAD', url: `http://${address}/config` })).status !== 404,
  );
  return { repository: `rest:http://${address}/`, stop: () => child.kill() };
}
