import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { ROOT } from '../../support/repository/root.ts';
import {
  exportsOf,
  importsOf,
  readSources,
  resolveImport,
  type SourceTree,
  withoutComments,
} from '../../support/repository/source-tree.ts';
import {
  findFolderViolations,
  findInterfaceViolations,
  importCycles,
  isRecoveryFile,
  PARTS,
} from './folders.ts';

/** The project was founded on these packages, so the decisions need not justify them. */
const GIVEN_DEPENDENCIES = [
  'node-vault',
  'pino',
  'croner',
  '@aws-sdk/client-s3',
  '@azure/storage-blob',
  '@azure/identity',
];

/** The scripts that produce what we publish. The demo and the test runners can use test/support/. */
const RELEASE_SCRIPTS = [
  'scripts/binary.ts',
  'scripts/build.ts',
  'scripts/bundle/bundle.ts',
  'scripts/generate-docs.ts',
  'scripts/package.ts',
];

/** Lists the relative imports of these files, as paths from the root of the repository. */
function relativeImportsIn(tree: SourceTree): { importer: string; target: string }[] {
  const imports = [];
  for (const [importer, text] of tree) {
    for (const { specifier } of importsOf(text)) {
      const target = resolveImport(importer, specifier);
      if (target !== undefined) imports.push({ importer, target });
    }
  }
  return imports;
}

/** Returns these files, and all that they import, directly or not. */
function followImports(paths: readonly string[], imports: ReturnType<typeof relativeImportsIn>): Set<string> {
  // A loop over a set also visits the paths that it adds.
  const used = new Set(paths);
  for (const path of used) {
    for (const { importer, target } of imports) if (importer === path) used.add(target);
  }
  return used;
}

function filesWith(pattern: RegExp, tree: SourceTree): string[] {
  return [...tree].filter(([, text]) => pattern.test(withoutComments(text))).map(([path]) => path);
}

