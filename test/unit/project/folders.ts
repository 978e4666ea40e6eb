import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { ROOT } from '../../support/repository/root.ts';
import { importsOf, resolveImport, type SourceTree } from '../../support/repository/source-tree.ts';

/**
 * The parts of `src/`, with the core's folders in place of the core. Each one only imports from itself and from those
 * before it. See docs/contributing/architecture.md.
 */
const LAYERS: readonly string[] = [
  'errors.ts',
  'base/',
  'configuration/',
  'core/snapshot/',
  'core/storage/',
  'core/vault/',
  'core/catalog/',
  'core/cluster/',
  'drivers/',
  'open-cluster.ts',
  'monitoring/',
  'check/',
  'daemon/',
  'selection/',
  'recovery/',
  'cli/',
  'main.ts',
];

export const PARTS = [...new Set(LAYERS.map((layer) => layer.replace(/\/.+/, '/')))];

export function isRecoveryFile(path: string): boolean {
  return /^src\/(cli\/)?recovery\//.test(path);
}

const DRIVER_LIST = 'src/drivers/drivers.ts';

/** The main file of each driver. A large driver has its own folder. */
const [, driverNames = ''] =
  /DRIVERS[^=]*= \[([^\]]+)\]/.exec(readFileSync(join(ROOT, DRIVER_LIST), 'utf8')) ?? [];
const DRIVER_FILES = driverNames
  .match(/\w+/g)!
  .flatMap((name) => [`src/drivers/${name}.ts`, `src/drivers/${name}/${name}.ts`]);

/** Returns a line for each import from a higher folder, or from one driver to another. */
export function findFolderViolations(tree: SourceTree): string[] {
  const violations: string[] = [];
  for (const [path, text] of tree) {
    const level = levelOf(path);
    if (level < 0) violations.push(`${path}: unknown folder`);
    for (const { specifier } of importsOf(text)) {
      const target = resolveImport(path, specifier);
      if (target === undefined) continue;
      if (levelOf(target) > level) violations.push(`${path} imports ${target} from a higher folder`);
      if (DRIVER_FILES.includes(target) && path !== DRIVER_LIST)
        violations.push(`${path} imports ${target}: only drivers.ts can import a driver`);
    }
  }
  return violations;
}

/** All tests can import these modules from `src/`, and any type. See test/README.md. */
const INTERFACES = [
  // A command and its output.
  'cli/(run|result|render/print)',
  'monitoring/http/control-client',
  // The daemon, and the loop of a cluster with its jobs.
  'daemon/(daemon|cluster-runner)',
  'core/cluster/(loop|state/refresh-state|jobs/[a-z-]+-job)',
  // Destinations and Vault.
  'open-cluster',
  'core/storage/(errors|probe|snapshots/(alias|copy)|storage|store)',
  'drivers/drivers',
  'core/vault/vault',
  'check/(check-vault|proofs/prove)',
  // Rules and plain data.
  'errors',
  '(base|core/snapshot)/.+',
  'configuration/(load|local-secrets|keys/(formats|keys|retention|key-definition))',
  'core/catalog/.+',
  'recovery/(barrier/secret-reader|recovery-api)',
  'core/cluster/(deadline|due)',
  'monitoring/(problems/(notes|problems|reporter)|metrics|page/page|status)',
].map((path) => new RegExp(`^src/${path}\\.ts$`));

/** Returns a line for each import of another module. A test can import anything from the folder that it tests. */
export function findInterfaceViolations(tests: SourceTree): string[] {
  return [...tests].flatMap(([path, text]) => {
    // The folders of a test mirror `src/`, as in `test/unit/core/catalog/`.
    const testedLevel = levelOf(path.replace(/^test\/[^/]+/, 'src'));
    const targets = importsOf(text).flatMap(({ specifier, isTypeOnly }) =>
      isTypeOnly ? [] : (resolveImport(path, specifier) ?? []),
    );
    const isAllowed = (target: string) =>
      !target.startsWith('src/') ||
      levelOf(target) === testedLevel ||
      INTERFACES.some((pattern) => pattern.test(target));
    return targets.filter((target) => !isAllowed(target)).map((target) => `${path} imports ${target}`);
  });
}

/** Returns the index of a file's layer, or -1 if it is in none. */
function levelOf(path: string): number {
  return LAYERS.findIndex((layer) => path.startsWith(`src/${layer}`));
}

/** Finds import cycles, including type imports. */
export function importCycles(tree: SourceTree): string[] {
  const targets = new Map<string, readonly string[]>();
  for (const [path, text] of tree) {
    targets.set(
      path,
      importsOf(text).flatMap(({ specifier }) => resolveImport(path, specifier) ?? []),
    );
  }
  const cycles: string[] = [];
  const settled = new Set<string>();
  const visit = (path: string, trail: readonly string[]): void => {
    if (trail.includes(path)) cycles.push([...trail.slice(trail.indexOf(path)), path].join(' → '));
    if (settled.has(path) || trail.includes(path)) return;
    for (const target of targets.get(path) ?? []) visit(target, [...trail, path]);
    settled.add(path);
  };
  for (const path of tree.keys()) visit(path, []);
  return cycles;
}
