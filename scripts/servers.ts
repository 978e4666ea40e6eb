import {
  ALL_SERVERS,
  isConda,
  QUICK_SERVERS,
  type ServerSource,
  SYSTEM_SERVERS,
} from '../test/support/servers/install/binaries.ts';
import { installServer } from '../test/support/servers/install/install.ts';
import { prepareNfpm } from './package/nfpm.ts';

/**
 * Installs the servers that `npm test` needs. With `--system`, it installs those for `.ci/run`, and with
 * `--full`, those for `test:full`. Prints their paths as JSON, unless `--quiet` is given.
 */
async function main(args: readonly string[]): Promise<void> {
  const stop = new AbortController();
  for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => stop.abort());
  const sources = [...new Set(selectServers(args))];

  const install = async (source: ServerSource) => [
    source.name,
    await installServer(source, console.error, stop.signal),
  ];
  const paths = await Promise.all(sources.filter((source) => !isConda(source)).map(install));
  // Install the conda packages one after the other, because micromamba locks its cache.
  for (const source of sources.filter(isConda)) paths.push(await install(source));
  // Build nFPM now, because several test files would otherwise build it at once.
  if (args.includes('--system') || args.includes('--full')) await prepareNfpm();
  if (!args.includes('--quiet')) console.log(JSON.stringify(Object.fromEntries(paths)));
}

function selectServers(args: readonly string[]): readonly ServerSource[] {
  if (args.includes('--full')) return ALL_SERVERS;
  return args.includes('--system') ? SYSTEM_SERVERS : QUICK_SERVERS;
}

await main(process.argv.slice(2)).catch((error: unknown) => {
  console.error(error instanceof Error ? error.message : error);
  process.exitCode = 1;
});