const touchesProcess = /\bprocess\.|'(node:)?process'|globalThis\.process/;
const hasDefaultExport = /^export\s+(default\b|\{[^}]*\bas\s+default\b)/m;
const reExports = /^export\s+(type\s+)?(\*|\{[^}]*\})\s+from\b/m;
const weakensTests =
  /\bvi\.(mock|doMock|stubGlobal)\(|\b(it|test|describe)(\.\w+)*\.(skip|only|todo|skipIf|runIf)\b/;

const src = readSources('src');
const tests = readSources('test');

describe('the architecture', () => {
  it('only allows imports from the same folder or a lower one', () => {
    expect(findFolderViolations(src)).toEqual([]);
  });

  it('only reaches the recoveries through one file', () => {
    const importers = relativeImportsIn(src)
      .filter(({ importer, target }) => isRecoveryFile(target) && !isRecoveryFile(importer))
      .map(({ importer }) => importer);
    expect([...new Set(importers)]).toEqual(['src/cli/recovery-part.ts']);
  });

  it.each([
    'src/cli/commands/daemon.ts',
    'src/cli/selection.ts',
  ])('never reaches the recoveries from %s', (path) => {
    const used = [...followImports([path], relativeImportsIn(src))];
    expect(used).toContain('src/open-cluster.ts');
    expect(used.filter(isRecoveryFile)).toEqual([]);
  });

  it('matches docs/contributing/architecture.md, which only names existing files', () => {
    const page = readFileSync(join(ROOT, 'docs/contributing/architecture.md'), 'utf8');
    const listed = [...page.matchAll(/^\| `([a-z-]+(?:\.ts|\/))` \|/gm)].map(([, name]) => name);
    expect(listed).toEqual(PARTS);
    const named = [...page.matchAll(/`([a-z0-9-]+(?:\/[a-z0-9-]+)*\/[a-z0-9-]*(?:[a-z.]*\.ts)?)`/g)].map(
      ([, path = '']) => path,
    );
    expect(
      named.filter((path) => !existsSync(join(ROOT, 'src', path)) && !existsSync(join(ROOT, path))),
    ).toEqual([]);
  });

  it('only shares generic tools with the Vault plugin', () => {
    const shared = [...readSources('plugins').values()]
      .flatMap(importsOf)
      .map(({ specifier }) => specifier.replace('../../src/', 'src/'));
    expect(
      shared.filter(
        (path) =>
          path.startsWith('src/') &&
          !/^src\/(base\/|core\/storage\/errors\.ts|drivers\/restic\/(errors|program)\.ts|errors\.ts)/.test(
            path,
          ),
      ),
    ).toEqual([]);
    expect(
      [...src.values()].flatMap(importsOf).filter(({ specifier }) => specifier.includes('../plugins/')),
    ).toEqual([]);
  });

  it('has no import cycles, not even of types', () => {
    expect(importCycles(src)).toEqual([]);
  });

  it('gives each export its own name, apart from the `run` of each command', () => {
    const names = [...src.values()].flatMap(exportsOf).map(({ name }) => name);
    const repeated = names.filter((name, index) => names.indexOf(name) !== index);
    expect([...new Set(repeated)]).toEqual(['run']);
  });

  it('uses the timeouts of base/async/timeout.ts instead of `AbortSignal.timeout`', () => {
    expect(filesWith(/AbortSignal\.timeout/, src)).toEqual([]);
  });

  it('writes the commands in the advice of the daemon with `cli`, so that alerts can add --cluster', () => {
    const files = filesWith(/"vault-snapshotd /, src).filter((path) =>
      /^src\/(core\/(catalog|cluster|storage|vault)|daemon|drivers|monitoring)\//.test(path),
    );
    // This text is no advice of an error or a problem.
    expect(files).toEqual(['src/monitoring/alerts/message.ts']);
  });

  it('only stores a catalog or deletes a snapshot in core/catalog/commit.ts', () => {
    const users = filesWith(/(?<!function )\b(storeCatalog|snapshotFileKeys)\(/, src);
    // A destination with a static name has no catalog. A new snapshot there replaces the previous one.
    expect(users.sort()).toEqual([
      'src/core/catalog/commit.ts',
      'src/core/storage/snapshots/store-snapshot.ts',
    ]);
  });

  it('only uses `process` in main.ts', () => {
    expect(filesWith(touchesProcess, src).filter((path) => path !== 'src/main.ts')).toEqual([]);
  });

  it('only has named exports, and no re-exports', () => {
    expect([...filesWith(hasDefaultExport, src), ...filesWith(reExports, src)]).toEqual([]);
  });

  it('has no skipped or focused tests, and no mocks', () => {
    const files = filesWith(weakensTests, tests).filter(
      (path) => path !== 'test/unit/project/architecture.test.ts',
    );
    expect(files).toEqual([]);
  });

  it('keeps the shared test helpers independent of the test folders', () => {
    const violations = relativeImportsIn(readSources('test/support')).filter(
      ({ target }) => target.startsWith('test/') && !target.startsWith('test/support/'),
    );
    expect(violations).toEqual([]);
  });

  it('builds a release without any file from test/', () => {
    const scripts = readSources('scripts');
    expect(RELEASE_SCRIPTS.filter((path) => !scripts.has(path))).toEqual([]);

    const imports = relativeImportsIn(new Map([...scripts, ...src, ...readSources('plugins')]));
    const used = followImports(RELEASE_SCRIPTS, imports);
    expect(
      imports.filter(({ importer, target }) => used.has(importer) && target.startsWith('test/')),
    ).toEqual([]);
  });

  it('is only tested through its interfaces', () => {
    expect(findInterfaceViolations(tests)).toEqual([]);
  });
});

describe('dependencies', () => {
  const manifest = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as Record<
    string,
    Record<string, string>
  >;
  const lockFile = readFileSync(join(ROOT, 'package-lock.json'), 'utf8');

  it('are explained in the decisions', () => {
    const decisions = readFileSync(join(ROOT, 'docs/contributing/decisions.md'), 'utf8');
    const { dependencies, devDependencies, optionalDependencies, overrides } = manifest;
    const names = Object.keys({ ...dependencies, ...devDependencies, ...optionalDependencies, ...overrides });
    const added = names.filter((name) => !GIVEN_DEPENDENCIES.includes(name));
    expect(added.filter((name) => !decisions.includes(`\`${name}\``))).toEqual([]);
  });

  it('are pinned to exact versions', () => {
    const versions = Object.entries({
      ...manifest.dependencies,
      ...manifest.devDependencies,
      ...manifest.optionalDependencies,
      ...manifest.overrides,
    });
    expect(versions.filter(([, version]) => !/^\d+\.\d+\.\d+(-[\w.]+)?$/.test(version))).toEqual([]);
  });

  it('are in `dependencies` if the program or the plugin imports them, so that scanners check them', () => {
    const used = [...src.values(), ...readSources('plugins').values()]
      .flatMap((text) => importsOf(text))
      .map(({ specifier }) => /^(@[^/]+\/)?[^/]+/.exec(specifier)?.[0] ?? '');
    const packages = used.filter((name) => !name.startsWith('.') && !name.startsWith('node:'));
    expect(packages.filter((name) => !(name in (manifest.dependencies ?? {})))).toEqual([]);
  });

  it('have checksums in the lock file, and run no install scripts', () => {
    const { packages } = JSON.parse(lockFile) as {
      readonly packages: Readonly<Record<string, { readonly integrity?: string }>>;
    };
    const installed = Object.entries(packages).filter(([path]) => path !== '');
    expect(installed.filter(([, { integrity }]) => integrity === undefined)).toEqual([]);
    expect(readFileSync(join(ROOT, '.npmrc'), 'utf8')).toContain('ignore-scripts=true\n');
  });

  it('have no download URLs in the lock file', () => {
    const lines = lockFile.split('\n');
    expect(lines.filter((line) => line.includes('"resolved": "http'))).toEqual([]);
  });
});
